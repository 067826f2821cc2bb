//! Every member rejects exactly the entries that would exceed the quota of a prefix, and shows the true use.
//!
//! The model applies a command to a copy of all keys, and then counts. It has no index, bounds or sums.

mod keys;

use crate::checks::check::{Check, ClusterView};
use crate::engine::checker::Checker;
use crate::engine::text::Text;
use crate::member::event::Event;
use crate::recording::words;
use bytes::Bytes;
use keys::Keys;
use quorate_core::command::{ApplyError, Command, decode_with_header};
use quorate_core::kv::quota::{Quota, QuotaChange};
use quorate_core::types::{LogIndex, Term, WallMs};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct PrefixQuotaCheck {
    keys: Keys,
    quotas: BTreeMap<Bytes, Account>,
    /// The outcome of each command that a member has applied.
    outcomes: BTreeMap<LogIndex, Outcome>,
}

#[derive(Debug)]
struct Account {
    quota: Quota,
    written: u64,
    ends: Option<WallMs>,
}

#[derive(Debug)]
struct Outcome {
    /// The prefixes whose quota the command would exceed.
    exceeded: Vec<Bytes>,
    /// Afterwards, each quota with its keys, its bytes and its written bytes.
    usage: Vec<(Quota, [u64; 3])>,
}

impl Check for PrefixQuotaCheck {
    fn on_member(&mut self, cluster: &ClusterView, member: usize, event: &Event) {
        let wrong = match *event {
            _ if !cluster.outline.mix.quotas => None,
            Event::Applied { index, refused } => self.on_applied(cluster, index, refused),
            Event::Published { .. } | Event::Started { .. } => self.wrong_usage(cluster, member),
            _ => None,
        };
        if let Some(wrong) = wrong {
            cluster.verdict.blame(Checker::PrefixQuota, member, wrong);
        }
    }

    fn unfinished(&self, _: &ClusterView) -> Option<Text> {
        let (prefix, _) = self.quotas.iter().find(|(_, account)| account.written > 0)?;
        Some(Text::from(format!("the period of the quota of {} does not end", words::quoted(prefix))))
    }
}

impl PrefixQuotaCheck {
    /// The first member that applies an entry has applied or received all earlier ones, so the model sees the log in order.
    fn on_applied(
        &mut self,
        cluster: &ClusterView,
        index: LogIndex,
        refused: Option<&ApplyError>,
    ) -> Option<String> {
        if !self.outcomes.contains_key(&index) {
            let (term, _, bytes) = cluster.logs.committed_command(index)?;
            let (command, header) = decode_with_header(bytes).ok()?;
            // Other checks judge the other errors.
            let is_valid = matches!(refused, None | Some(ApplyError::QuotaExceeded(_)));
            let exceeded =
                if is_valid { self.apply(&command, (term, index), header.time) } else { Vec::new() };
            let usage = self.quotas.values().map(|Account { quota, written, .. }| {
                let [keys, bytes] = self.keys.size(&quota.prefix);
                (quota.clone(), [keys, bytes, *written])
            });
            self.outcomes.insert(index, Outcome { exceeded, usage: usage.collect() });
        }
        let exceeded = &self.outcomes[&index].exceeded;
        match refused {
            None => {
                let prefix = words::quoted(exceeded.first()?);
                Some(format!("applies entry {index}, which exceeds the quota of {prefix}"))
            }
            Some(ApplyError::QuotaExceeded(named)) if !exceeded.contains(&named.prefix) => {
                Some(format!("rejects entry {index}, although it fits: {named}"))
            }
            Some(_) => None,
        }
    }

    fn wrong_usage(&self, cluster: &ClusterView, member: usize) -> Option<String> {
        let view = &cluster.members[member].process.as_ref()?.view;
        let index = view.applied().index;
        let expected = &self.outcomes.get(&index).filter(|_| view.check_not_diverged().is_ok())?.usage;
        let usage =
            view.quota_usage().map(|of| (of.quota.clone(), [of.size.keys, of.size.bytes, of.written]));
        let usage = Vec::from_iter(usage);
        let in_words = |usage: &[(Quota, [u64; 3])]| {
            let each = usage.iter().map(|(quota, [keys, bytes, written])| {
                let prefix = words::quoted(&quota.prefix);
                format!("{prefix} with {keys} keys, {bytes} bytes and {written} written bytes")
            });
            Vec::from_iter(each).join("; ")
        };
        (usage != *expected).then(|| {
            let (found, expected) = (in_words(&usage), in_words(expected));
            format!("has other quotas than the model after entry {index}: [{found}] instead of [{expected}]")
        })
    }

    /// Returns the prefixes that reject the command.
    fn apply(&mut self, command: &Command, at: (Term, LogIndex), time: Option<WallMs>) -> Vec<Bytes> {
        match command {
            Command::Quota(QuotaChange::Set(quota)) => self.set(quota),
            Command::Quota(QuotaChange::Tick) => self.tick(time.expect("the leader gives a tick its time")),
            _ => return self.write(command, at),
        }
        Vec::new()
    }

    fn write(&mut self, command: &Command, at: (Term, LogIndex)) -> Vec<Bytes> {
        let mut after = self.keys.clone();
        let puts = after.apply(command, at);
        let written = |prefix: &Bytes| -> u64 {
            puts.iter().filter(|(key, _)| key.starts_with(prefix)).map(|(_, bytes)| bytes).sum()
        };
        let exceeds = |(prefix, account): &(&Bytes, &Account)| {
            let Quota { keys, bytes, written: rate, .. } = account.quota;
            let sizes = self.keys.size(prefix).into_iter().zip(after.size(prefix)).zip([keys, bytes]);
            let mut grown = sizes.filter(|((before, after), _)| after > before);
            written(prefix) > 0
                && (grown.any(|((_, after), limit)| limit.is_some_and(|limit| after > limit))
                    || rate.is_some_and(|rate| account.written + written(prefix) > rate.bytes))
        };
        let exceeded = Vec::from_iter(self.quotas.iter().filter(exceeds).map(|(prefix, _)| prefix.clone()));
        if exceeded.is_empty() {
            self.keys = after;
            for (prefix, account) in self.quotas.iter_mut().filter(|(_, of)| of.quota.written.is_some()) {
                account.written += written(prefix);
            }
        }
        exceeded
    }

    fn set(&mut self, quota: &Quota) {
        let old = self.quotas.remove(&quota.prefix).filter(|old| old.quota.written == quota.written);
        let (written, ends) = old.map_or((0, None), |old| (old.written, old.ends));
        if (quota.keys, quota.bytes, quota.written) != (None, None, None) {
            self.quotas.insert(quota.prefix.clone(), Account { quota: quota.clone(), written, ends });
        }
    }

    fn tick(&mut self, time: WallMs) {
        for Account { quota, written, ends } in self.quotas.values_mut().filter(|of| of.written > 0) {
            let period_ms = quota.written.map_or(0, |rate| u64::from(rate.period_s) * 1_000);
            if *ends.get_or_insert(WallMs(time.0 + period_ms)) <= time {
                (*written, *ends) = (0, None);
            }
        }
    }
}
