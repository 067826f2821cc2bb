//! `--config-file`: the settings of a member as YAML or JSON. A file means what it means in etcd, and may also have
//! the flags that only Quorate has. The module `protection` checks the parts that this reading ignores.

mod document;

use crate::{
    flags::{self, Flag, Kind, Support},
    notation::has_secure_url,
    protection::{Mention, NEVER_EMPTY, Place},
    spelling::flags_meant_by,
    text_file::{self, TEXT_BYTES_MAX},
};
use anyhow::{Context, Result, bail, ensure};
use document::Node;
use std::{collections::BTreeMap, path::Path};

const CLIENTS: &str = "client-transport-security";
const PEERS: &str = "peer-transport-security";

/// The settings of both blocks for TLS, with their flag for clients and their flag for peers.
const TLS: [(&str, &str, &str); 9] = [
    ("cert-file", "cert-file", "peer-cert-file"),
    ("key-file", "key-file", "peer-key-file"),
    ("client-cert-file", "client-cert-file", "peer-client-cert-file"),
    ("client-key-file", "client-key-file", "peer-client-key-file"),
    ("client-cert-auth", "client-cert-auth", "peer-client-cert-auth"),
    ("trusted-ca-file", "trusted-ca-file", "peer-trusted-ca-file"),
    ("auto-tls", "auto-tls", "peer-auto-tls"),
    ("allowed-cn", "client-cert-allowed-cn", "peer-cert-allowed-cn"),
    ("allowed-hostname", "client-cert-allowed-hostname", "peer-cert-allowed-hostname"),
];

/// The other blocks and settings in blocks, each with its flag.
const NESTED: [(&str, &str, &str); 16] = [
    (PEERS, "skip-client-san-verification", "peer-skip-client-san-verification"),
    ("socket-options", "reuse-port", "socket-reuse-port"),
    ("socket-options", "reuse-address", "socket-reuse-address"),
    ("discovery-config", "token", "discovery-token"),
    ("discovery-config.client", "endpoints", "discovery-endpoints"),
    ("discovery-config.client", "request-timeout", "discovery-request-timeout"),
    ("discovery-config.client", "dial-timeout", "discovery-dial-timeout"),
    ("discovery-config.client", "keepalive-time", "discovery-keepalive-time"),
    ("discovery-config.client", "keepalive-timeout", "discovery-keepalive-timeout"),
    ("discovery-config.client.secure", "cert", "discovery-cert"),
    ("discovery-config.client.secure", "key", "discovery-key"),
    ("discovery-config.client.secure", "cacert", "discovery-cacert"),
    ("discovery-config.client.secure", "insecure-transport", "discovery-insecure-transport"),
    ("discovery-config.client.secure", "insecure-skip-tls-verify", "discovery-insecure-skip-tls-verify"),
    ("discovery-config.client.auth", "username", "discovery-user"),
    ("discovery-config.client.auth", "password", "discovery-password"),
];

/// Further places of settings that only turn certificates away. etcd's blocks have no revocation list, but it also
/// fills the fields of its Go structs by their names.
const RESTRICTIONS: [(&str, &str, &str); 9] = [
    ("clienttlsinfo", "crlfile", "client-crl-file"),
    ("clienttlsinfo", "allowedcn", "client-cert-allowed-cn"),
    ("clienttlsinfo", "allowedhostname", "client-cert-allowed-hostname"),
    ("peertlsinfo", "crlfile", "peer-crl-file"),
    ("peertlsinfo", "allowedcn", "peer-cert-allowed-cn"),
    ("peertlsinfo", "allowedhostname", "peer-cert-allowed-hostname"),
    (CLIENTS, "client-crl-file", "client-crl-file"),
    (PEERS, "crl-file", "peer-crl-file"),
    (PEERS, "peer-crl-file", "peer-crl-file"),
];

