//! Values whose JSON form differs from their form in memory.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use quorate_core::types::LeaseId;
use serde::{Deserialize, Serialize};

/// Bytes in base64, as in the gateway.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(super) struct Base64(pub Bytes);

impl From<Base64> for String {
    fn from(bytes: Base64) -> Self {
        STANDARD.encode(bytes.0)
    }
}

impl TryFrom<String> for Base64 {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let bytes = STANDARD.decode(text).map_err(|error| format!("invalid base64: {error}"))?;
        Ok(Self(bytes.into()))
    }
}

/// A lease id as a decimal number in a string, as in the gateway.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(super) struct DecimalId(pub LeaseId);

impl From<DecimalId> for String {
    fn from(id: DecimalId) -> Self {
        id.0.0.to_string()
    }
}

impl TryFrom<String> for DecimalId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, &'static str> {
        Ok(Self(LeaseId(text.parse().map_err(|_| "a lease ID must be a decimal number")?)))
    }
}
