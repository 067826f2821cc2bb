//! Writes the files of an empty store. fjall would make about 90 syncs one after another, because it keeps the store
//! valid after each step. These files mean nothing until `version` exists, so all others are synced together.
//!
//! The format is that of the pinned release of fjall, see [`super::tables`]. Its keyspace 0 has the names and options
//! of the others. A test compares the result with a store that fjall has created.

use super::{FORMAT, KEYSPACES, Kind, TABLE_BYTES, engine::MERGED_FILES_MIN, keyspace_name, memtable_bytes};
use crate::storage::durable::sync_together;
use lsm_tree::{InternalValue, ValueType, table::Writer};
use quorate_config::memory::MemoryBudget;
use std::{
    collections::BTreeMap,
    fs,
    io::{self, Cursor, Write as _},
    path::{Path, PathBuf},
};
use xxhash_rust::xxh3::xxh3_128;

const LEVELS: u8 = 7;

/// # Errors
/// The disk fails, or the directory has parts of a store already.
pub(super) fn create(store: &Path, memory: MemoryBudget) -> fjall::Result<()> {
    let keyspaces = store.join("keyspaces");
    fs::create_dir(&keyspaces)?;
    fs::File::create_new(store.join("0.jnl"))?;
    fs::write(store.join("lock"), [])?;
    let mut unsynced = vec![store.to_owned(), keyspaces.clone()];
    for number in 0..=KEYSPACES.len() {
        let folder = keyspaces.join(number.to_string());
        fs::create_dir_all(folder.join("tables"))?;
        let table = (number == 0).then(|| write_names(&folder.join("tables/0"), memory)).transpose()?;
        unsynced.extend(write_list(&folder, table)?);
        unsynced.push(folder);
    }
    sync_together(&unsynced)?;
    let version = store.join("version");
    fs::write(&version, FORMAT)?;
    Ok(sync_together(&[version, store.to_owned()])?)
}

/// Writes and syncs the only table of keyspace 0. Returns its checksum.
fn write_names(path: &Path, memory: MemoryBudget) -> fjall::Result<u128> {
    let mut rows = BTreeMap::new();
    for (number, (name, share, kind)) in (1_u64..).zip(KEYSPACES) {
        let bytes = memtable_bytes(memory, share);
        let key = |prefix: &[u8], option: &str| [prefix, &number.to_be_bytes(), option.as_bytes()].concat();
        rows.insert(key(b"n", ""), keyspace_name(name, bytes).into_bytes());
        rows.extend(options(kind, bytes).map(|(option, value)| (key(b"c", option), value)));
    }
    let mut table = Writer::new(path.to_owned(), 0, 0)?;
    for (key, value) in rows {
        table.write(InternalValue::from_components(key, value, 0, ValueType::Value))?;
    }
    let (_, checksum) = table.finish()?.expect("the table has rows");
    Ok(checksum.into_u128())
}

/// [`Kind::options`] as fjall stores them. A policy is a count, and that many values for the first levels.
fn options(kind: Kind, memtable_bytes: u64) -> impl Iterator<Item = (&'static str, Vec<u8>)> {
    let one = |value: &[u8]| [&[1], value].concat();
    let common = [
        ("data_block_hash_ratio_policy", one(&0_f32.to_le_bytes())),
        ("data_block_restart_interval_policy", vec![2, 10, 16]),
        ("data_block_size_policy", one(&4_096_u32.to_le_bytes())),
        ("expect_point_read_hits", vec![0]),
        ("filter_block_partitioning_policy", vec![4, 0, 0, 0, 1]),
        ("filter_block_pinning_policy", vec![2, 1, 0]),
        ("index_block_compression_policy", one(&[0])),
        ("index_block_restart_interval_policy", one(&[1])),
        ("level_count", vec![LEVELS]),
        ("manual_journal_persist", vec![0]),
        ("max_memtable_size", memtable_bytes.to_le_bytes().into()),
        ("version", vec![3]),
    ];
    let own = match kind {
        Kind::Merged => [
            ("compaction_strategy", "LeveledCompaction".into()),
            ("leveled_l0_threshold", vec![MERGED_FILES_MIN]),
            ("leveled_level_ratio_policy", one(&10_f32.to_le_bytes())),
            ("leveled_target_size", TABLE_BYTES.to_le_bytes().into()),
            ("data_block_compression_policy", vec![3, 0, 0, 1]),
            (
                "filter_policy",
                [&[2, 1, 1][..], &0.0001_f32.to_le_bytes(), &[1, 0], &10_f32.to_le_bytes()].concat(),
            ),
            ("index_block_partitioning_policy", vec![4, 0, 0, 0, 1]),
            ("index_block_pinning_policy", vec![3, 1, 1, 0]),
        ],
        Kind::Appended => [
            ("compaction_strategy", "FifoCompaction".into()),
            ("fifo_limit", u64::MAX.to_le_bytes().into()),
            ("fifo_ttl", vec![0]),
            ("fifo_ttl_seconds", vec![0; 8]),
            ("data_block_compression_policy", one(&[0])),
            ("filter_policy", one(&[0])),
            ("index_block_partitioning_policy", one(&[1])),
            ("index_block_pinning_policy", one(&[0])),
        ],
    };
    common.into_iter().chain(own)
}

