//! JSON web tokens (RFC 7519) with etcd's claims: user name, auth revision and expiry. Members with only a
//! public key can check tokens but not issue them.
//!
//! A wall clock that goes back would revive expired tokens. So a further claim has the expiry on the clock that simple
//! tokens use, which never goes back while its member runs.

use crate::{SignMethod, api_error::ApiError, auth::tokens::keys::Keys, runtime::wall_time};
use aws_lc_rs::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use quorate_core::{
    kv::auth::AuthRevision,
    types::{MemberId, WallMs},
};
use serde::{Deserialize, Deserializer};
use serde_json::json;
use std::{
    collections::HashMap,
    fmt, str,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

/// Number of valid tokens that are remembered. At this number all are forgotten.
pub(crate) const REMEMBERED_MAX: usize = 16_384;

/// The claims that count; others are ignored.
#[derive(Deserialize, Debug)]
struct Claims {
    username: String,
    revision: f64,
    /// Seconds since 1970, as in `nbf`.
    #[serde(default, deserialize_with = "number")]
    exp: Option<f64>,
    #[serde(default, deserialize_with = "number")]
    nbf: Option<f64>,
    /// The issuer, and the expiry in milliseconds on its clock. Tokens of other programs have none.
    steady_exp: Option<(u64, u64)>,
}

/// Rejects `null`: a claim is either absent or a number.
fn number<'de, D: Deserializer<'de>>(value: D) -> Result<Option<f64>, D::Error> {
    f64::deserialize(value).map(Some)
}

impl Claims {
    fn are_valid_at(&self, now_s: f64) -> bool {
        self.exp.is_none_or(|end| now_s < end) && self.nbf.is_none_or(|begin| begin <= now_s)
    }

    fn are_fresh_for_issuer(&self, time_of: impl FnOnce(MemberId) -> WallMs) -> bool {
        self.steady_exp.is_none_or(|(issuer, end_ms)| time_of(MemberId(issuer)).0 <= end_ms)
    }
}

/// Issues tokens with a private key and checks them with public keys.
pub struct JsonTokens {
    ttl: Duration,
    keys: Keys,
    /// Claims of remembered tokens, by digest of the token.
    verified: Mutex<HashMap<[u8; SHA256_OUTPUT_LEN], Arc<Claims>>>,
}

impl fmt::Debug for JsonTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JsonTokens")
            .field("ttl", &self.ttl)
            .field("method", &self.keys.method)
            .finish_non_exhaustive()
    }
}

impl JsonTokens {
    /// Takes the contents of the key files: a private key in PEM (for HMAC, the secret itself) and public
    /// keys in PEM. With only public keys, tokens can be checked but not issued.
    ///
    /// # Errors
    /// The key that is missing or invalid, and the reason.
    pub fn new(method: SignMethod, ttl: Duration, private: &[u8], public: &[u8]) -> Result<Self, String> {
        Ok(Self { ttl, keys: Keys::read(method, private, public)?, verified: Mutex::default() })
    }

    /// Issues a token for a user at the current auth revision. `time` is that of `issuer`.
    pub(super) fn issue(
        &self,
        name: &str,
        revision: AuthRevision,
        issuer: MemberId,
        time: WallMs,
    ) -> Result<String, ApiError> {
        // Without a beginning, a boot with the clock behind would revive all expired tokens. The expiry lets
        // the clock of another member be one TTL ahead, so it may be as far behind.
        let now = wall_time();
        let [begin, end] = [now - self.ttl, now + self.ttl].map(|at| seconds(at).floor() as u64);
        let end_ms = time.0.saturating_add(u64::try_from(self.ttl.as_millis()).unwrap_or(u64::MAX));
        let claims = json!({
            "username": name, "revision": revision.0, "nbf": begin, "exp": end, "steady_exp": [issuer.0, end_ms]
        });
        self.keys.sign(&claims).ok_or(ApiError::VerifyOnly)
    }

