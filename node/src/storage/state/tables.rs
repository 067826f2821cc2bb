//! Checks the files of fjall's tables, byte by byte. fjall itself checks a block only when it reads it, and
//! never the whole file.
//!
//! The format is that of the pinned release of fjall. Each keyspace is a directory:
//!
//! ```text
//! current     number of the list u64, its checksum u128, 0
//! vN          the list: an archive with the section `tables`
//! tables/ID   a table
//! ```
//! The section has, for each level, its runs, and for each run its tables: number u64, 0, checksum u128,
//! sequence number u64. All numbers are little-endian, and all checksums are XXH3 of a whole file.

use super::{StateError, VALUE_KEYSPACES, failed, reader::read_each, task::Stop};
use crate::storage::budget::{DISK_BUDGET, Urgency};
use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
    time::Instant,
};
use xxhash_rust::xxh3::Xxh3;

const KEYSPACES: &str = "keyspaces";
/// Size of a read.
const BUFFER_BYTES: usize = 256 << 10;

/// A table with the checksum that it must have.
pub(super) type Unchecked = (PathBuf, u128);

/// A problem with the content or the existence of a file.
#[derive(Debug, thiserror::Error)]
enum Damage {
    #[error("{} is missing", .0.display())]
    Missing(PathBuf),
    #[error("{} is damaged", .0.display())]
    Malformed(PathBuf),
    #[error("{} is damaged (checksum mismatch)", .0.display())]
    Changed(PathBuf),
    /// The checksum is right, so a program wrote the file like this.
    #[error("{} has an unknown format; use the version of Quorate that wrote it", .0.display())]
    UnknownFormat(PathBuf),
}

impl Damage {
    /// A missing file is no error, because fjall notices it itself, or has deleted it since the start.
    fn refuse(self) -> Result<(), StateError> {
        match self {
            Self::Missing(_) => Ok(()),
            Self::Malformed(_) | Self::Changed(_) => Err(StateError::Lost(self.to_string())),
            Self::UnknownFormat(_) => Err(StateError::Failed(self.to_string())),
        }
    }
}

/// Returns the damaged or missing files of a state store. Calls `progress` with the bytes of each read.
///
/// # Errors
/// A file that cannot be read.
pub fn check(store: &Path, progress: &dyn Fn(usize)) -> io::Result<Vec<String>> {
    let mut damaged = Vec::new();
    for (keyspace, current) in keyspaces(store)? {
        match tables_of(&keyspace, &current, progress)? {
            Ok(tables) => {
                for (table, checksum) in tables {
                    damaged.extend(damage_of(&table, checksum, progress)?);
                }
            }
            Err(damage) => damaged.push(damage),
        }
    }
    Ok(damaged.iter().map(Damage::to_string).collect())
}

/// Returns an error for a list or a table that was changed. fjall reads lists without a check, and then panics
/// or hides rows. It also accepts any well-formed table under the right name, such as that of another member.
///
/// The tables of a keyspace of values are returned instead if they have more than `checked_bytes`. Until
/// [`check_later`] has read them, the comparison of each row with the index keeps wrong data from clients.
/// The second result has the changed tables of values that may be [mended](super::mending).
pub(super) fn check_at_start(
    store: &Path,
    checked_bytes: u64,
) -> Result<(Vec<Unchecked>, Vec<PathBuf>), StateError> {
    let mut unchecked = Vec::new();
    let mut damaged = Vec::new();
    for (keyspace, current) in keyspaces(store).map_err(failed("read the keyspaces of", store))? {
        let tables = tables_of(&keyspace, &current, &|_| {})
            .map_err(failed("read the list of tables in", &keyspace))?
            .or_else(|damage| damage.refuse().map(|()| Vec::new()))?;
        let bytes: u64 = tables.iter().flat_map(|(table, _)| table.metadata()).map(|file| file.len()).sum();
        let has_values = VALUE_KEYSPACES.iter().any(|id| keyspace.ends_with(id.to_string()));
        // fjall reads the end of each table when it opens the store.
        let can_open = |table| has_values && sfa::Reader::new(table).is_ok();
        let (waiting, due): (Vec<_>, Vec<_>) =
            tables.into_iter().partition(|(table, _)| bytes > checked_bytes && can_open(table.clone()));
        let changed = read_each(&due, |(table, checksum)| match require_unchanged(table, *checksum) {
            Err(StateError::Lost(_)) if can_open(table.clone()) => Ok(Some(table.clone())),
            checked => checked.map(|()| None),
        })?;
        unchecked.extend(waiting);
        damaged.extend(changed.into_iter().flatten());
    }
    Ok((unchecked, damaged))
}

