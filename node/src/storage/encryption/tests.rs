use super::*;
use crate::storage::data_dir::{DataDir, KEY};
use crate::{full_text, storage::error::StorageError};
use quorate_core::wal::Cipher;
use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

/// If this variable is set, the tests of the log and the state store use encrypted data.
const ENCRYPTED: &str = "QUORATE_ENCRYPTED";

const FIRST: &str = "first BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=";
const SECOND: &str = "second CAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAg=";

pub(crate) fn data_key() -> Option<Arc<DataKey>> {
    std::env::var_os(ENCRYPTED).map(|_| Arc::new(DataKey::new(&[7; 32])))
}

/// Opens the data key of a directory if [`ENCRYPTED`] is set.
pub(crate) fn unlock(directory: &mut DataDir) {
    if std::env::var_os(ENCRYPTED).is_some() {
        let masters = directory.root().join("master-keys");
        fs::write(&masters, FIRST).unwrap();
        directory.unlock(Some(&masters)).unwrap();
    }
}

/// A data directory with a file for master keys.
struct Home {
    home: tempfile::TempDir,
    masters: PathBuf,
}

impl Home {
    fn new(lines: &[&str]) -> Self {
        let home = tempfile::tempdir().unwrap();
        let masters = home.path().join("keys");
        let this = Self { home, masters };
        this.hold(lines);
        this
    }

    fn hold(&self, lines: &[&str]) {
        fs::write(&self.masters, lines.join("\n")).unwrap();
    }

    fn data(&self) -> PathBuf {
        self.home.path().join("data")
    }

    fn open(&self, masters: Option<&Path>) -> Result<Option<Keeper>, StorageError> {
        DataDir::open(&self.data(), None).unwrap().unlock(masters)
    }

    fn keeper(&self) -> Keeper {
        self.open(Some(&self.masters)).unwrap().unwrap()
    }
}

fn sealed(key: &DataKey) -> Vec<u8> {
    let mut text = b"a text".to_vec();
    key.seal(b"here", &mut text, 0);
    text
}

#[test]
fn the_data_key_survives_changes_of_the_master_key() {
    let home = Home::new(&["# made today", "", FIRST]);
    let text = sealed(&home.keeper().data_key());
    let opens = || home.keeper().data_key().open(b"here", &text).is_some();
    assert!(opens());
    home.hold(&[SECOND, FIRST]);
    assert!(opens());
    home.hold(&[SECOND]);
    assert!(opens());
    home.hold(&[FIRST]);
    let error = full_text(&home.open(Some(&home.masters)).unwrap_err());
    assert!(error.contains("has no master key that decrypts") && error.contains("\"second\""), "{error}");
}

#[test]
fn a_changed_master_key_is_used_if_it_is_valid() {
    let home = Home::new(&[FIRST]);
    let mut keeper = home.keeper();
    let stored = || fs::read(home.data().join(KEY)).unwrap();
    let first = stored();
    for lines in [&["third"][..], &[], &[FIRST, SECOND]] {
        home.hold(lines);
        keeper.follow(master_keys::read);
        assert_eq!(stored(), first, "{lines:?}");
    }
    // The member does not need the first key again, because it has the decrypted data key.
    home.hold(&[SECOND]);
    keeper.follow(master_keys::read);
    assert_ne!(stored(), first);
    let text = sealed(&keeper.data_key());
    drop(keeper);
    assert!(home.keeper().data_key().open(b"here", &text).is_some());
}

#[test]
fn one_damaged_copy_of_the_data_key_is_tolerated() {
    let home = Home::new(&[FIRST]);
    let text = sealed(&home.keeper().data_key());
    let path = home.data().join(KEY);
    let mut bytes = fs::read(&path).unwrap();
    bytes[20] ^= 1;
    fs::write(&path, &bytes).unwrap();
    assert!(home.keeper().data_key().open(b"here", &text).is_some());
    bytes[4096 + 20] ^= 1;
    fs::write(&path, &bytes).unwrap();
    let error = full_text(&home.open(Some(&home.masters)).unwrap_err());
    assert!(
        error.contains("is damaged (checksum mismatch)") && error.contains("Restore the file from a copy"),
        "{error}"
    );
}

#[test]
fn a_damaged_data_key_file_is_written_again() {
    let home = Home::new(&[FIRST]);
    let mut keeper = home.keeper();
    let path = home.data().join(KEY);
    let whole = fs::read(&path).unwrap();
    let mut damaged = whole.clone();
    damaged[4096 + 20] ^= 1;
    for harm in [&damaged[..], &whole[..4096], b""] {
        fs::write(&path, harm).unwrap();
        keeper.follow(master_keys::read);
        assert_eq!(fs::read(&path).unwrap(), whole);
    }
    fs::remove_file(&path).unwrap();
    keeper.follow(master_keys::read);
    assert_eq!(fs::read(&path).unwrap(), whole);
}

#[test]
fn encryption_cannot_be_turned_on_or_off_for_existing_data() {
    let home = Home::new(&[FIRST]);
    assert!(home.open(None).unwrap().is_none());
    home.keeper();
    let error = full_text(&home.open(None).unwrap_err());
    assert!(error.contains("set --encryption-key-file") && error.contains("\"first\""), "{error}");

    let home = Home::new(&[FIRST]);
    home.open(None).unwrap();
    fs::write(home.data().join("member/wal/0000000000000001.wal"), b"data").unwrap();
    let error = full_text(&home.open(Some(&home.masters)).unwrap_err());
    assert!(
        error.contains("the data directory has no data key") && error.contains("empty data directory"),
        "{error}"
    );
    assert!(!home.data().join(KEY).exists());
}

#[test]
fn errors_about_master_keys_contain_no_key() {
    let long = format!("{} BwcH", "n".repeat(257));
    let huge = "#".repeat(70_000);
    for (lines, wrong) in [
        (&[""][..], "the file has no master key"),
        (&["# one", "name"], "line 2 must be a name and 32 bytes in base64"),
        (&["name BwcHBwcH"], "line 1 must be a name and 32 bytes in base64"),
        (&[FIRST, FIRST], "line 2 repeats the name \"first\""),
        (&[&long], "line 1 must be"),
        (&[&huge], "longer than 65536 bytes"),
    ] {
        let home = Home::new(lines);
        let error = full_text(&home.open(Some(&home.masters)).unwrap_err());
        assert!(
            error.contains("--encryption-key-file") && error.contains(wrong) && !error.contains("BwcH"),
            "{error}"
        );
    }
    let long = FIRST.replace("first", &"n".repeat(257));
    let error = full_text(&Home::new(&[&long]).open(Some(Path::new("/nowhere"))).unwrap_err());
    assert!(error.contains("No such file"));
    let home = Home::new(&[&long]);
    let error = full_text(&home.open(Some(&home.masters)).unwrap_err());
    assert!(error.contains("the name in line 1 is longer than 256 bytes"));
}
