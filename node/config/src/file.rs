//! `--config-file`: the flags of a member as YAML or JSON, in the structure of etcd's configuration file.

use crate::flags::{self, Kind};
use anyhow::{Context, Result, ensure};
use serde_json::{Map, Value};
use std::{collections::BTreeMap, fs::File, io::Read, path::Path};

const FILE_BYTES_MAX: u64 = 1 << 20;

/// Blocks of settings, with the prefix of their flags: first for settings that begin with `allowed-`, then
/// for all others.
const BLOCKS: [(&str, &str, &str); 4] = [
    ("client-transport-security", "client-cert-", ""),
    ("peer-transport-security", "peer-cert-", "peer-"),
    ("discovery-config", "discovery-", "discovery-"),
    ("socket-options", "socket-", "socket-"),
];

/// The content of a configuration file.
#[derive(PartialEq, Eq, Debug, Default)]
pub struct FileSettings {
    /// The value of each setting, by the name of its flag.
    pub values: BTreeMap<&'static str, String>,
    /// The names of settings that match no flag.
    pub unknown: Vec<String>,
}

impl FileSettings {
    /// # Errors
    /// The file cannot be read or parsed. The error names the path, and its source gives the reason.
    pub fn read(path: &Path) -> Result<Self> {
        let mut text = String::new();
        let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_string(&mut text));
        let file = format!("{} (--config-file)", path.display());
        let bytes = read.with_context(|| format!("cannot read {file}"))? as u64;
        ensure!(
            bytes <= FILE_BYTES_MAX,
            "cannot read {file}: the file is longer than {FILE_BYTES_MAX} bytes"
        );
        Self::parse(&text).context(file)
    }

    /// # Errors
    /// Invalid YAML, or a setting with a nested value.
    pub fn parse(text: &str) -> Result<Self> {
        // The text of a YAML error already contains its cause.
        let settings: Option<BTreeMap<String, Value>> =
            serde_saphyr::from_str(text).map_err(anyhow::Error::msg)?;
        let mut known = Self::default();
        for (name, value) in settings.unwrap_or_default() {
            match (BLOCKS.iter().find(|(block, ..)| *block == name), &value) {
                (Some((_, allowed, others)), Value::Object(settings)) => {
                    known.set_block(&name, [allowed, others], settings)?
                }
                _ => known.set(&name, name.clone(), &value)?,
            }
        }
        Ok(known)
    }

    /// A block within a block only groups its settings.
    fn set_block(&mut self, name: &str, prefixes: [&str; 2], settings: &Map<String, Value>) -> Result<()> {
        for (inner, value) in settings {
            let path = format!("{name}.{inner}");
            let prefix = prefixes[usize::from(!inner.starts_with("allowed-"))];
            match value {
                Value::Object(settings) => self.set_block(&path, prefixes, settings)?,
                _ if inner.starts_with(prefix) => self.set(inner, path, value)?,
                _ => self.set(&format!("{prefix}{inner}"), path, value)?,
            }
        }
        Ok(())
    }

    /// A null or empty value does not set the flag.
    fn set(&mut self, flag: &str, name: String, value: &Value) -> Result<()> {
        let Some(flag) = flags::find(flag) else {
            self.unknown.push(name);
            return Ok(());
        };
        let nested = || format!("{name} must be one value or a list of values");
        let text = match value {
            Value::Null => return Ok(()),
            // Go writes durations to JSON as nanoseconds.
            Value::Number(nanos) if flag.kind == Kind::Duration => format!("{nanos}ns"),
            Value::Array(items) => {
                items.iter().map(plain).collect::<Option<Vec<_>>>().with_context(nested)?.join(",")
            }
            value => plain(value).with_context(nested)?,
        };
        if !text.is_empty() {
            self.values.insert(flag.name, text);
        }
        Ok(())
    }
}

fn plain(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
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
    fn durations_in_a_file_are_nanoseconds_or_text() {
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
        assert_eq!(
            (read.values.len(), read.unknown),
            (0, vec!["nonsense".to_owned(), "peer-transport-security.odd".to_owned()])
        );
        assert_eq!(
            FileSettings::parse("name: {a: b}").unwrap_err().to_string(),
            "name must be one value or a list of values"
        );
        assert!(FileSettings::parse("name: 'a").is_err());
        let error = FileSettings::read(Path::new("/nonexistent")).unwrap_err();
        assert!(format!("{error:#}").starts_with("cannot read /nonexistent (--config-file): "));
    }
}
