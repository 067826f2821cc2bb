//! Remembers that the directory of `--backup-to` has had a backup. If it is empty later, its volume is probably not
//! mounted, and a new backup there would be lost with the machine. Each member remembers it, because each may lead.

use super::{INTERVAL, Supervisor};
use crate::storage::durable;
use quorate_web::backend::Backend as _;
use std::{
    fs,
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf, absolute},
};
use tokio::{task::spawn_blocking, time::sleep};

impl Supervisor {
    /// The file has the absolute path of the directory.
    fn note_of_volume(&self) -> PathBuf {
        self.config.data_dir.join("quorate-backup-place")
    }

    pub(super) fn has_seen_backup(&self, to: &str) -> bool {
        let noted = fs::read(self.note_of_volume()).ok();
        noted.zip(absolute(to).ok()).is_some_and(|(noted, to)| noted == to.as_os_str().as_bytes())
    }

    pub(super) async fn remember_volume(self, to: String) {
        while !to.contains("://") && !self.has_seen_backup(&to) {
            sleep(INTERVAL).await;
            let Some(lineage) = self.backend.current().lineage().id else { continue };
            let (note, to) = (self.note_of_volume(), to.clone());
            // A network file system may block. After an error, the next round tries again.
            let _ = spawn_blocking(move || {
                if has_folder(to.as_ref(), &format!("{lineage}-")) {
                    durable::replace(&note, absolute(to)?.as_os_str().as_bytes())?;
                }
                std::io::Result::Ok(())
            })
            .await;
        }
    }
}

fn has_folder(directory: &Path, prefix: &str) -> bool {
    let mut entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.any(|entry| entry.file_name().as_bytes().starts_with(prefix.as_bytes()))
}
