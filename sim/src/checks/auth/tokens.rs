//! A model of the tokens that members have issued. It never decodes a token.

use crate::checks::auth::rules::Rules;
use crate::checks::check::ClusterView;
use crate::clients::logins::TokenSettings;
use crate::engine::clock::Nanos;
use quorate_core::kv::auth::{Caller, UserId};
use std::collections::BTreeMap;

#[derive(Debug)]
struct Token {
    name: String,
    user: UserId,
    revision: u64,
    key: u64,
    issuer: usize,
    /// The time of the login on the wall clock of the issuer.
    issued_ms: u64,
    /// The last accepted use at each member and incarnation.
    used: BTreeMap<(usize, u64), Nanos>,
}

#[derive(Debug, Default)]
pub struct Tokens {
    /// `None`: the model does not know whether the token is valid.
    issued: BTreeMap<String, Option<Token>>,
}

fn wall_ms(cluster: &ClusterView, member: usize) -> u64 {
    cluster.members[member].clock.now(cluster.now).wall.0
}

impl Tokens {
    /// A member has just issued a token, in a state with these rules.
    pub fn add(
        &mut self,
        cluster: &ClusterView,
        issuer: usize,
        rules: Option<&Rules>,
        name: &str,
        text: String,
    ) {
        let token = rules.and_then(|rules| {
            let (user, issued_ms) = (rules.id_of(name)?, wall_ms(cluster, issuer));
            let Rules { revision, token_keys: key, .. } = *rules;
            Some(Token { name: name.into(), user, revision, key, issuer, issued_ms, used: BTreeMap::new() })
        });
        self.issued.entry(text).or_insert(token);
    }

    /// The token was used at an unknown time, so its expiry is unknown, too.
    pub fn forget(&mut self, text: &str) {
        self.issued.entry(text.into()).and_modify(|token| *token = None);
    }

    /// The caller that a token stands for now, at a member with these rules. `None` if that is unknown.
    pub fn present(
        &mut self,
        cluster: &ClusterView,
        member: usize,
        rules: &Rules,
        text: Option<&str>,
    ) -> Option<Caller> {
        let Some(text) = text.filter(|_| rules.is_enabled) else { return Some(Caller::Anonymous) };
        let Some(token) = self.issued.get_mut(text) else { return Some(Caller::InvalidToken) };
        let token = token.as_mut()?;
        let TokenSettings { are_json, lifetime } = TokenSettings::of(cluster.outline.seed);
        let end_ms = token.issued_ms + lifetime.as_millis() as u64;
        let caller = rules.caller(&token.name, token.revision);
        if are_json {
            // Both ends are whole seconds, and each member compares them with its own clock. The clock of the issuer
            // counts, too.
            let begin_ms = token.issued_ms.saturating_sub(lifetime.as_millis() as u64);
            let is_fresh = (begin_ms / 1_000..end_ms / 1_000).contains(&(wall_ms(cluster, member) / 1_000))
                && wall_ms(cluster, token.issuer) <= end_ms;
            return Some(if is_fresh { caller } else { Caller::InvalidToken });
        }
        // The clock of the issuer may have gone back by ten seconds.
        let begin_ms = token.issued_ms.saturating_sub(10_000);
        // A simple token does not get old when other users or roles change. Each use extends its life.
        let process = (member, cluster.members[member].incarnation);
        let is_in_use =
            token.used.get(&process).is_some_and(|at| cluster.now - at <= lifetime.as_nanos() as Nanos);
        let is_valid = token.key == rules.token_keys
            && [Caller::User(token.user), Caller::OldToken(token.user)].contains(&caller)
            && (is_in_use || (begin_ms..=end_ms).contains(&wall_ms(cluster, token.issuer)));
        if !is_valid {
            return Some(Caller::InvalidToken);
        }
        token.used.insert(process, cluster.now);
        Some(Caller::User(token.user))
    }
}
