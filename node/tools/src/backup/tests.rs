use super::{
    history::History,
    name::{Folder, Name, Segment, Snapshot},
    recorder::Recorder,
    source::Reader,
    store::{Body, Store, Tip, Writer},
    upkeep,
};
use quorate_core::{
    cluster::lineage::Fork,
    types::{ClusterId, LineageId, Revision, WallMs},
};
use quorate_etcd::{Base, Confirmation};
use std::{fs, ops::RangeInclusive, sync::Arc, time::Duration};
use tempfile::TempDir;

fn open() -> (TempDir, Arc<Store>) {
    let root = tempfile::tempdir().unwrap();
    let store = Store::open(root.path(), None, root.path()).unwrap();
    (root, store)
}

fn list(store: &Store) -> History {
    store.history(Writer::default().folder).unwrap()
}

fn time_of(revision: i64) -> WallMs {
    WallMs(revision.unsigned_abs() * 10_000)
}

fn snapshot(revision: i64) -> Snapshot {
    Snapshot {
        base: Base { revision: Revision(revision), time: time_of(revision), ..Base::default() },
        ..Snapshot::default()
    }
}

/// Writes one object for each revision.
fn run(store: &Store, revisions: RangeInclusive<i64>, value: &'static str) {
    let mut recorder = Recorder::new(Revision(revisions.start() - 1), WallMs(0), Tip::default());
    for revision in revisions {
        recorder.record(Revision(revision), vec![("k".into(), value.into())], time_of(revision)).unwrap();
        recorder.close();
        let batch = recorder.oldest().unwrap();
        store.write(&Writer::default(), Name::Segment(batch.segment), &batch.body).unwrap();
        recorder.stored();
    }
    assert!(recorder.record(Revision(999), Vec::new(), WallMs(0)).is_err());
}

fn replayed(store: &Arc<Store>, history: History) -> i64 {
    Reader { store: Arc::clone(store), history }
        .replay(&snapshot(1).base, Revision(99), |_| Ok(()))
        .unwrap()
        .revision
        .0
}

#[test]
fn merging_keeps_few_objects_and_disturbs_no_reader() {
    let (_root, store) = open();
    run(&store, 2..=17, "v");
    let before = list(&store);
    for (now, objects) in [(60_000, 16), (300_000, 3), (4_000_000, 1)] {
        assert!(upkeep::merge(&store, &Writer::default(), &list(&store), WallMs(now)).unwrap());
        assert_eq!(list(&store).objects.len(), objects);
        assert_eq!([replayed(&store, before.clone()), replayed(&store, list(&store))], [17, 17]);
    }
}

#[test]
fn overlapping_runs_are_joined_only_if_they_agree() {
    for (value, reached) in [("v", 9), ("other", 5)] {
        let (_root, store) = open();
        run(&store, 2..=5, "v");
        upkeep::merge(&store, &Writer::default(), &list(&store), WallMs(4_000_000)).unwrap();
        run(&store, 4..=9, value);
        assert_eq!(replayed(&store, list(&store)), reached);
    }
}

#[test]
fn old_snapshots_wait_for_a_verified_one_only_with_verification() {
    let history = History::new(
        Writer::default().folder,
        [2, 3].map(|revision| (Name::Snapshot(snapshot(revision)), 0)).into(),
    );
    assert_eq!(upkeep::expired(&history, time_of(9), true, time_of(9)), []);
    assert_eq!(upkeep::expired(&history, time_of(9), false, time_of(9)), [Name::Snapshot(snapshot(2))]);
}

#[test]
fn half_a_snapshot_and_files_of_others_are_no_data() {
    let (root, store) = open();
    let writer = Writer::default();
    let part = Snapshot { parts: 2, ..snapshot(2) }.object(0);
    store.write(&writer, part, &Body::default()).unwrap();
    fs::write(root.path().join(format!("{}/snapshot-notes", writer.folder)), []).unwrap();
    assert_eq!(Vec::from_iter(list(&store).names()), [part]);
    assert!(store.histories().unwrap().is_empty());
}

#[test]
fn a_new_master_key_decrypts_the_data_of_ancestors() {
    let root = tempfile::tempdir().unwrap();
    let keys = root.path().join("keys");
    let name = Name::Snapshot(snapshot(2));
    let with = |names: &str| {
        let lines = names.split(' ').map(|name| format!("{name} {}A=\n", name.repeat(42)));
        fs::write(&keys, Vec::from_iter(lines).concat()).unwrap();
        let store = Store::open(root.path(), Some(&keys), root.path()).unwrap();
        store.folders().unwrap();
        store
    };
    for (began, names) in [(0, "a"), (1, "b a")] {
        let store = with(names);
        let mut writer = Writer::default();
        assert_eq!(
            store.require_master(store.masters().unwrap().unwrap().first().1, None).is_ok(),
            began == 0
        );
        writer.folder.began = began;
        writer.origin.key = store.choose_key(None).unwrap();
        store.store_keys(&writer).unwrap();
        store.write(&writer, name, &Body::default()).unwrap();
    }
    let store = with("b a");
    let master = store.masters().unwrap().unwrap().first().1;
    assert!(store.require_master(master, None).is_ok());
    assert!(store.require_master(master, Some(Folder::default())).is_err());
    assert!(with("b").read(Writer::default().folder, name).is_ok());
    assert!(with("c").read(Writer::default().folder, name).is_err());
}