/// Writes the first list of a keyspace, and returns the files. `table` is the checksum of its table, if it has one.
fn write_list(folder: &Path, table: Option<u128>) -> io::Result<[PathBuf; 2]> {
    let mut levels = vec![0; LEVELS.into()];
    levels[0] = LEVELS;
    levels.extend(table.map_or(vec![0], |checksum| {
        [&[1][..], &1_u32.to_le_bytes(), &[0; 9], &checksum.to_le_bytes(), &[0; 8]].concat()
    }));
    let sections: [(&str, &[u8]); 8] = [
        ("format_version", &[3]),
        ("crate_version", b"3.1.10"),
        ("tree_type", &[0]),
        ("level_count", &[LEVELS]),
        ("filter_hash_type", &[0]),
        ("tables", &levels),
        ("blob_files", &[0; 4]),
        ("blob_gc_stats", &[0; 4]),
    ];
    let mut archive = sfa::Writer::from_writer(Cursor::new(Vec::new()));
    for (name, content) in sections {
        archive.start(name)?;
        archive.write_all(content)?;
    }
    let list = archive.into_inner().map_err(io::Error::other)?.into_inner();
    let paths = ["v0", "current"].map(|name| folder.join(name));
    fs::write(&paths[0], &list)?;
    fs::write(&paths[1], [&[0; 8][..], &xxh3_128(&list).to_le_bytes(), &[0]].concat())?;
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use super::super::{Keyspaces, NO_WORKERS, open_database};
    use super::*;
    use lsm_tree::{AbstractTree as _, Guard as _, SeqNo};

    /// The rows of keyspace 0, and the files of the others.
    fn content(store: &Path) -> Vec<String> {
        let names = lsm_tree::Config::new(store.join("keyspaces/0"), Default::default(), Default::default());
        let rows = names.open().unwrap().iter(SeqNo::MAX, None).map(|row| row.into_inner().unwrap());
        let rows = rows.map(|(key, value)| format!("{}: {:?}", key.escape_ascii(), &value[..]));
        let files = (1..=KEYSPACES.len())
            .flat_map(|number| ["v0", "current"].map(|name| format!("keyspaces/{number}/{name}")))
            .chain(["version".into()]);
        let read = |name| format!("{name}: {}", fs::read(store.join(&name)).unwrap().escape_ascii());
        rows.chain(files.map(read)).collect()
    }

    #[test]
    fn a_created_store_equals_one_that_fjall_has_created() {
        for memory in [MemoryBudget::default(), MemoryBudget::of_process(Some(100 << 20))] {
            let [own, fjalls] = [(); 2].map(|()| tempfile::tempdir().unwrap());
            create(own.path(), memory).unwrap();
            Keyspaces::open(&open_database(fjalls.path(), memory, NO_WORKERS).unwrap(), memory, None)
                .unwrap();
            assert_eq!(content(own.path()), content(fjalls.path()));
        }
    }
}