    /// Returns the user name and auth revision of a token, or `None` if it is invalid or expired.
    pub(super) fn read(
        &self,
        token: &[u8],
        time_of: impl FnOnce(MemberId) -> WallMs,
    ) -> Option<(String, AuthRevision)> {
        let claims = self.claims(token)?;
        #[expect(
            clippy::cast_sign_loss,
            clippy::cast_possible_truncation,
            reason = "a revision that is none is of long ago, or to come"
        )]
        let revision = AuthRevision(claims.revision as u64);
        let is_valid = claims.are_valid_at(seconds(wall_time())) && claims.are_fresh_for_issuer(time_of);
        is_valid.then(|| (claims.username.clone(), revision))
    }

    /// Returns the claims of a token with a valid signature.
    fn claims(&self, token: &[u8]) -> Option<Arc<Claims>> {
        let tag = digest(&SHA256, token).as_ref().try_into().expect("the digest has this length");
        let verified = || self.verified.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(claims) = verified().get(&tag) {
            return Some(Arc::clone(claims));
        }
        let claims = Arc::new(self.keys.verify::<Claims>(str::from_utf8(token).ok()?)?);
        let mut verified = verified();
        if verified.len() >= REMEMBERED_MAX {
            verified.clear();
        }
        verified.insert(tag, Arc::clone(&claims));
        Some(claims)
    }
}

