//! A line of sessions in order of arrival, for locks, elections and idle consumers. Each watches only the key before
//! its own, so that a departure wakes one client.

use crate::{Condition, KeyValue, Keys, Op, Outcome, Revision, Session, Txn};
use bytes::Bytes;

/// Number of keys that are read at once. Only keys that are not part of the line make a second read necessary.
const PAGE: i64 = 4;

#[derive(Debug)]
pub(super) struct Place {
    line: Keys,
    pub key: String,
    /// The revision at which the key was created; 0 before that.
    pub ticket: Revision,
    /// No key of the line that was created after this revision is before this place. 0: unknown.
    bound: Revision,
    /// The number of keys in the line at the last look.
    pub length: u64,
}

#[derive(Debug)]
pub(super) enum Standing {
    First,
    Behind(Bytes),
    /// Another look will tell.
    Unclear,
}

impl Place {
    pub fn new(line: Keys, key: String) -> Self {
        Self { line, key, ticket: 0, bound: 0, length: 0 }
    }

    /// The operations that join the line if that is still needed, and look ahead. They can be repeated.
    pub fn look(&self, session: &Session, value: &[u8]) -> Vec<Op> {
        let join = Txn::when([Condition::missing(&self.key)]).then([Op::put_in(session, &self.key, value)]);
        let reads =
            [Op::names(Keys::one(&self.key), 0), Op::newest_names(self.line.clone(), PAGE, self.bound)];
        (self.ticket == 0).then(|| Op::txn(join)).into_iter().chain(reads).collect()
    }

    /// Takes the reads of [`Self::look`]. Keys for which `is_place` fails are skipped.
    pub fn standing(&mut self, outcome: &mut Outcome, is_place: impl Fn(&KeyValue) -> bool) -> Standing {
        let [own, ahead] = outcome.take();
        self.length = ahead.count.unsigned_abs();
        let Some(own) = own.kvs.first().filter(|own| [0, own.created].contains(&self.ticket)) else {
            (self.ticket, self.bound) = (0, 0);
            return Standing::Unclear;
        };
        self.ticket = own.created;
        match ahead.kvs.iter().find(|kv| kv.created < own.created && is_place(kv)) {
            Some(before) => {
                self.bound = before.created;
                Standing::Behind(before.key.clone())
            }
            None if !ahead.has_more => Standing::First,
            None => {
                // The first key of a store has the revision 2, so the bound is never 0.
                self.bound = ahead.kvs.last().map_or(own.created, |kv| kv.created.min(own.created)) - 1;
                Standing::Unclear
            }
        }
    }

    pub fn leave(&self) -> Op {
        Op::delete(Keys::one(&self.key))
    }
}