#[test]
fn the_loser_of_two_merges_reports_no_damage() {
    let (_root, store) = open();
    run(&store, 2..=5, "v");
    let before = list(&store);
    for _ in 0..2 {
        assert!(upkeep::merge(&store, &Writer::default(), &before, WallMs(4_000_000)).unwrap());
    }
}

#[test]
fn a_snapshot_keeps_its_parts_as_long_as_its_head() {
    let slow = Snapshot { parts: 1, run: 1, base: Base { time: time_of(1), ..snapshot(3).base } };
    let verified = Name::Verified { snapshot: time_of(2), time: time_of(4) };
    let names = [slow.object(0), slow.object(1), Name::Snapshot(snapshot(2)), verified];
    let history = History::new(Folder::default(), names.map(|name| (name, 0)).into());
    assert_eq!(upkeep::expired(&history, time_of(9), true, time_of(9)), []);
}

#[test]
fn a_snapshot_is_not_joined_to_the_changes_of_a_copy() {
    for (value, reached) in [("v", 5), ("other", 3)] {
        let (_root, store) = open();
        run(&store, 2..=3, "v");
        let own = Snapshot { run: list(&store).changes[0].run, ..snapshot(3) };
        run(&store, 2..=5, value);
        let reader = Reader { history: History { snapshots: vec![own], ..list(&store) }, store };
        assert_eq!(reader.replay(&own.base, Revision(5), |_| Ok(())).unwrap().revision, Revision(reached));
    }
}

#[test]
fn an_older_folder_is_a_branch_while_it_is_written() {
    let (_root, store) = open();
    let history = |began: i64, last: i64| {
        History::new(
            Folder { began: time_of(began).0, ..Folder::default() },
            vec![(Name::Snapshot(snapshot(last)), 0)],
        )
    };
    let count = |last| store.branches(&[history(0, last), history(2, 20)]).unwrap().len();
    assert_eq!([2, 3, 19, 30].map(count), [1, 1, 2, 2]);
}

#[test]
fn a_jump_of_the_clock_does_not_move_the_retention() {
    const DAY: Duration = Duration::from_secs(86_400);
    let day = |number: u64| WallMs(number * 86_400_000);
    let cutoff = |days: &[u64], now| {
        let daily =
            |number: &u64| Snapshot { base: Base { time: day(*number), ..Base::default() }, ..snapshot(2) };
        let history =
            History::new(Folder::default(), days.iter().map(|day| (Name::Snapshot(daily(day)), 0)).collect());
        upkeep::cutoff(&history, day(now), 3 * DAY, DAY)
    };
    assert_eq!(cutoff(&[1, 2, 3, 4, 5, 6], 7), day(3));
    assert_eq!(cutoff(&[1, 2, 3, 4, 5, 6], 99), day(3));
    assert_eq!(cutoff(&[1, 2, 3, 4, 5, 6, 50], 99), day(4), "a second jump counts as one interval");
    assert_eq!(cutoff(&[1, 2, 3, 4, 5, 6, 99], 7), day(3), "the clock is right again");
    assert_eq!(cutoff(&[5, 6], 99), WallMs(0));
}

#[test]
fn only_the_ended_folder_of_an_own_ancestor_is_deleted() {
    let is_deleted = |owner, parent, began| {
        let (_root, store) = open();
        let mut old = Writer::default();
        old.origin.owners = vec![ClusterId(1)];
        store.write(&old, Name::Snapshot(snapshot(2)), &Body::default()).unwrap();
        let mut new =
            Writer { folder: Folder { began: time_of(began).0, lineage: LineageId(7) }, ..Writer::default() };
        new.origin.owners = vec![ClusterId(owner)];
        new.origin.identity.lineage.forks =
            vec![Fork { parent: Some(LineageId(parent)), revision: Revision(2), log: None }];
        store.write(&new, Name::Snapshot(snapshot(3)), &Body::default()).unwrap();
        upkeep::delete_if_replaced(&store, &new, &store.history(new.folder).unwrap(), &list(&store)).unwrap();
        list(&store).objects.is_empty()
    };
    assert!(is_deleted(1, 0, 2));
    assert_eq!([is_deleted(2, 0, 2), is_deleted(1, 9, 2), is_deleted(1, 0, 1)], [false; 3]);
}

#[test]
fn an_idle_cluster_writes_seldom_and_a_change_at_once() {
    let mut recorder = Recorder::new(Revision(1), WallMs(0), Tip::default());
    let mut written: Vec<Segment> = Vec::new();
    for now in (1..=1_000).map(|second| WallMs(second * 1_000)) {
        recorder.confirm(Confirmation { time: now, revision: Revision(1) }, now);
        if !recorder.may_wait(now) {
            recorder.close();
            written.push(recorder.oldest().unwrap().segment);
            recorder.stored();
        }
    }
    assert!(written.iter().filter(|segment| segment.until.0 > 400_000).count() <= 40);
    for pair in written.windows(2) {
        let announced_ms = pair[0].until.0 - pair[0].from.0 + 2_000;
        assert!(
            pair[1].until.0 - pair[0].until.0 <= announced_ms,
            "a restore would miss this backup: {pair:?}"
        );
    }
    let now = WallMs(1_000_500);
    assert!(recorder.may_wait(now));
    recorder.record(Revision(2), Vec::new(), now).unwrap();
    assert!(!recorder.may_wait(now));
}