/// The durations that etcd has, too, and that Quorate serves.
const DURATIONS_OF_ETCD: [&str; 11] = [
    "corrupt-check-time",
    "discovery-dial-timeout",
    "discovery-keepalive-time",
    "discovery-keepalive-timeout",
    "discovery-request-timeout",
    "grpc-keepalive-interval",
    "grpc-keepalive-min-time",
    "grpc-keepalive-timeout",
    "warning-apply-duration",
    "warning-unary-request-duration",
    "watch-progress-notify-interval",
];

/// Go writes durations to JSON as nanoseconds, so files for etcd have such numbers. In a duration that only Quorate
/// has, a number lacks its unit, and the parser of the flag rejects it.
fn takes_nanoseconds(flag: &Flag<'_>) -> bool {
    flag.kind == Kind::Duration && (flag.support != Support::Served || DURATIONS_OF_ETCD.contains(&flag.name))
}

/// The block, the setting and the flag of everything that etcd reads only from a block.
fn in_blocks() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    let tls = TLS.into_iter().flat_map(|(name, client, peer)| [(CLIENTS, name, client), (PEERS, name, peer)]);
    tls.chain(NESTED)
}

/// The name of a flag's setting and its block, for errors.
pub(super) fn place_of(flag: &str) -> String {
    match in_blocks().find(|(.., known)| *known == flag) {
        Some((block, inner, _)) => format!("`{inner}` in the block `{block}`"),
        None => format!("`{flag}` at the top level"),
    }
}

/// The content of a configuration file.
#[derive(PartialEq, Eq, Debug, Default)]
pub struct FileSettings {
    /// The value of each setting, by the name of its flag.
    pub values: BTreeMap<&'static str, String>,
    /// The parts without an effect, for warnings.
    pub ignored: Vec<String>,
    /// Every value in the file that may stand for a flag, whether it counts or not.
    pub(super) mentions: Vec<Mention>,
}

impl FileSettings {
    /// # Errors
    /// The file cannot be read or parsed. The error names the path, and its source gives the reason.
    pub fn read(path: &Path) -> Result<Self> {
        let file = format!("{} (--config-file)", path.display());
        let text = text_file::read(path, TEXT_BYTES_MAX).with_context(|| format!("cannot read {file}"))?;
        Self::parse(&text).context(file)
    }

    /// # Errors
    /// Invalid YAML, or a setting with a value of the wrong kind.
    pub fn parse(text: &str) -> Result<Self> {
        let (first, later) = document::parse(text)?;
        let mut known = Self::default();
        known
            .ignored
            .extend((!later.is_empty()).then(|| "everything after the first YAML document".to_owned()));
        for document in [&first].into_iter().chain(&later) {
            known.note_mentions(&mut Vec::new(), document);
        }
        let mut settings = match &first {
            Node::Null => Vec::new(),
            Node::Map(entries) => last_entries(entries),
            _ => bail!("expected lines of the form `NAME: VALUE`"),
        };
        // The older name of a flag is applied first, so that the newer name wins.
        settings.sort_by_key(|(name, _)| !name.starts_with("experimental-"));
        let mut outside = Vec::new();
        for (name, value) in &settings {
            let Some(flag) = flags::find(name) else {
                known.set_nested("", name, value)?;
                continue;
            };
            match in_blocks().find(|(.., known)| *known == flag.name) {
                Some((block, inner, _)) => outside.push((flag, block, inner, name, value)),
                None => known.set(&flag, name, value)?,
            }
        }
        // etcd ignores these. They count only if it could not make sense of the file without them.
        for (flag, block, inner, name, value) in outside {
            let has_block = settings.iter().any(|(name, _)| block.split('.').next() == Some(name.as_str()));
            if !has_block && known.needs(block) {
                known.set(&flag, name, value)?;
            } else {
                known.ignored.push(format!("{name}, which counts only as {inner} in the block {block},"));
            }
        }
        Ok(known)
    }

