//! Signs the tokens of clients, because a real login would spend its time on bcrypt. The handlers verify them.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use jsonwebtoken::{EncodingKey, Header};
use quorate_core::kv::auth::UserId;
use quorate_web::{JsonTokens, ServerContext};
use ring::hmac;
use std::time::Duration;

pub const KEY: &[u8] = b"key";

/// Whether a run uses JSON web tokens instead of simple tokens.
pub const fn are_json(seed: u64) -> bool {
    seed.count_ones().is_multiple_of(2)
}

pub fn configure(server: &ServerContext, seed: u64) {
    if are_json(seed) {
        let tokens = JsonTokens::new("HS256".parse().expect("a method"), Duration::ZERO, KEY, &[]);
        server.use_json_tokens(tokens.expect("any secret is valid"));
    }
}

/// The token from a login at this auth revision. It never expires.
pub fn sign(seed: u64, name: &str, user: UserId, revision: u64) -> String {
    if are_json(seed) {
        let claims = serde_json::json!({ "username": name, "revision": revision });
        let token = jsonwebtoken::encode(&Header::default(), &claims, &EncodingKey::from_secret(KEY));
        return token.expect("any secret is valid");
    }
    let body = [user.0, revision, 0, 0].map(u64::to_le_bytes).concat();
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, KEY), &body);
    BASE64_URL_SAFE_NO_PAD.encode([&body[..], tag.as_ref()].concat())
}
