//! The traces of 0.1.0-rc.1 in a data directory. It had no saved plans, but a marker for each kind of move, and a name
//! for each kind of files that it put aside. Its markers become plans here.

use crate::storage::{
    aside::Reason,
    data_dir::{self, states_in},
    error::Result,
    moves::Plan,
    unfinished::Unfinished,
    wal,
};
use std::path::{Path, PathBuf};

/// In `member`, while the way back to etcd moved the files of Quorate aside.
pub const LEAVING: &str = "quorate-leaving";
/// In `member` and the log, with the result of an import.
const IMPORTING: &str = "quorate-importing";
/// While one of these was in `member`, the log and the states were incomplete.
const INCOMPLETE: [(&str, Reason); 2] =
    [("aside.tmp", Reason::Replaced), ("restoring-backup", Reason::Unfinished)];

/// Completes the replacement of a member, or discards a restore. The marker goes aside with the rest.
pub(super) fn finish(root: &Path, log: &Path) -> Result<()> {
    for (marker, reason) in INCOMPLETE {
        let marker = root.join("member").join(marker);
        if marker.exists() {
            let mut plan = Plan::new(root, log, reason);
            plan.put_aside(wal::list(log)?.paths().chain(states_in(root)?).chain([marker]));
            plan.run()?;
        }
    }
    Ok(())
}

/// The folders with the states of replaced members.
pub(crate) fn replaced(root: &Path) -> Vec<PathBuf> {
    data_dir::files(&root.join("member"), |name| name.starts_with("aside-")).unwrap_or_default()
}

/// The database of etcd, if an import has moved it aside. That was its first move.
pub(crate) fn imported_database(root: &Path) -> Option<PathBuf> {
    let places = ["member.etcd/snap/db", "member/snap/aside-etcd/db"];
    places.into_iter().map(|place| root.join(place)).find(|path| path.exists())
}

/// The files of an import that was interrupted after its first move, and the moved database.
pub(crate) fn interrupted_import(root: &Path, log: &Path) -> Option<(Unfinished, PathBuf)> {
    let member = root.join("member");
    let moved = imported_database(root).filter(|_| member.join(IMPORTING).join("member").exists())?;
    Some((Unfinished::within(&member, Some(log), IMPORTING), moved))
}
