//! Refuses a start that would ignore a setting that protects the data.
//!
//! As in etcd, a member ignores unknown settings and variables, and all flags beside `--config-file`. That is harmless
//! for most settings, but the member must not run without the encryption, the login or the backup that its operator
//! has asked for.

use crate::{
    file,
    flags::{self, parse_duration},
    given::{self, Given},
    notation::{self, parse_boolean},
    spelling::{is_for_peers, prefer},
};
use anyhow::{Result, ensure};

/// Flags that turn a protection on, and that only Quorate has. An empty value would turn it off.
pub(super) const NEVER_EMPTY: [(&str, &str); 4] = [
    ("encryption-key-file", "the path of the file with the master keys"),
    ("backup-encryption-key-file", "the path of the file with the master keys"),
    ("users-file", "the path of the file with the users"),
    ("backup-to", "s3://BUCKET/PREFIX or a directory"),
];

/// A value that the operator has written somewhere, and that may have no effect there.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Mention {
    /// The flag, the variable or the setting as it is written.
    pub source: String,
    /// The flags that it may stand for.
    pub flags: Vec<&'static str>,
    pub value: String,
    pub place: Place,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Place {
    /// A flag or a variable beside `--config-file`.
    BesideFile,
    /// A setting or a variable with a wrong name, or in a wrong block.
    Wrong,
    /// A setting with its right name in its right block. A later entry may replace it.
    Right,
}

/// Fails with one line for each protective setting that has no effect. Values may be secret, so no line has one.
pub(super) fn check(mentions: &[Mention], given: &Given) -> Result<()> {
    let mut errors = Vec::new();
    for (name, wanted) in NEVER_EMPTY {
        // An empty value probably comes from an unset variable of a script or a template.
        if given.values.get(name).is_some_and(String::is_empty) {
            errors.push(format!("{} is empty: give {wanted}, or remove the setting", given.source(name)));
        }
    }
    errors
        .extend(mentions.iter().filter_map(|mention| Some(mention.error(mention.lost_flag(given)?, given))));
    ensure!(errors.is_empty(), errors.join("\n"));
    Ok(())
}

impl Mention {
    fn lost_flag(&self, given: &Given) -> Option<&'static str> {
        let mut meant =
            Vec::from_iter(self.flags.iter().copied().filter(|flag| can_have_effect(flag, given)));
        prefer(&mut meant, |flag| !is_for_peers(flag));
        let is_lost = |name: &&str| {
            let flag = flags::find(name).expect("a known flag");
            let used = given.values.get(flag.name).map_or(flag.default, String::as_str);
            // Of repeated settings, the last counts. So an operator may replace a value by another one.
            let is_replaced = self.place == Place::Right && !flag.is_default(used);
            !self.value.is_empty() && !is_replaced && protects_more(name, &self.value, used, given)
        };
        meant.first().copied().filter(|_| meant.iter().all(is_lost))
    }

    fn error(&self, flag: &str, given: &Given) -> String {
        let source = &self.source;
        let Some(path) = &given.file else {
            return format!(
                "{source} seems to protect this member, but would be ignored, because no flag has this variable. \
                 Rename it to {}, or unset it",
                given::variable(flag)
            );
        };
        let (path, place) = (path.display(), file::place_of(flag));
        let (source, reason) = match self.place {
            Place::BesideFile => (source.clone(), "with --config-file, all settings come from the file"),
            Place::Wrong => (format!("{source} in {path}"), "it has a wrong name or is in a wrong place"),
            Place::Right => (
                format!("{source} in {path}"),
                "only the last setting or block of a name counts, and only the first YAML document",
            ),
        };
        format!(
            "{source} protects this member, but would be ignored, because {reason}. Remove it, and to keep its \
             protection, write its value into {path} as {place}"
        )
    }
}

/// The flags for TLS have no effect in any place, unless a URL of their side is secure.
fn can_have_effect(flag: &str, given: &Given) -> bool {
    let any_secure = |flags: &[&str]| {
        flags.iter().filter_map(|flag| given.values.get(flag)).any(|urls| notation::has_secure_url(urls))
    };
    let clients = any_secure(&["listen-client-urls", "listen-client-http-urls", "listen-metrics-urls"]);
    let peers = any_secure(&["listen-peer-urls", "initial-advertise-peer-urls", "initial-cluster"]);
    match flags::find(flag).and_then(|flag| flag.arg.get_help_heading()) {
        Some(flags::CLIENT_TLS) => clients,
        Some(flags::PEER_TLS) => peers,
        Some(flags::ALL_TLS) => clients || peers,
        _ => !flag.starts_with("discovery-") || given.is_set("discovery-endpoints"),
    }
}

/// Whether the value `wanted` of a flag gives a protection that the value `used` does not give. An invalid value of a
/// protective flag counts, because it shows the intent.
fn protects_more(flag: &str, wanted: &str, used: &str, given: &Given) -> bool {
    let is_only_wanted =
        |state: bool| parse_boolean(wanted) != Some(!state) && parse_boolean(used) != Some(state);
    let items = |text: &str| {
        let Ok(mut items) = notation::list(text);
        items.sort();
        items
    };
    let differs = items(wanted) != items(used);
    match flag {
        "encryption-key-file" | "backup-encryption-key-file" | "users-file" | "audit-log" => differs,
        "backup-to" | "restore-from" | "restore-at" | "cipher-suites" | "discovery-cacert" => differs,
        "trusted-ca-file" | "client-cert-allowed-cn" | "client-cert-allowed-hostname" => differs,
        "peer-trusted-ca-file" | "peer-cert-allowed-cn" | "peer-cert-allowed-hostname" => differs,
        "client-crl-file" | "peer-crl-file" => differs,
        "cert-file" | "key-file" | "peer-cert-file" | "peer-key-file" => used.is_empty(),
        "client-cert-auth" | "audit-log-reads" => is_only_wanted(true),
        // A trusted CA already makes the certificates of peers mandatory.
        "peer-client-cert-auth" => is_only_wanted(true) && !given.is_set("peer-trusted-ca-file"),
        "enable-v2" | "enable-grpc-gateway" | "console" | "discovery-insecure-transport" => {
            is_only_wanted(false)
        }
        "listen-client-urls" | "listen-peer-urls" => {
            notation::has_secure_url(wanted) && !notation::has_secure_url(used)
        }
        "tls-min-version" => differs && wanted != "TLS1.2",
        "host-whitelist" => differs && wanted != "*",
        "auth-token" => differs && wanted != "simple",
        "auth-token-ttl" => notation::seconds(wanted).ok() < notation::seconds(used).ok(),
        "bcrypt-cost" => wanted.parse::<u32>().ok() > used.parse().ok(),
        "backup-retention" => parse_duration(wanted).is_none_or(|time| Some(time) > parse_duration(used)),
        _ => false,
    }
}

#[cfg(test)]
mod tests;
