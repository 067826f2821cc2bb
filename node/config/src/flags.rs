//! All flags of a member. Each flag is one field of a group: its name, type, default and help text. The
//! variable, the setting in a file, `--help` and `docs/reference/flags.md` follow from that field.

mod ignored;

use super::{
    api::{ApiFlags, LimitFlags},
    auth_token::AuthFlags,
    backup::BackupSettings,
    cluster::{ClusterFlags, MemberFlags},
    discovery::DiscoveryFlags,
    given::Given,
    logs::{LogFlags, TracingFlags},
    notation::{ValueError, boolean},
    security::{ClientTlsFlags, PeerTlsFlags, TlsFlags},
    storage::StorageFlags,
};
pub use super::{given::UsageError, notation::parse_duration};
use clap::{Arg, ArgAction, Args, Command, FromArgMatches, error::ContextKind};
use std::{any::TypeId, error::Error, path::PathBuf, sync::LazyLock, time::Duration};

/// The etcd release with which this release is compatible. Clients parse it: only digits and dots.
pub const ETCD_VERSION: &str = "3.7.5";

/// A flag with this `value_name` is secret: reports and pages hide its value.
pub(super) const SECRET: &str = "SECRET";

// The headings of the flags for TLS.
pub(super) const CLIENT_TLS: &str = "TLS for clients";
pub(super) const PEER_TLS: &str = "TLS between members";
pub(super) const ALL_TLS: &str = "All TLS connections";

#[derive(Args)]
pub(super) struct Flags {
    #[command(flatten, next_help_heading = "Member")]
    pub member: MemberFlags,
    #[command(flatten, next_help_heading = "Cluster")]
    pub cluster: ClusterFlags,
    #[command(flatten, next_help_heading = "Discovery of the first members")]
    pub discovery: DiscoveryFlags,
    #[command(flatten, next_help_heading = "Storage")]
    pub storage: StorageFlags,
    #[command(flatten, next_help_heading = "Backup and restore")]
    pub backup: BackupSettings,
    #[command(flatten, next_help_heading = CLIENT_TLS)]
    pub client_tls: ClientTlsFlags,
    #[command(flatten, next_help_heading = PEER_TLS)]
    pub peer_tls: PeerTlsFlags,
    #[command(flatten, next_help_heading = ALL_TLS)]
    pub tls: TlsFlags,
    #[command(flatten, next_help_heading = "Authentication")]
    pub auth: AuthFlags,
    #[command(flatten, next_help_heading = "Client API")]
    pub api: ApiFlags,
    #[command(flatten, next_help_heading = "Limits")]
    pub limits: LimitFlags,
    #[command(flatten, next_help_heading = "Logs and metrics")]
    pub logs: LogFlags,
    #[command(flatten, next_help_heading = "Tracing")]
    pub tracing: TracingFlags,
}

impl Flags {
    pub fn parse(given: &Given) -> Result<Self, UsageError> {
        let arguments = all().filter_map(|flag| {
            let value = given.values.get(flag.name)?;
            // As in etcd, an empty value leaves a flag without a default unset.
            (!value.is_empty() || !flag.default.is_empty()).then(|| format!("--{}={value}", flag.name))
        });
        let matches = COMMAND.clone().try_get_matches_from(arguments);
        matches.and_then(|matches| Self::from_arg_matches(&matches)).map_err(|error| {
            // clap names the flag as `--name=<VALUE>`. Its own parsers, those of numbers, have other errors.
            let flag = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
            let cause = error.source().and_then(|cause| cause.downcast_ref()).unwrap_or(&ValueError::Syntax);
            match flag.trim_start_matches('-').split_once('=') {
                Some((name, _)) => given.reject(name, cause),
                None => UsageError::new(error.to_string(), 2),
            }
        })
    }
}

static COMMAND: LazyLock<Command> = LazyLock::new(|| {
    Flags::augment_args(Command::new("quorate").no_binary_name(true).disable_help_flag(true))
        .mut_args(adapt_to_type)
        .args(ignored::flags())
        .mut_args(|arg| arg.action(ArgAction::Set).require_equals(true))
});

/// Sets the placeholder in `--flag=<VALUE>`, and gives booleans the notation of Go.
fn adapt_to_type(arg: Arg) -> Arg {
    let flag = Flag::of(&arg);
    if flag.is_secret() {
        return arg;
    }
    let value_type = arg.get_value_parser().type_id();
    if value_type == TypeId::of::<bool>() {
        let default = if flag.default == "true" { "true" } else { "false" };
        return arg.value_name("BOOLEAN").value_parser(boolean).default_value(default);
    }
    let placeholder = match flag.name.rsplit('-').next() {
        Some("dir") => "DIRECTORY",
        Some("urls") => "URLS",
        Some("bytes") => "BYTES",
        Some("json") => "JSON",
        _ if value_type == TypeId::of::<PathBuf>() => "FILE",
        _ if value_type == TypeId::of::<Duration>() => "DURATION",
        _ => "VALUE",
    };
    arg.value_name(placeholder)
}

/// How a flag is treated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Support {
    Served,
    /// Accepted, with a warning if the value is not the default. Ignoring the flag is safe.
    Ignored,
    /// Rejected unless it has its default.
    DefaultOnly,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Text,
    Boolean,
    /// In the notation of Go.
    Duration,
}

/// The description of one flag, read from its definition.
pub(super) struct Flag<'a> {
    pub name: &'a str,
    pub kind: Kind,
    pub default: &'a str,
    pub support: Support,
    pub arg: &'a Arg,
}

impl<'a> Flag<'a> {
    fn of(arg: &'a Arg) -> Self {
        let name = arg.get_long().expect("each flag has #[arg(long)]");
        let default = arg.get_default_values().first().and_then(|value| value.to_str()).unwrap_or_default();
        let kind = match arg.get_value_names() {
            Some([placeholder]) if placeholder == "BOOLEAN" => Kind::Boolean,
            Some([placeholder]) if placeholder == "DURATION" => Kind::Duration,
            _ => Kind::Text,
        };
        let support = match arg.is_hide_set() {
            false => Support::Served,
            true if ignored::UNSUPPORTED.contains(&name) => Support::DefaultOnly,
            true => Support::Ignored,
        };
        Self { name, kind, default, support, arg }
    }

    /// For a flag that is not served, this is the reason or the alternative.
    pub fn help(&self) -> String {
        self.arg.get_help().map(ToString::to_string).unwrap_or_default()
    }

    fn is_secret(&self) -> bool {
        matches!(self.arg.get_value_names(), Some([name]) if name == SECRET)
    }

    /// Whether reports may show the value. Flags without an effect declare nothing, so their text stays hidden.
    pub fn is_public(&self) -> bool {
        !self.is_secret() && (self.support == Support::Served || self.kind != Kind::Text)
    }

    pub fn is_default(&self, value: &str) -> bool {
        match self.kind {
            Kind::Text => value == self.default,
            Kind::Boolean => boolean(value).ok() == boolean(self.default).ok(),
            Kind::Duration => parse_duration(value) == parse_duration(self.default),
        }
    }
}

pub(super) fn all() -> impl Iterator<Item = Flag<'static>> {
    COMMAND.get_arguments().map(Flag::of)
}

/// The flag of this name. Names with the prefix `experimental-` of etcd 3.5 are also accepted.
pub(super) fn find(name: &str) -> Option<Flag<'static>> {
    let named = |name: &str| all().find(|flag| flag.name == name);
    named(name).or_else(|| named(name.strip_prefix("experimental-")?))
}

#[cfg(test)]
mod tests;
