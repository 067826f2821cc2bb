use super::{inspect::inspect, *};
use quorate_config::identity::Founding;
use quorate_core::{
    kv::mvcc::KeyValue,
    types::{LeaseId, LogId, LogIndex, Revision, RevisionId, StateNumber, Term},
    wal::bootstrap_entries,
};
use quorate_etcd::{Destination, EtcdState, Versions, change_row};
use quorate_node::import::{DatabaseFile, Import, LogToContinue};
use quorate_web::url::Url;
use std::{collections::BTreeMap, fs, path::PathBuf};

fn founding() -> Founding {
    let members =
        ["a", "b"].map(|name| (name.to_owned(), vec![Url::parse(&format!("http://{name}:2380")).unwrap()]));
    Founding::new(&BTreeMap::from(members), "a", "one").unwrap()
}

fn start_and_stop(root: &Path) -> Identity {
    let directory = DataDir::open(root, None).unwrap();
    let flags = Flags { founding: Ok(founding()), join: None, discover: None };
    let mut recovered = recover::recover(&directory, &flags, MemoryBudget::of_process(None)).unwrap();
    import::write_and_stop(&directory, &mut recovered.log.planner).unwrap();
    recovered.identity
}

fn empty_state() -> EtcdState {
    let home = tempfile::tempdir().unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    start_and_stop(home.path());
    export::export(&source(home.path()), Versions::of_release("3.7").unwrap(), false, file.path()).unwrap();
    EtcdState::read(&DatabaseFile::database(file.path(), None).unwrap()).unwrap()
}

/// Writes 1,800 keys that the log lacks. Returns the newest journal of the state store.
fn import_keys(root: &Path) -> PathBuf {
    let directory = DataDir::open(root, None).unwrap();
    let state = empty_state();
    let to = Destination {
        applied: LogId { term: Term(2), index: LogIndex(2) },
        configuration: bootstrap_entries(&founding().members).1,
        attributes: [].into(),
        removed: [].into(),
        forks: Vec::new(),
        bump_revision: 0,
        mark_compacted: false,
    };
    let mut import = Import::begin(&directory, &state, &to, Revision(1_801)).unwrap();
    for main in (2..=1_801).map(Revision) {
        let change = KeyValue {
            key: format!("key {main}").into(),
            value: vec![7; 1_000].into(),
            create_revision: main,
            mod_revision: main,
            version: 1,
            lease: LeaseId(0),
        };
        let (key, value) = change_row(RevisionId { main, sub: 0 }, &change, false);
        import.take(&key, &value).unwrap();
    }
    import.finish(LogToContinue::empty(founding().identity()), &state, &to).unwrap();
    let files = content(&directory.states().path(StateNumber(1)));
    files.into_keys().rfind(|path| path.extension().is_some_and(|extension| extension == "jnl")).unwrap()
}

fn source(root: &Path) -> Source<'_> {
    Source { root, wal: None, encryption_key_file: None }
}

/// All files except the lock, which contains the id of a process.
fn content(root: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    let mut folders = vec![root.to_path_buf()];
    while let Some(folder) = folders.pop() {
        for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
            if path.is_dir() {
                folders.push(path);
            } else if path.file_name().is_some_and(|name| name != "LOCK") {
                found.insert(path.clone(), fs::read(path).unwrap());
            }
        }
    }
    found
}

#[test]
fn a_check_finds_damage_and_changes_nothing() {
    let home = tempfile::tempdir().unwrap();
    let journal = import_keys(home.path());
    // A start marks everything as synced, so that later damage is no interrupted write.
    start_and_stop(home.path());
    let check = || {
        let before = content(home.path());
        let report = inspect(&source(home.path()), &|_, _| {}).unwrap();
        assert!(content(home.path()) == before, "the check has changed a file");
        (report.is_damaged(), report.is_usable)
    };
    assert_eq!(check(), (false, true));
    let mut bytes = fs::read(&journal).unwrap();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    bytes[end / 2] ^= 0x10;
    fs::write(&journal, bytes).unwrap();
    assert_eq!(check(), (true, false));
}

#[test]
fn an_import_fills_no_long_segment_with_zeros() {
    let home = tempfile::tempdir().unwrap();
    import_keys(home.path());
    let segments = content(DataDir::open(home.path(), None).unwrap().wal());
    assert!(segments.values().map(Vec::len).sum::<usize>() <= 2 << 20, "{:?}", segments.keys());
}

#[test]
fn a_member_continues_alone_only_once() {
    let home = tempfile::tempdir().unwrap();
    start_and_stop(home.path());
    let alone =
        continue_alone(&source(home.path()), None, Some(5)).unwrap().expect("there was another member");
    assert_eq!(alone.member, founding().member);
    assert_ne!(alone.cluster, founding().cluster);
    assert_eq!(continue_alone(&source(home.path()), None, None).unwrap(), None);
    assert_eq!(start_and_stop(home.path()), alone);
}
