//! Tokens with the method ES512 (RFC 7518, section 3.4), which `jsonwebtoken` does not know.

use aws_lc_rs::{
    rand::SystemRandom,
    signature::{ECDSA_P521_SHA512_FIXED, EcdsaKeyPair, UnparsedPublicKey},
};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

const NAME: &str = "ES512";

pub(super) fn encode(claims: &Value, key: &EcdsaKeyPair) -> Option<String> {
    let header = json!({ "typ": "JWT", "alg": NAME });
    let message = [&header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
    let signature = key.sign(&SystemRandom::new(), message.as_bytes()).ok()?;
    Some(format!("{message}.{}", BASE64.encode(signature)))
}

/// Returns the claims if the signature is valid.
pub(super) fn decode<T: DeserializeOwned>(token: &str, key: &[u8]) -> Option<T> {
    let (message, signature) = token.rsplit_once('.')?;
    let key = UnparsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, key);
    key.verify(message.as_bytes(), &BASE64.decode(signature).ok()?).ok()?;
    let (header, claims) = message.split_once('.')?;
    let header: Value = serde_json::from_slice(&BASE64.decode(header).ok()?).ok()?;
    serde_json::from_slice(&BASE64.decode(claims).ok()?).ok().filter(|_| header["alg"] == NAME)
}