/// Checks tables while the member serves.
pub(super) fn check_later(tables: Vec<Unchecked>, stop: &Stop) -> Result<(), StateError> {
    for (table, checksum) in tables {
        let begun = Instant::now();
        match require_unchanged(&table, checksum) {
            Err(StateError::Failed(error)) => {
                tracing::warn!(target: "quorate", error, "could not compare a table with its checksum");
            }
            checked => checked?,
        }
        if stop.wait(DISK_BUDGET.pause_after(begun, Urgency::Calm)) {
            break;
        }
    }
    Ok(())
}

/// A missing file counts as unchanged.
fn require_unchanged(path: &Path, checksum: u128) -> Result<(), StateError> {
    damage_of(path, checksum, &|_| {}).map_err(failed("read", path))?.map_or(Ok(()), Damage::refuse)
}

/// The directories of all keyspaces, each with the content of its file `current`.
fn keyspaces(store: &Path) -> io::Result<Vec<(PathBuf, Vec<u8>)>> {
    let keyspaces = store.join(KEYSPACES);
    if !keyspaces.try_exists()? {
        return Ok(Vec::new());
    }
    let mut found = Vec::new();
    for keyspace in fs::read_dir(keyspaces)? {
        let keyspace = keyspace?.path();
        match fs::read(keyspace.join("current")) {
            // A crash may leave a keyspace without its first list. It never had data.
            Err(error) if is_absent(&error) => {}
            current => found.push((keyspace, current?)),
        }
    }
    Ok(found)
}

/// The list that the file `current` names, with its checksum.
fn current_list(keyspace: &Path, mut current: &[u8]) -> Option<(PathBuf, u128)> {
    let list = number::<8>(&mut current)?;
    let checksum = number::<16>(&mut current)?;
    (current == [0]).then(|| (keyspace.join(format!("v{list}")), checksum))
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

/// The tables of a keyspace, if the file `current` and its list are intact.
fn tables_of(
    keyspace: &Path,
    current: &[u8],
    progress: &dyn Fn(usize),
) -> io::Result<Result<Vec<Unchecked>, Damage>> {
    let Some((list, checksum)) = current_list(keyspace, current) else {
        return Ok(Err(Damage::Malformed(keyspace.join("current"))));
    };
    if let Some(damage) = damage_of(&list, checksum, progress)? {
        return Ok(Err(damage));
    }
    Ok(parse_list(keyspace, &fs::read(&list)?).ok_or(Damage::UnknownFormat(list)))
}

fn damage_of(path: &Path, checksum: u128, progress: &dyn Fn(usize)) -> io::Result<Option<Damage>> {
    let mut file = match File::open(path) {
        Err(error) if is_absent(&error) => return Ok(Some(Damage::Missing(path.into()))),
        opened => opened?,
    };
    let mut hash = Xxh3::new();
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok((hash.digest128() != checksum).then(|| Damage::Changed(path.into()))),
            count => {
                hash.update(&buffer[..count]);
                progress(count);
            }
        }
    }
}

/// The tables of a list with their checksums.
fn parse_list(keyspace: &Path, content: &[u8]) -> Option<Vec<Unchecked>> {
    let archive = sfa::Reader::from_reader(&mut io::Cursor::new(content)).ok()?;
    let section = archive.toc().section(b"tables")?;
    let start = usize::try_from(section.pos()).ok()?;
    let mut fields = content.get(start..start.checked_add(usize::try_from(section.len()).ok()?)?)?;
    let mut tables = Vec::new();
    for _level in 0..number::<1>(&mut fields)? {
        for _run in 0..number::<1>(&mut fields)? {
            for _table in 0..number::<4>(&mut fields)? {
                let table = number::<8>(&mut fields)?;
                let kind = number::<1>(&mut fields)?;
                let checksum = number::<16>(&mut fields)?;
                let _sequence_number = number::<8>(&mut fields)?;
                if kind != 0 {
                    return None;
                }
                tables.push((keyspace.join("tables").join(table.to_string()), checksum));
            }
        }
    }
    fields.is_empty().then_some(tables)
}

