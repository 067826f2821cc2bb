//! Writes a snapshot from the data directory of a stopped member, and changes nothing in it. This works even if
//! the member does not start, as long as the index of its state store is intact.

use super::{Source, settings_without_member};
use anyhow::{Result, anyhow};
use aws_lc_rs::digest::{self, SHA256};
use quorate_config::memory::MemoryBudget;
use quorate_core::{
    machine::{Machine, MachineInput},
    types::{LogIndex, Revision},
};
use quorate_etcd::{BackupWalk, Versions};
use quorate_node::{
    startup::recover::{Found, Phases},
    storage::{data_dir::DataDir, wal},
};
use std::{fs::File, io::Write as _, path::Path};

/// Bytes of the snapshot that are in memory at a time.
const PIECE_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub struct Exported {
    pub revision: Revision,
    /// Why the entries of the log were left out, if they were.
    pub without_log: Option<String>,
    /// The keys that a salvage has left out.
    pub lost_keys: Vec<bytes::Bytes>,
}

/// Writes the state with all entries of the log, committed or not, and syncs the file. With `salvages`, the
/// snapshot has no history, and lacks the keys whose values are damaged.
///
/// # Errors
/// The directory is in use, its state cannot be read, or the disk fails.
pub fn export(source: &Source<'_>, versions: Versions, salvages: bool, path: &Path) -> Result<Exported> {
    let directory = DataDir::open_copy(source.root, source.wal, source.encryption_key_file)?;
    let segments = wal::list(directory.wal()).map(|files| files.segments).unwrap_or_default();
    let memory = MemoryBudget::of_process(None);
    let found = Found::read(&directory, &segments, memory, LogIndex(0), &|_| {}, &mut Phases::default())?;
    let unusable = |reason: &str| {
        anyhow!("cannot use the state in {}: {reason}. Use the data of another member", source.root.display())
    };
    let state = found.state.as_ref().map_err(|failed| unusable(failed.reason()))?;
    let settings = settings_without_member(memory);
    let damaged =
        |reason: &str| anyhow!("{}, or add --salvage to save the keys that are intact", unusable(reason));
    let log = found.log.as_ref().ok().filter(|_| found.state_found().is_usable());
    let entries = log.map_or(&[][..], |log| &log.entries);
    let (view, lost_keys) = if salvages {
        Machine::salvage(settings, state.store.reader(), entries)
            .map_err(|failed| unusable(failed.reason()))?
    } else {
        let mut machine =
            Machine::open(settings, state.store.reader()).map_err(|failed| damaged(failed.reason()))?;
        #[expect(clippy::disallowed_methods, reason = "the result stays in memory, and no member runs")]
        machine.step(MachineInput::Apply(entries.into()), &mut Vec::new());
        machine.flush(&mut Vec::new());
        (machine.view(), Vec::new())
    };
    if view.check_not_diverged().is_err() || view.applied().index == LogIndex(0) {
        return Err(unusable("it is empty, or differs from that of the other members"));
    }
    let has_log = log.is_some_and(|log| log.planner.end().index == view.applied().index);

    let failed = quorate_node::storage::error::failed("write", path);
    let mut file = File::create(path).map_err(failed)?;
    let mut digest = digest::Context::new(&SHA256);
    let mut walk = BackupWalk::begin(&view, versions);
    loop {
        let piece = walk.advance(&view, PIECE_BYTES).map_err(|_| damaged("some values cannot be read"))?;
        if piece.is_empty() {
            break;
        }
        digest.update(&piece);
        file.write_all(&piece).map_err(failed)?;
    }
    file.write_all(digest.finish().as_ref()).and_then(|()| file.sync_all()).map_err(failed)?;
    Ok(Exported {
        revision: view.revision(),
        without_log: (!has_log).then(|| found.describe_log()),
        lost_keys,
    })
}
