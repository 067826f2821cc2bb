//! Finds transactions in etcd's log with an unknown outcome. Early patch releases of etcd do not check the
//! permissions for nested transactions, nor for `prev_kv` and the lease of a put in a transaction. Later ones do,
//! and the files do not tell the patch release.

use crate::import::DatabaseFile;
use bytes::Bytes;
use quorate_core::{
    command::{Command, Op, Put, Txn},
    kv::{
        auth::{Auth, Caller},
        mvcc::EncodedKeyValue,
    },
    types::{KeyRange, LeaseId, LogIndex},
};
use quorate_etcd::{Database, FileDamage};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub struct Doubts {
    last: Option<LogIndex>,
    /// The users other than root that use each lease in a transaction, with their last entry.
    users: BTreeMap<LeaseId, Vec<(Caller, LogIndex)>>,
    /// The keys that the entries attach to leases.
    attached: Vec<(LeaseId, Bytes)>,
}

impl Doubts {
    /// Looks at the next entry. `auth` has the permissions at this entry.
    pub fn note(&mut self, index: LogIndex, auth: &Auth, caller: Caller, command: &Command) {
        match command {
            Command::Put(put) => self.note_put(put),
            Command::Txn(txn) => self.note_txn(index, auth, caller, txn, false),
            // `last` checks leases with the final permissions.
            Command::Auth(_) => {
                self.last = self.last.max(self.users.values().flatten().map(|(_, index)| *index).max())
            }
            _ => {}
        }
    }

    fn note_put(&mut self, put: &Put) {
        self.attached.extend((put.lease != LeaseId(0)).then(|| (put.lease, put.key.clone())));
    }

    fn note_txn(&mut self, index: LogIndex, auth: &Auth, caller: Caller, txn: &Txn, is_nested: bool) {
        let may_read = |range: &KeyRange| auth.check_read(caller, range).is_ok();
        let may_write = |range: &KeyRange| auth.check_write(caller, range).is_ok();
        let mut is_permitted = txn.compare.iter().all(|compare| may_read(&compare.range));
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                Op::Range(range) => is_permitted &= may_read(&range.range),
                Op::DeleteRange(delete) => {
                    is_permitted &= may_write(&delete.range) && (!delete.prev_kv || may_read(&delete.range))
                }
                Op::Txn(nested) => self.note_txn(index, auth, caller, nested, true),
                Op::Put(put) if !may_write(&one(&put.key)) => is_permitted = false,
                Op::Put(put) => {
                    self.note_put(put);
                    if put.prev_kv && !may_read(&one(&put.key)) {
                        self.last = Some(index);
                    }
                    if put.lease != LeaseId(0) && auth.check_root(caller).is_err() {
                        let users = self.users.entry(put.lease).or_default();
                        users.retain(|(user, _)| *user != caller);
                        users.push((caller, index));
                    }
                }
            }
        }
        if is_nested && !is_permitted {
            self.last = Some(index);
        }
    }

    /// The last entry with an unknown outcome. Every key that a lease has ever had counts.
    pub fn last(
        self,
        auth: &Auth,
        database: &Database<DatabaseFile>,
    ) -> Result<Option<LogIndex>, FileDamage> {
        let Self { mut last, users, attached } = self;
        let mut check = |lease, key: &Bytes| {
            let denied = users
                .get(&lease)
                .into_iter()
                .flatten()
                .filter(|(user, _)| auth.check_write(*user, &one(key)).is_err());
            last = last.max(denied.map(|(_, index)| *index).max());
        };
        if !users.is_empty() {
            attached.iter().for_each(|(lease, key)| check(*lease, key));
            database.changes(&mut |_, row| {
                if let Some(kv) = EncodedKeyValue(Bytes::copy_from_slice(row)).decode() {
                    check(kv.lease, &kv.key);
                }
                Ok(())
            })?;
        }
        Ok(last)
    }
}

fn one(key: &Bytes) -> KeyRange {
    KeyRange { key: key.clone(), end: Bytes::new() }
}