/// Takes a number of `N` bytes.
fn number<const N: usize>(fields: &mut &[u8]) -> Option<u128> {
    let (taken, rest) = fields.split_at_checked(N)?;
    *fields = rest;
    Some(taken.iter().rev().fold(0, |number, byte| number << 8 | u128::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::state::{StateError, StateStore, engine::Inside};
    use quorate_config::memory::MemoryBudget;
    use std::collections::BTreeSet;

    #[test]
    fn any_flipped_byte_in_a_list_of_tables_loses_the_state() {
        let root = tempfile::tempdir().unwrap();
        let open = || StateStore::open(root.path(), MemoryBudget::default(), None).map(drop);
        open().unwrap();
        let (keyspace, current) = keyspaces(root.path()).unwrap().into_iter().min().unwrap();
        let (list, _) = current_list(&keyspace, &current).unwrap();
        let intact = fs::read(&list).unwrap();
        for at in 0..intact.len() {
            let mut flipped = intact.clone();
            flipped[at] ^= 0x10;
            fs::write(&list, flipped).unwrap();
            assert!(matches!(open(), Err(StateError::Lost(_))), "byte {at}");
        }
        fs::write(&list, intact).unwrap();
        open().unwrap();
    }

    /// Creates a store. Returns it with the directory of its first keyspace, which has tables at once.
    fn create() -> (tempfile::TempDir, PathBuf) {
        let root = tempfile::tempdir().unwrap();
        StateStore::open(root.path(), MemoryBudget::default(), None).unwrap();
        let (first, _) = keyspaces(root.path()).unwrap().into_iter().min().unwrap();
        (root, first)
    }

    fn assert_lost(store: &Path, file: &Path) {
        let opened = StateStore::open(store, MemoryBudget::default(), None);
        let names_file = |what: &String| what.contains(file.to_str().unwrap());
        assert!(matches!(&opened, Err(StateError::Lost(what)) if names_file(what)), "{opened:?}");
    }

    /// fjall reads only the number of the list, so it would open the keyspace without any check.
    #[test]
    fn a_list_of_tables_without_its_checksum_loses_the_state() {
        let (root, keyspace) = create();
        let current = keyspace.join("current");
        let intact = fs::read(&current).unwrap();
        for length in (0..intact.len()).rev() {
            fs::write(&current, &intact[..length]).unwrap();
            assert_lost(root.path(), &current);
        }
    }

    #[test]
    fn an_intact_list_of_unknown_format_is_refused_and_not_repaired() {
        let (root, keyspace) = create();
        let mut current = fs::read(keyspace.join("current")).unwrap();
        let (list, _) = current_list(&keyspace, &current).unwrap();
        let content = b"a later format";
        current[8..24].copy_from_slice(&xxhash_rust::xxh3::xxh3_128(content).to_le_bytes());
        fs::write(&list, content).unwrap();
        fs::write(keyspace.join("current"), current).unwrap();
        let expected = Damage::UnknownFormat(list).to_string();
        let opened = StateStore::open(root.path(), MemoryBudget::default(), None);
        assert!(matches!(&opened, Err(StateError::Failed(error)) if *error == expected), "{opened:?}");
        assert_eq!(check(root.path(), &|_| {}).unwrap(), [expected]);
    }

    #[test]
    fn an_empty_table_loses_the_state() {
        let (root, keyspace) = create();
        let tables = keyspace.join("tables");
        for table in fs::read_dir(&tables).unwrap() {
            fs::write(table.unwrap().path(), []).unwrap();
        }
        assert_lost(root.path(), &tables);
    }

    #[test]
    fn a_valid_table_of_another_store_loses_the_state() {
        let [(root, own), (_other_root, other)] = [b"a", b"b"].map(|key| {
            let root = tempfile::tempdir().unwrap();
            let store = StateStore::open(root.path(), MemoryBudget::default(), None).unwrap();
            let keyspace = &store.keyspaces.meta;
            keyspace.insert(&key[..], &key[..]).unwrap();
            Inside(keyspace).flush(&store.database).unwrap();
            (root, Inside(keyspace).path().join("tables/1"))
        });
        fs::copy(other, &own).unwrap();
        assert_lost(root.path(), &own);
    }

    #[test]
    fn keyspaces_are_kept_if_their_names_are_lost() {
        let (root, names) = create();
        fs::remove_file(names.join("current")).unwrap();
        let others: BTreeSet<_> = keyspaces(root.path()).unwrap().into_iter().collect();
        assert_lost(root.path(), &names);
        assert_eq!(others, keyspaces(root.path()).unwrap().into_iter().collect());
    }
}
