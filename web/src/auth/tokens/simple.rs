//! Simple tokens (`--auth-token=simple`), which all members of the cluster accept.
//!
//! A token contains the user, the member that issued it and that member's time, signed with a key that the
//! members share in the Raft log. So it stays valid after a restart, and a login writes nothing to the log.
//! Each use extends the token's lifetime, but only on the member that receives the request.

use crate::runtime;
use aws_lc_rs::{hmac, rand::SystemRandom};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use quorate_core::{
    kv::auth::{Auth, AuthRevision, User, UserId},
    types::{MemberId, WallMs},
};
use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

/// Number of tokens whose latest use is remembered. At this number all uses are forgotten, and tokens older
/// than the TTL expire.
pub(crate) const REMEMBERED_MAX: usize = 65_536;
/// A member knows the clock of another one only from a message, which took some time.
const AHEAD_MS_MAX: u64 = 10_000;
/// Size of the signature: HMAC with SHA-256.
const TAG_BYTES: usize = 32;
/// Size of user id, auth revision, member id and milliseconds since 1970.
const BODY_BYTES: usize = 32;

type Tag = [u8; TAG_BYTES];

#[derive(Debug)]
pub(super) struct SimpleTokens {
    /// `--auth-token-ttl`.
    ttl: Duration,
    used: Mutex<HashMap<Tag, Instant>>,
    /// Replaces the key that the members share.
    own_key: Option<hmac::Key>,
}

impl SimpleTokens {
    pub fn new(ttl: Duration) -> Self {
        Self { ttl, used: Mutex::default(), own_key: None }
    }

    /// Tokens with a random key, which only the returned value accepts.
    pub fn with_own_key(ttl: Duration) -> Self {
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new());
        Self { own_key: Some(key.expect("the system has random numbers")), ..Self::new(ttl) }
    }

    /// Issues a token for a user of the given state. `time` is that of `issuer`.
    pub fn issue(&self, auth: &Auth, user: &User, issuer: MemberId, time: WallMs) -> String {
        let body = [user.id.0, auth.revision().0, issuer.0, time.0].map(u64::to_le_bytes).concat();
        BASE64_URL_SAFE_NO_PAD.encode([&body[..], hmac::sign(&self.key(auth), &body).as_ref()].concat())
    }

    /// Returns the user of a token, or `None` if it is invalid or expired. `time_of` returns the current time
    /// of a member's clock: the clocks of the members may differ by more than the TTL.
    pub fn user(
        &self,
        auth: &Auth,
        token: &[u8],
        time_of: impl FnOnce(MemberId) -> WallMs,
    ) -> Option<UserId> {
        // After an import, the key is empty until the cluster has drawn one.
        let has_key = self.own_key.is_some() || !auth.token_key().is_empty();
        let is_usable = |token: &Vec<u8>| token.len() == BODY_BYTES + TAG_BYTES && has_key;
        let token = BASE64_URL_SAFE_NO_PAD.decode(token).ok().filter(is_usable)?;
        let (body, tag) = token.split_at(BODY_BYTES);
        // This comparison takes constant time.
        hmac::verify(&self.key(auth), body, tag).ok()?;
        let [user, revision, issuer, since_ms] =
            [0, 8, 16, 24].map(|at| u64::from_le_bytes(body[at..at + 8].try_into().expect("eight bytes")));
        let known =
            auth.user_of(UserId(user)).filter(|known| AuthRevision(revision) >= known.password_since)?;
        let now_ms = time_of(MemberId(issuer)).0;
        // After a boot with the clock behind, tokens of any age seem to come from the future.
        let is_ahead = since_ms.saturating_sub(now_ms) > AHEAD_MS_MAX;
        let age =
            if is_ahead { Duration::MAX } else { Duration::from_millis(now_ms.saturating_sub(since_ms)) };
        self.is_fresh(tag.try_into().ok()?, age).then_some(known.id)
    }

    /// Whether a token has not expired. If so, this counts as a use.
    fn is_fresh(&self, tag: Tag, age: Duration) -> bool {
        let now = runtime::now();
        let mut used = self.used.lock().unwrap_or_else(PoisonError::into_inner);
        let is_fresh =
            age <= self.ttl || used.get(&tag).is_some_and(|last| now.duration_since(*last) <= self.ttl);
        if is_fresh {
            if used.len() >= REMEMBERED_MAX {
                used.clear();
            }
            used.insert(tag, now);
        }
        is_fresh
    }

    fn key(&self, auth: &Auth) -> hmac::Key {
        self.own_key.clone().unwrap_or_else(|| hmac::Key::new(hmac::HMAC_SHA256, auth.token_key()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expired_token_stays_invalid_after_a_boot_with_the_clock_behind() {
        const ISSUED_MS: u64 = 10_000_000;
        let user =
            User { id: UserId(1), password_hash: None, password_since: AuthRevision(1), roles: [].into() };
        let auth = Auth::imported(true, AuthRevision(1), [], [("ann".into(), user)]);
        for (now_ms, is_valid) in [
            (ISSUED_MS, true),
            (ISSUED_MS - 500, true),
            (ISSUED_MS + 61_000, false),
            (ISSUED_MS - 60_000, false),
        ] {
            let tokens = SimpleTokens::with_own_key(Duration::from_secs(60));
            let token =
                tokens.issue(&auth, auth.user("ann").expect("imported"), MemberId(1), WallMs(ISSUED_MS));
            assert_eq!(
                tokens.user(&auth, token.as_bytes(), |_| WallMs(now_ms)).is_some(),
                is_valid,
                "{now_ms}"
            );
        }
    }
}
