//! Member ids and times in the form that events and reports have in JSON.

use quorate_core::types::MemberId;
use serde::{Deserialize, Serialize};
use std::time::{Duration, SystemTime};

/// A member id in hexadecimal, as etcdctl prints it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct HexId(pub MemberId);

impl From<HexId> for String {
    fn from(id: HexId) -> Self {
        id.0.to_string()
    }
}

impl TryFrom<String> for HexId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, &'static str> {
        let id = u64::from_str_radix(&text, 16).map_err(|_| "a member ID must be a hexadecimal number")?;
        Ok(Self(MemberId(id)))
    }
}

pub(crate) fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Milliseconds since 1970.
pub(crate) fn unix_ms(time: SystemTime) -> u64 {
    milliseconds(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}

pub(crate) fn now_ms() -> u64 {
    unix_ms(SystemTime::now())
}