fn seconds(at: SystemTime) -> f64 {
    at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};

    const RSA: &[u8] = include_bytes!("../../../tests/keys/rsa.pem");
    const RSA_PKCS1: &[u8] = include_bytes!("../../../tests/keys/rsa-pkcs1.pem");
    const RSA_PUBLIC: &[u8] = include_bytes!("../../../tests/keys/rsa-public.pem");
    const P256: &[u8] = include_bytes!("../../../tests/keys/p256.pem");
    const P256_PUBLIC: &[u8] = include_bytes!("../../../tests/keys/p256-public.pem");
    const P384: &[u8] = include_bytes!("../../../tests/keys/p384.pem");
    const P521: &[u8] = include_bytes!("../../../tests/keys/p521.pem");
    const ED25519: &[u8] = include_bytes!("../../../tests/keys/ed25519.pem");
    const ED25519_PUBLIC: &[u8] = include_bytes!("../../../tests/keys/ed25519-public.pem");
    const TTL: Duration = Duration::from_secs(60);

    fn tokens(method: &str, private: &[u8], public: &[u8]) -> Result<JsonTokens, String> {
        JsonTokens::new(method.parse().expect("a method"), TTL, private, public)
    }

    impl JsonTokens {
        fn issue_for_alice(&self) -> Result<String, ApiError> {
            self.issue("alice", AuthRevision(7), MemberId(1), WallMs(0))
        }

        fn read_at_once(&self, token: &[u8]) -> Option<(String, AuthRevision)> {
            self.read(token, |_| WallMs(0))
        }
    }

    fn alice() -> Option<(String, AuthRevision)> {
        Some(("alice".into(), AuthRevision(7)))
    }

    #[test]
    fn public_keys_verify_what_their_private_key_signed() {
        for (method, private, public) in [
            ("RS256", RSA, RSA_PUBLIC),
            ("RS384", RSA_PKCS1, RSA_PUBLIC),
            ("RS512", RSA, &[]),
            ("PS256", RSA, RSA_PUBLIC),
            ("PS384", RSA, &[]),
            ("PS512", RSA, &[]),
            ("ES256", P256, P256_PUBLIC),
            ("ES256", include_bytes!("../../../tests/keys/p256-keytool.pem"), P256_PUBLIC),
            ("ES384", P384, &[]),
            ("ES512", P521, include_bytes!("../../../tests/keys/p521-public.pem")),
            ("EdDSA", ED25519, ED25519_PUBLIC),
            ("HS256", b"secret\n", &[]),
            ("HS384", b"secret", b"of no meaning"),
            ("HS512", b"secret", &[]),
        ] {
            let maker = tokens(method, private, public).unwrap_or_else(|error| panic!("{method}: {error}"));
            let token = maker.issue_for_alice().expect("signed");
            let checker = if public.starts_with(b"-----") {
                tokens(method, &[], public).expect("a public key")
            } else {
                maker
            };
            for _ in 0..2 {
                assert_eq!(checker.read_at_once(token.as_bytes()), alice(), "{method}");
            }
            let last = token.len() - 2;
            let forged = [&token[..last], if token.ends_with("AA") { "BA" } else { "AA" }].concat();
            assert_eq!(checker.read_at_once(forged.as_bytes()), None, "{method}");
        }
    }

    #[test]
    fn a_token_is_invalid_on_a_clock_that_is_far_behind() {
        let tokens = tokens("HS256", b"secret", &[]).expect("a secret");
        let token = tokens.issue_for_alice().expect("signed");
        let claims = tokens.claims(token.as_bytes()).expect("verified");
        let now = seconds(SystemTime::now());
        assert!(claims.are_valid_at(now - 30.0));
        assert!(!claims.are_valid_at(now - 3_600.0));
    }

    #[test]
    fn public_keys_cannot_issue_tokens() {
        assert_eq!(
            tokens("RS256", &[], RSA_PUBLIC).expect("a key").issue_for_alice(),
            Err(ApiError::VerifyOnly)
        );
    }

    /// This allows keys to be replaced in three steps: add the new public key, replace the private key,
    /// remove the old public key.
    #[test]
    fn tokens_of_any_configured_public_key_are_valid() {
        let other = [P256_PUBLIC, include_bytes!("../../../tests/keys/p256-next-public.pem")].concat();
        let next = include_bytes!("../../../tests/keys/p256-next.pem");
        let [old, new] = [P256, next].map(|private| {
            tokens("ES256", private, &other).expect("pub-key contains the public key of priv-key")
        });
        for (maker, checker) in [(&old, &new), (&new, &old)] {
            assert_eq!(checker.read_at_once(maker.issue_for_alice().expect("signed").as_bytes()), alice());
        }
        let alone = tokens("ES256", next, &[]).expect("a key");
        assert_eq!(alone.read_at_once(old.issue_for_alice().expect("signed").as_bytes()), None);
    }

    #[test]
    fn unsuitable_keys_are_rejected() {
        let many = P256_PUBLIC.repeat(9);
        for (method, private, public, why) in [
            ("RS256", &[][..], &[][..], "missing key data: RS256 needs priv-key, pub-key or both"),
            ("HS256", &[], RSA_PUBLIC, "missing key data: HS256 needs a secret in priv-key"),
            (
                "ES256",
                P256,
                include_bytes!("../../../tests/keys/p256-next-public.pem"),
                "public and private keys don't match",
            ),
            ("ES256", P384, &[], "priv-key must contain a private key for ES256 in PEM"),
            ("RS256", P256, &[], "priv-key must contain a private key for RS256 in PEM"),
            (
                "RS256",
                RSA_PUBLIC,
                &[],
                "priv-key must contain a private key for RS256 in PEM format: the file has no private key",
            ),
            ("RS256", &[], P256_PUBLIC, "pub-key must contain 1 to"),
            ("ES512", P384, &[], "priv-key must contain a private key for ES512 in PEM"),
            ("ES384", &[], P256_PUBLIC, "pub-key must contain 1 to"),
            ("ES256", &[], &many, "pub-key must contain 1 to 8 public keys"),
            ("EdDSA", &[], b"text", "pub-key must contain 1 to"),
        ] {
            let error = tokens(method, private, public).expect_err(why);
            assert!(error.starts_with(why), "{error}");
        }
    }

    /// Other programs with the key make such tokens, too.
    #[test]
    fn claims_are_validated_as_in_etcd() {
        let tokens = tokens("HS256", b"secret", &[]).expect("a secret");
        let now = seconds(SystemTime::now()).floor() as u64;
        let sign = |header: &str, claims: serde_json::Value| {
            let message =
                [header, &claims.to_string()].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part)).join(".");
            let tag = aws_lc_rs::hmac::sign(
                &aws_lc_rs::hmac::Key::new(aws_lc_rs::hmac::HMAC_SHA256, b"secret"),
                message.as_bytes(),
            );
            format!("{message}.{}", BASE64_URL_SAFE_NO_PAD.encode(tag))
        };
        let read = |claims| tokens.read_at_once(sign(r#"{"alg":"HS256"}"#, claims).as_bytes());
        for good in [
            json!({ "username": "alice", "revision": 7 }),
            json!({
                "username": "alice", "revision": 7.5, "exp": now + 60, "nbf": now - 1, "iat": now + 60,
                "aud": "others", "iss": 1
            }),
        ] {
            assert_eq!(read(good.clone()), alice(), "{good}");
        }
        for bad in [
            json!({ "username": "alice" }),
            json!({ "revision": 7 }),
            json!({ "username": "alice", "revision": "7" }),
            json!({ "username": "alice", "revision": 7, "exp": now }),
            json!({ "username": "alice", "revision": 7, "exp": null }),
            json!({ "username": "alice", "revision": 7, "nbf": now + 60 }),
        ] {
            assert_eq!(read(bad.clone()), None, "{bad}");
        }
        for header in [r#"{"alg":"HS512"}"#, r#"{"alg":"none"}"#] {
            assert_eq!(
                tokens.read_at_once(sign(header, json!({ "username": "alice", "revision": 7 })).as_bytes()),
                None,
                "{header}"
            );
        }
        assert_eq!(tokens.read_at_once(b"token"), None);
    }
}
