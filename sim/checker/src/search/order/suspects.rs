//! The writes that may have happened although no response proves it.

use crate::history::{
    Compare, DeleteRange, Key, Keys, Outcome, Put, Relation, Request, Target, Txn, Value, lock_key,
};
use crate::operation::{History, Operation, Place};
use crate::search::evidence::Change;
use std::collections::HashMap;

#[derive(Debug)]
pub(super) struct Suspect {
    pub(super) called: Place,
    pub(super) request: Request,
}

#[derive(Debug, Default)]
pub(super) struct Suspects {
    /// In the order of their calls.
    pub(super) all: Vec<Suspect>,
    /// By key and value. A put that keeps the old value has none.
    puts: HashMap<(Key, Option<Value>), Vec<usize>>,
    deletes: Vec<(Keys, usize)>,
}

impl Suspects {
    pub(super) fn gather(history: &History<'_>) -> Self {
        let mut suspects = Self::default();
        for operation in &history.operations {
            for request in unconfirmed_writes(operation) {
                suspects.add(Suspect { called: operation.called, request });
            }
        }
        suspects
    }

    fn add(&mut self, suspect: Suspect) {
        for part in suspect.request.parts() {
            match part {
                Request::Put(put) => {
                    let value = (!put.ignore_value).then(|| put.value.clone());
                    self.puts.entry((put.key.clone(), value)).or_default().push(self.all.len());
                }
                Request::DeleteRange(delete) => self.deletes.push((delete.keys.clone(), self.all.len())),
                _ => {}
            }
        }
        self.all.push(suspect);
    }

    /// The suspects that were called before `seen` and may make these changes, in the order of their calls.
    pub(super) fn of(&self, changes: &[Change<'_>], seen: Place) -> Vec<usize> {
        let mut found: Vec<usize> = match changes.iter().min_by_key(|change| change.deleted) {
            None => (0..self.all.len()).collect(),
            Some(Change { kv, deleted: true, .. }) => self
                .deletes
                .iter()
                .filter(|(keys, _)| keys.contains(&kv.key))
                .map(|(_, suspect)| *suspect)
                .collect(),
            Some(Change { kv, .. }) => {
                let puts =
                    [Some(kv.value.clone()), None].map(|value| self.puts.get(&(kv.key.clone(), value)));
                puts.into_iter().flatten().flatten().copied().collect()
            }
        };
        found.retain(|suspect| self.all[*suspect].called < seen);
        found.sort_unstable();
        found.dedup();
        found
    }
}

fn unconfirmed_writes(operation: &Operation<'_>) -> Vec<Request> {
    match (operation.request, operation.outcome) {
        (Request::Lock { name, lease }, _) => {
            let key = lock_key(name, *lease);
            let keys = Keys::one(key.clone());
            let is_absent =
                Compare { keys: keys.clone(), relation: Relation::Equal, target: Target::Create(0) };
            let put = Request::Put(Put { key, lease: *lease, ..Put::default() });
            let enter =
                Request::Txn(Txn { compare: vec![is_absent], success: vec![put], failure: Vec::new() });
            let leave = Request::DeleteRange(DeleteRange { keys, prev_kv: false });
            if operation.response().is_some() { vec![enter] } else { vec![enter, leave] }
        }
        (request @ (Request::Put(_) | Request::DeleteRange(_) | Request::Txn(_)), Outcome::Unknown)
            if request.is_logged() =>
        {
            vec![request.clone()]
        }
        _ => Vec::new(),
    }
}
