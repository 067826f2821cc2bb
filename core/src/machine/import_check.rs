//! Compares the members of a cluster that starts from files: from etcd's data or a snapshot.
//!
//! ```text
//!  entries of etcd    Begin                        Report, Report, ..
//!  ──────────────────>│ each member hashes its     │ a quorum has reported one hash: members with
//!                     │ content; tokens get a key  │ this hash serve clients, and the others stop
//! ```
//!
//! The members may have imported their states at different entries of etcd's log. So the digest of the log
//! means nothing before `Begin`, and starts again from the hash of the content. A member with other content
//! is not repaired, because only the operator knows which content is the wanted one.

use super::apply::{Applier, Fatal};
use super::tables;
use crate::command::{Command, ImportStep};
use crate::consensus::reached;
use crate::kv::auth;
use crate::kv::mvcc::{hash::RunningHash, hash_kv::part_of};
use crate::kv::quota::ledger::Ledger;
use crate::storage::StateReader;
use crate::types::MemberId;
use alloc::{collections::BTreeMap, format, sync::Arc, vec::Vec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The progress of the comparison. Unlike other rows of the state, it can differ between members.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ImportCheck {
    /// The hash of this member's content. `None` before [`ImportStep::Begin`].
    own: Option<u128>,
    reported: BTreeMap<MemberId, u128>,
}

impl ImportCheck {
    /// The command that a member proposes next. `token_key` must be random. A report may be repeated: that
    /// completes the comparison if the voters have changed.
    #[must_use]
    pub fn next_command(&self, member: MemberId, token_key: Bytes) -> Command {
        let report = self.own.map(|hash| ImportStep::Report { member, hash });
        Command::Import(report.unwrap_or(ImportStep::Begin { token_key }))
    }

    /// Whether this member's report is in the log.
    #[must_use]
    pub fn has_reported(&self, member: MemberId) -> bool {
        self.reported.contains_key(&member)
    }

    /// The members that have reported other content than this member has.
    pub fn differing(&self) -> impl Iterator<Item = MemberId> {
        self.reported.iter().filter(|(_, hash)| Some(**hash) != self.own).map(|(member, _)| *member)
    }
}

impl<R: StateReader> Applier<R> {
    pub(super) fn apply_import_step(&mut self, step: &ImportStep) -> Result<(), Fatal> {
        let Some(mut check) = self.import_check.clone() else { return Ok(()) };
        match step {
            ImportStep::V2Nodes(nodes) => self.v2.import(nodes, &mut self.batch),
            ImportStep::Begin { token_key } if check.own.is_none() => check.own = Some(self.begin(token_key)),
            ImportStep::Begin { .. } => {}
            ImportStep::Report { member, hash } => {
                check.reported.insert(*member, *hash);
                let agrees = |member| check.reported.get(&member) == Some(hash);
                if self.configuration.as_deref().is_some_and(|members| reached(members, agrees)) {
                    if check.own != Some(*hash) {
                        return Err(Fatal(format!(
                            "member {} has started from other data than a majority of the members. Its data \
                             is unchanged. If the data of the majority is right, replace this member: run \
                             `quorate member remove` and `quorate member add` (not with --auto-join), and start it with an empty \
                             data directory. Otherwise, stop all members, and restore each from the same \
                             snapshot",
                            self.member()
                        )));
                    }
                    self.set_import_check(None);
                    self.change_ledger(Ledger::begin_periods);
                    return Ok(());
                }
            }
        }
        if self.import_check.as_ref() != Some(&check) {
            self.set_import_check(Some(check));
        }
        Ok(())
    }

    /// Prepares for an entry of etcd's log. `v2_index` is the index of etcd's v2 store after the entry, or 0.
    pub(super) fn note_entry_of_etcd(&mut self, v2_index: u64) {
        // A new member that receives the whole log has imported no state.
        if self.import_check.is_none() {
            self.set_import_check(Some(ImportCheck::default()));
        }
        self.v2.import_index(v2_index, &mut self.batch);
    }

    fn set_import_check(&mut self, check: Option<ImportCheck>) {
        tables::IMPORT_CHECK.write_or_delete(check.as_ref(), &mut self.batch);
        self.import_check = check;
    }

    /// Returns the hash of the content.
    fn begin(&mut self, token_key: &Bytes) -> u128 {
        let before = Arc::clone(&self.auth);
        Arc::make_mut(&mut self.auth).set_token_key(token_key);
        auth::write_changed(&before, &self.auth, &auth::Subjects::default(), &mut self.batch);
        self.founders = self.configuration.as_ref().map_or(0, |members| members.peer_urls.len() as u64);
        tables::FOUNDERS.write(&self.founders, &mut self.batch);
        Arc::make_mut(&mut self.lineage).is_from_files = true;
        tables::LINEAGE.write(&self.lineage, &mut self.batch);
        self.digest = self.hash_content();
        self.digest.value()
    }

    /// Visits the whole index, but no value. Older versions of keys are left to the regular comparison of
    /// keys.
    fn hash_content(&self) -> RunningHash {
        let mut hash = RunningHash::default();
        let mut key = Vec::new();
        hash.encoded(&(self.store.revision, self.store.compact_revision.0.max(0)));
        hash.encoded(&(self.configuration.as_deref(), &self.alarms));
        for record in self.store.index.records() {
            if let Some(version) = record.live() {
                hash.bytes(&part_of(record.key_in(&mut key), &version).to_le_bytes());
            }
        }
        self.store.leases.iter().for_each(|(lease, _)| hash.encoded(&lease));
        self.auth.hash_into(&mut hash);
        self.v2.space().hash_into(&mut hash);
        self.ledger.quotas.iter().for_each(|quota| hash.encoded(quota));
        hash
    }
}
