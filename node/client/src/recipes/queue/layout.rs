//! The keys of a queue.

use super::Pause;
use crate::{Error, KeyValue, Keys, Op, Result};
use serde::{Deserialize, Serialize};

/// The value of a claim that only delays its job.
pub const DELAYED: &str = "delayed";

#[derive(Clone, Copy, Debug)]
pub enum Folder {
    Jobs,
    /// A job is free unless it has a claim, which ends with its lease.
    Claims,
    /// Each claim of a consumer writes this key, so its version counts the attempts, also of consumers that died.
    Starts,
    /// The version counts the attempts that were given back.
    Returns,
    Dead,
    /// The line of idle consumers.
    Consumers,
}

impl Folder {
    pub const OF_JOB: [Self; 5] = [Self::Jobs, Self::Claims, Self::Starts, Self::Returns, Self::Dead];

    fn name(self) -> &'static str {
        match self {
            Self::Jobs => "jobs",
            Self::Claims => "claims",
            Self::Starts => "starts",
            Self::Returns => "returns",
            Self::Dead => "dead",
            Self::Consumers => "consumers",
        }
    }
}

/// The keys of the queue `mail/jobs` lie in a folder of the queue `mail`. But they continue with a letter there, and
/// all IDs begin with a digit.
#[derive(Clone, Debug)]
pub struct Layout {
    root: String,
}

impl Layout {
    pub fn new(name: &str) -> Result<Self> {
        for folder in Folder::OF_JOB.into_iter().chain([Folder::Consumers]).map(Folder::name) {
            let part = format!("/{folder}/");
            let rests = name.match_indices('/').filter_map(|(at, _)| name[at..].strip_prefix(&part));
            if rests.into_iter().any(is_id) {
                return Err(Error::Invalid(format!(
                    "the queue {name:?} would mix with another queue: choose a name without a digit after {part}"
                )));
            }
        }
        Ok(Self { root: format!("queues/{name}") })
    }

    pub fn root(&self) -> &str {
        &self.root
    }

    pub fn condition(&self) -> String {
        format!("{}/condition", self.root)
    }

    pub fn key(&self, folder: Folder, id: &str) -> String {
        format!("{}/{}/{id}", self.root, folder.name())
    }

    pub fn one(&self, folder: Folder, id: &str) -> Keys {
        Keys::one(self.key(folder, id))
    }

    /// The colon follows the digits.
    pub fn all(&self, folder: Folder) -> Keys {
        Keys::range(self.key(folder, "0"), self.key(folder, ":"))
    }

    /// `None` if the key is not in this folder.
    pub fn id(&self, folder: Folder, key: &[u8]) -> Option<String> {
        let id = str::from_utf8(key).ok()?.strip_prefix(&self.key(folder, ""))?;
        is_id(id).then(|| id.into())
    }

    pub fn delay(&self, id: &str, lease: i64) -> Op {
        Op::put_leased(self.key(Folder::Claims, id), DELAYED, lease)
    }
}

pub fn is_id(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_digit())
}

pub fn attempts(starts: Option<&KeyValue>, returns: Option<&KeyValue>) -> u32 {
    let [starts, returns] = [starts, returns].map(|kv| kv.map_or(0, |kv| kv.version));
    u32::try_from((starts - returns).max(0)).unwrap_or(u32::MAX)
}

#[derive(Default, Serialize, Deserialize)]
struct StoredPause {
    #[serde(skip_serializing_if = "Option::is_none")]
    jobs: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(default)]
    closed: bool,
}

pub fn write_pause(pause: Pause) -> String {
    let stored = match pause {
        Pause::UntilJobs(jobs) => StoredPause { jobs: Some(jobs), ..StoredPause::default() },
        Pause::UntilKey(key) => StoredPause { key: Some(key), ..StoredPause::default() },
        Pause::UntilResumed => StoredPause { closed: true, ..StoredPause::default() },
    };
    serde_json::to_string(&stored).expect("texts and numbers are JSON")
}

pub fn read_pause(condition: &KeyValue) -> Result<Option<Pause>> {
    let StoredPause { jobs, key, closed } = serde_json::from_slice(&condition.value).map_err(|error| {
        let key = String::from_utf8_lossy(&condition.key);
        Error::Invalid(format!("the key {key:?} has an invalid condition: {error}; delete this key"))
    })?;
    Ok(jobs.map(Pause::UntilJobs).or(key.map(Pause::UntilKey)).or(closed.then_some(Pause::UntilResumed)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_allowed_name_has_keys_among_those_of_another_queue() {
        let mail = Layout::new("mail").unwrap();
        let nested = Layout::new("mail/jobs").unwrap();
        assert_eq!(mail.id(Folder::Jobs, nested.key(Folder::Jobs, "00500/1").as_bytes()), None);
        assert_eq!(mail.id(Folder::Jobs, b"queues/mail/jobs/00500/1").as_deref(), Some("00500/1"));
        for name in ["mail/jobs/00500", "mail/jobs/jobs/1", "a/b/dead/2/c"] {
            assert!(Layout::new(name).is_err(), "{name}");
        }
    }

    #[test]
    fn conditions_keep_their_stored_form() {
        for (pause, stored) in [
            (Pause::UntilJobs(2), r#"{"jobs":2,"closed":false}"#),
            (Pause::UntilKey("go".into()), r#"{"key":"go","closed":false}"#),
            (Pause::UntilResumed, r#"{"closed":true}"#),
        ] {
            assert_eq!(write_pause(pause.clone()), stored);
            assert_eq!(
                read_pause(&KeyValue { value: stored.into(), ..KeyValue::default() }),
                Ok(Some(pause))
            );
        }
    }
}