    /// `path` has the names that lead to `node`.
    fn note_mentions(&mut self, path: &mut Vec<String>, node: &Node) {
        let text = |node: &Node| match node {
            Node::Text(text) | Node::Number(text) => Some(text.clone()),
            Node::Boolean(value) => Some(value.to_string()),
            Node::Null | Node::List(_) | Node::Map(_) => None,
        };
        let value = match node {
            Node::Map(entries) => {
                for (name, value) in entries {
                    path.push(name.clone());
                    self.note_mentions(path, value);
                    path.pop();
                }
                return;
            }
            Node::List(items) => {
                for item in items.iter().filter(|item| text(item).is_none()) {
                    self.note_mentions(path, item);
                }
                Vec::from_iter(items.iter().filter_map(text)).join(",")
            }
            _ => text(node).unwrap_or_default(),
        };
        let Some((name, blocks)) = path.split_last() else { return };
        let (flags, place) = match flag_at(&folded(&blocks.join(".")), &folded(name)) {
            Some(flag) => (vec![flag], Place::Right),
            None => (flags_meant_by(blocks, name), Place::Wrong),
        };
        if !flags.is_empty() {
            self.mentions.push(Mention { source: path.join("."), flags, value, place });
        }
    }

    fn needs(&self, block: &str) -> bool {
        let any = |flags: &[&str], test: fn(&str) -> bool| {
            flags.iter().filter_map(|flag| self.values.get(flag)).any(|value| test(value))
        };
        match block {
            CLIENTS => {
                any(&["listen-client-urls", "listen-client-http-urls", "listen-metrics-urls"], has_secure_url)
            }
            PEERS => any(&["listen-peer-urls"], has_secure_url),
            "socket-options" => true,
            _ => !any(&["initial-cluster", "discovery-srv"], |_| true),
        }
    }

    /// `parent` has the names of the enclosing blocks, separated by dots.
    fn set_nested(&mut self, parent: &str, name: &str, value: &Node) -> Result<()> {
        let path = &if parent.is_empty() { name.to_owned() } else { format!("{parent}.{name}") };
        match (flag_at(parent, name), value) {
            (Some(flag), _) => self.set(&flags::find(flag).expect("a known flag"), path, value)?,
            _ if name.contains('.') || in_blocks().chain(RESTRICTIONS).all(|(block, ..)| block != path) => {
                self.ignored.push(format!("the unknown setting {path}"));
            }
            (None, Node::Null) => {}
            (None, Node::Map(entries)) => {
                for (name, value) in last_entries(entries) {
                    self.set_nested(path, &name, value)?;
                }
            }
            _ => bail!("{path} must be a block of indented lines of the form `NAME: VALUE`"),
        }
        Ok(())
    }

    /// A null changes nothing, and an empty value selects the default.
    fn set(&mut self, flag: &Flag<'static>, name: &str, value: &Node) -> Result<()> {
        // These stay empty, so that the check of the flag rejects them. With an empty token type, etcd accepts no
        // password.
        let needs_value = NEVER_EMPTY.iter().any(|(name, _)| *name == flag.name);
        let keeps_empty = needs_value || flag.name == "auth-token";
        let text = match value {
            Node::Null if needs_value => String::new(),
            Node::Null => return Ok(()),
            Node::Number(nanos) if takes_nanoseconds(flag) => format!("{nanos}ns"),
            Node::Number(years) if flag.name == "self-signed-cert-validity" && years == "0" => String::new(),
            Node::Boolean(false) if flag.name == "proxy" => "off".into(),
            Node::Boolean(value) if flag.kind == Kind::Boolean || flag.support != Support::Served => {
                value.to_string()
            }
            Node::List(items) => {
                let items = items.iter().map(|item| plain(name, item)).collect::<Result<Vec<_>>>()?;
                // Each of these would allow other names than the one that is written.
                let is_odd = |item: &&str| item.is_empty() || item.contains(',') || item.trim() != *item;
                ensure!(
                    !flag.name.contains("-allowed-") || !items.iter().any(is_odd),
                    "{name} has a name that is empty, has a comma, or begins or ends with a space: write each name \
                     as an item of its own"
                );
                items.join(",")
            }
            value => plain(name, value)?.to_owned(),
        };
        if text.is_empty() && !keeps_empty {
            self.values.remove(flag.name);
        } else {
            self.values.insert(flag.name, text);
        }
        Ok(())
    }
}

