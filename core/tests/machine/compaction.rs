//! Tests compaction, and hashes of compacted states.

use crate::machine::member::{Member, delete, limits, member_with_keys, put, settings};
use crate::rows::count;
use quorate_core::command::{Command, Compact, RequestError};
use quorate_core::machine::{Machine, MachineEffect, MachineInput};
use quorate_core::storage::Table;
use quorate_core::types::Revision;

fn compact(member: &mut Member) -> Revision {
    let revision = member.machine.view().revision();
    member.apply(&Command::Compact(Compact { revision, physical: true })).unwrap();
    revision
}

fn work(member: &mut Member) {
    while member.machine.has_background_work() {
        member.step(MachineInput::BackgroundWork);
    }
}

#[test]
fn rows_are_deleted_only_after_their_compaction_is_synced() {
    let mut member = Member::new(2);
    for value in 0..6 {
        member.apply(&Command::Put(put("a", &value.to_string()))).unwrap();
    }
    member.persist();
    let before = member.persisted;
    let size = member.machine.view().size_bytes();
    let revision = compact(&mut member);
    assert!(member.persist().iter().any(|effect| matches!(effect, MachineEffect::SyncState)));
    member.step(MachineInput::Synced(before));
    work(&mut member);
    assert!(member.machine.compaction_finished() < revision);
    assert_eq!((count(&member.store, Table::Revisions), member.machine.view().size_bytes()), (6, size));
    member.sync();
    assert!(member.machine.compaction_finished() < revision);
    work(&mut member);
    assert_eq!(member.machine.compaction_finished(), revision);
    assert_eq!((count(&member.store, Table::Revisions), member.machine.view().size_bytes()), (1, size / 6));
}

#[test]
fn a_compaction_costs_as_much_as_it_frees() {
    let mut member = member_with_keys(4_000);
    compact(&mut member);
    member.compact_all();
    for name in ["k0000100", "k0003800"] {
        member.apply(&Command::Put(put(name, "new"))).unwrap();
    }
    let revision = compact(&mut member);
    member.persist();
    member.sync();
    let effects = member.step(MachineInput::BackgroundWork);
    assert!(!effects.iter().any(|effect| matches!(effect, MachineEffect::Persist { .. })), "no row is moved");
    assert_eq!(member.machine.compaction_finished(), revision, "one slice of ten leaves is enough");
    assert_eq!(member.machine.compaction_counts().deleted_versions, 2);
}

#[test]
fn a_start_repeats_the_last_compaction() {
    let mut member = Member::new(10);
    for name in ["a", "b", "a"] {
        member.apply(&Command::Put(put(name, "1"))).unwrap();
    }
    let revision = compact(&mut member);
    member.persist();
    let opened = Machine::open(settings(limits(10)), member.store.clone()).unwrap();
    member.compact_all();
    assert_eq!(opened.compaction_finished(), revision);
    assert_eq!(opened.view().size_bytes(), member.machine.view().size_bytes());
}

#[test]
fn hash_kv_does_not_depend_on_compaction_progress() {
    let mut lazy = Member::new(10);
    let mut busy = Member::new(1);
    let mut other = Member::new(1);
    let mut compacted_hash = None;
    for n in 0..60 {
        let name = format!("k{}", n % 7);
        let command = match n {
            40 => Command::Compact(Compact { revision: Revision(30), physical: false }),
            n if n % 5 == 4 => Command::DeleteRange(delete(&name)),
            n => Command::Put(put(&name, &n.to_string())),
        };
        lazy.apply(&command).unwrap();
        busy.apply(&command).unwrap();
        let altered = if n == 50 { Command::Put(put(&name, "altered")) } else { command };
        other.apply(&altered).unwrap();
        busy.persist();
        busy.sync();
        busy.step(MachineInput::BackgroundWork);
        assert_eq!(lazy.machine.view().digest(), busy.machine.view().digest());
        for revision in [0, 31, 35] {
            let hash = lazy.machine.view().hash_kv(Revision(revision));
            assert_eq!(hash, busy.machine.view().hash_kv(Revision(revision)), "at {revision} after {n}");
            if n == 45 && revision == 35 {
                compacted_hash = hash.ok();
            }
        }
    }
    assert_eq!(
        lazy.machine.view().hash_kv(Revision(35)).ok(),
        compacted_hash,
        "later changes do not affect the hash"
    );
    assert_ne!(lazy.machine.view().hash_kv(Revision(0)), other.machine.view().hash_kv(Revision(0)));
    assert_ne!(lazy.machine.view().digest(), other.machine.view().digest());
    assert_eq!(lazy.machine.view().hash_kv(Revision(29)), Err(RequestError::Compacted));
}

/// Ten hashes are kept, as in etcd.
#[test]
fn hashes_at_the_last_compactions_never_change() {
    let mut member = Member::new(2);
    let mut before = vec![];
    for compaction in 0..11 {
        for n in 0..5 {
            member.apply(&Command::Put(put(&format!("k{}", n % 3), &format!("{compaction}.{n}")))).unwrap();
        }
        member.apply(&Command::DeleteRange(delete("k1"))).unwrap();
        let revision = Revision(member.machine.view().revision().0 - 2);
        before.push(member.machine.view().hash_kv(revision).unwrap());
        let compact = Command::Compact(Compact { revision, physical: true });
        member.apply(&compact).unwrap();
        member.compact_all();
        assert_eq!(member.machine.compaction_finished(), revision, "compaction {compaction}");
        let view = member.machine.view();
        let from = before.len().saturating_sub(10);
        for hash in &before[from..] {
            assert_eq!(view.hash_kv(hash.hash_revision).as_ref(), Ok(hash));
        }
        assert_eq!(
            before.last().map(|hash| hash.compact_revision),
            before.iter().rev().nth(1).map_or(Some(Revision(-1)), |h| Some(h.hash_revision))
        );
    }
    let view = member.machine.view();
    assert_eq!(
        view.hash_kv(before[0].hash_revision),
        Err(RequestError::Compacted),
        "only ten hashes are kept"
    );
    let newest = before[10].hash_revision;
    let reopened = Machine::open(settings(limits(10)), member.store.clone()).unwrap();
    assert_eq!(
        reopened.view().hash_kv(newest).map(|hash| hash.compact_revision),
        Ok(newest),
        "hashes are kept only in memory"
    );
}
