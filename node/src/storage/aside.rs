//! The files of replaced members: `member/aside-N` has the states, and `aside-N` in the directory of the log has
//! the segments. Only an operator deletes them.

use crate::storage::{data_dir::DataDir, durable, wal};
use anyhow::{Context as _, Result};
use quorate_core::types::StateNumber;
use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

const PREFIX: &str = "aside-";
/// While this directory exists, the log and the states may be incomplete, and must not be opened.
const UNFINISHED: &str = "member/aside.tmp";

/// Moves the log and all states aside. They must be closed.
pub(crate) fn move_all(directory: &DataDir) -> Result<()> {
    let unfinished = directory.root().join(UNFINISHED);
    let created = fs::create_dir(&unfinished).and_then(|()| durable::sync_name(&unfinished));
    created.with_context(|| format!("cannot create {}", unfinished.display()))?;
    finish(directory)
}

/// Completes an interrupted [`move_all`], if there is one.
pub(crate) fn finish(directory: &DataDir) -> Result<()> {
    let unfinished = directory.root().join(UNFINISHED);
    let failed = || format!("cannot move files to {}; check the disk", unfinished.display());
    if unfinished.try_exists().with_context(failed)? {
        let log = wal::list(directory.wal())?.move_aside(directory.wal())?.unwrap_or_default();
        let states = move_states(directory, &unfinished).with_context(failed)?;
        tracing::warn!(
            target: "quorate", log = %log.display(), states = %states.display(),
            "moved the files of the replaced member aside; delete them when you no longer need them"
        );
    }
    Ok(())
}

fn move_states(directory: &DataDir, unfinished: &Path) -> io::Result<PathBuf> {
    let member = durable::parent(unfinished);
    for entry in fs::read_dir(member)?.collect::<io::Result<Vec<_>>>()? {
        let target = unfinished.join(entry.file_name());
        // If the target exists, an earlier attempt has moved the state, and this one is new and empty.
        if entry.file_name().to_string_lossy().starts_with("state") && !target.try_exists()? {
            durable::rename(&entry.path(), &target)?;
        }
    }
    fs::create_dir_all(directory.states().path(StateNumber(0)))?;
    durable::sync_directory(member)?;
    let mut names = (1_u64..).map(|number| member.join(format!("{PREFIX}{number}")));
    let aside = names.find(|aside| !aside.exists()).expect("numbers do not end");
    durable::rename(unfinished, &aside)?;
    Ok(aside)
}

/// How often files were moved aside within the last `period`.
pub(crate) fn count_within(directory: &DataDir, period: Duration) -> usize {
    let entries = fs::read_dir(directory.root().join("member")).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX))
        .filter_map(|entry| entry.metadata().ok()?.modified().ok())
        .filter(|moved| moved.elapsed().unwrap_or_default() < period)
        .count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_is_completed_after_a_crash_at_any_step() {
        let states = ["state", "state-1"];
        for moved in 0..=states.len() {
            let root = tempfile::tempdir().unwrap();
            let member = root.path().join("member");
            let unfinished = root.path().join(UNFINISHED);
            fs::create_dir_all(&unfinished).unwrap();
            for (at, state) in states.iter().enumerate() {
                let parent = if at < moved { &unfinished } else { &member };
                fs::create_dir_all(parent.join(state).join("rows")).unwrap();
            }
            let directory = DataDir::open(root.path(), None).unwrap();
            finish(&directory).unwrap();
            for state in states {
                assert!(member.join("aside-1").join(state).join("rows").exists());
                assert!(!member.join(state).join("rows").exists());
            }
            assert_eq!(count_within(&directory, Duration::MAX), 1);
        }
    }
}