/// The flag that a setting always sets in this block. The top level is the empty block.
fn flag_at(block: &str, name: &str) -> Option<&'static str> {
    if block.is_empty() {
        let flag = flags::find(name)?.name;
        return in_blocks().all(|(.., known)| known != flag).then_some(flag);
    }
    let mut places = in_blocks().chain(RESTRICTIONS);
    places.find(|&(outer, inner, _)| (outer, inner) == (block, name)).map(|(.., flag)| flag)
}

/// The last entry of each name, in the order in which etcd applies them, and with [`folded`] names.
fn last_entries(entries: &[(String, Node)]) -> Vec<(String, &Node)> {
    let last = BTreeMap::from_iter(entries.iter().map(|(name, value)| (name, value)));
    last.into_iter().map(|(name, value)| (folded(name), value)).collect()
}

/// Go compares names without regard to case. Two letters outside of ASCII count as `k` and `s` for that.
fn folded(name: &str) -> String {
    name.to_ascii_lowercase().replace('\u{212a}', "k").replace('\u{17f}', "s")
}

fn plain<'a>(name: &str, value: &'a Node) -> Result<&'a str> {
    match value {
        Node::Text(text) | Node::Number(text) => Ok(text),
        Node::Boolean(value) => bail!("YAML reads the value of {name} as {value}: put it in quotes"),
        Node::Null | Node::List(_) | Node::Map(_) => bail!("{name} must be one value or a list of values"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Vec<(&'static str, String)> {
        FileSettings::parse(text).unwrap().values.into_iter().collect()
    }

    #[test]
    fn settings_of_a_file_have_the_names_of_flags() {
        let yaml = "# This member\nname: 'a'\ndata-dir:\nwal-dir: ''\nheartbeat-interval: 50\n\
                    pre-vote: false\nlog-outputs: [stderr, /tmp/log]\n";
        let expected = [
            ("heartbeat-interval", "50"),
            ("log-outputs", "stderr,/tmp/log"),
            ("name", "a"),
            ("pre-vote", "false"),
        ];
        assert_eq!(parse(yaml), expected.map(|(name, value)| (name, value.to_owned())));
        assert_eq!(parse("{\"name\": \"a\", \"snapshot-count\": 7}").len(), 2, "JSON is YAML");
        assert_eq!(parse(""), []);
    }

    #[test]
    fn etcds_durations_in_a_file_are_nanoseconds_or_text() {
        let hour = parse("watch-progress-notify-interval: 3600000000000\ncorrupt-check-time: 1h\n");
        assert_eq!(
            hour,
            [
                ("corrupt-check-time", "1h".to_owned()),
                ("watch-progress-notify-interval", "3600000000000ns".to_owned())
            ]
        );
    }

    #[test]
    fn blocks_of_a_file_add_a_prefix_to_flags() {
        let yaml = "client-transport-security:\n  cert-file: c\n\
                    peer-transport-security:\n  cert-file: p\n  client-cert-auth: true\n";
        let expected = [("cert-file", "c"), ("peer-cert-file", "p"), ("peer-client-cert-auth", "true")];
        assert_eq!(parse(yaml), expected.map(|(name, value)| (name, value.to_owned())));
    }

    #[test]
    fn allowed_names_in_a_block_set_the_flag_of_its_side() {
        let yaml = "client-transport-security: {allowed-cn: [a, b], allowed-hostname: h}\n\
                    peer-transport-security: {allowed-cn: [c]}\n";
        let expected = [
            ("client-cert-allowed-cn", "a,b"),
            ("client-cert-allowed-hostname", "h"),
            ("peer-cert-allowed-cn", "c"),
        ];
        assert_eq!(parse(yaml), expected.map(|(name, value)| (name, value.to_owned())));
    }

    #[test]
    fn unknown_settings_are_reported_and_invalid_values_rejected() {
        let read = FileSettings::parse("nonsense: 1\npeer-transport-security: {odd: x}\n").unwrap();
        assert!(read.values.is_empty());
        assert_eq!(
            read.ignored,
            ["the unknown setting nonsense", "the unknown setting peer-transport-security.odd"]
        );
        assert_eq!(
            FileSettings::parse("name: {a: b}").unwrap_err().to_string(),
            "name must be one value or a list of values"
        );
        assert!(FileSettings::parse("name: 'a").is_err());
        let error = FileSettings::read(Path::new("/nonexistent")).unwrap_err();
        assert!(format!("{error:#}").starts_with("cannot read /nonexistent (--config-file): "));
    }

    fn shown(text: &str) -> String {
        Vec::from_iter(parse(text).iter().map(|(name, value)| format!("{name}={value}"))).join(" ")
    }

    #[test]
    fn a_file_is_read_by_the_rules_of_etcds_libraries() {
        for (text, expected) in [
            ("quota-backend-bytes: 8e+09", "quota-backend-bytes=8000000000"),
            ("corrupt-check-time: 3.6e+12", "corrupt-check-time=3600000000000ns"),
            ("max-txn-ops: 0100", "max-txn-ops=64"),
            ("proxy: off\npre-vote: no", "pre-vote=false proxy=off"),
            ("name: a\nname: b", "name=b"),
            ("name: a\nName: b", "name=a"),
            ("NAME: a\nname:", "name=a"),
            ("NAME: a\nname: ''", ""),
            ("---\nname: a\n---\n", "name=a"),
            ("name: a\n---\nname: b", "name=a"),
            ("corrupt-check-time: 1h\nexperimental-corrupt-check-time: 2h", "corrupt-check-time=1h"),
            ("x: &x {name: a}\nname: b\n<<: *x", "name=a"),
            ("x: &x {name: a}\n<<: *x\nname: b", "name=b"),
            ("<<: [{name: a}, {name: b, metrics: basic}]", "metrics=basic name=a"),
            ("ClientTLSInfo: {CRLFile: list}", "client-crl-file=list"),
            ("discovery-config: {client: {auth: {username: ann}}}", "discovery-user=ann"),
        ] {
            assert_eq!(shown(text), expected, "{text}");
        }
    }

    #[test]
    fn a_setting_outside_of_its_block_counts_only_if_etcd_could_not_start() {
        let secure = "listen-peer-urls: https://a:1\npeer-cert-file: outside\n";
        assert_eq!(shown(secure), "listen-peer-urls=https://a:1 peer-cert-file=outside");
        assert_eq!(shown("peer-cert-file: outside"), "");
        let read =
            FileSettings::parse(&format!("{secure}peer-transport-security: {{cert-file: inside}}")).unwrap();
        assert_eq!(read.values["peer-cert-file"], "inside");
        assert!(read.ignored[0].starts_with("peer-cert-file, which counts only as cert-file in the block"));
    }

    #[test]
    fn values_that_would_be_misread_are_rejected() {
        for (text, expected) in [
            ("name: no", "put it in quotes"),
            ("client-transport-security: [client-cert-auth: true]", "must be a block"),
            ("client-transport-security: {allowed-cn: ['a,b']}", "an item of its own"),
            ("client-transport-security: {allowed-cn: ['']}", "an item of its own"),
            ("ETCD_NAME=a", "`NAME: VALUE`"),
        ] {
            let error = FileSettings::parse(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn each_setting_of_a_block_has_a_flag() {
        assert!(in_blocks().chain(RESTRICTIONS).all(|(.., flag)| flags::find(flag).is_some()));
    }
}
