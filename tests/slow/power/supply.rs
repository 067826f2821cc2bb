//! Controls the simulated power of processes.

use anyhow::Result;
use harness::programs::compile;
use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};
use tempfile::TempDir;

const SOURCE: &str = include_str!("unsynced.c");

/// The compiled library `unsynced.c`, and the file that controls it.
#[derive(Debug)]
pub struct PowerSupply {
    /// Lies below `target`, because a temporary folder in memory may forbid programs.
    pub folder: TempDir,
    library: PathBuf,
    switch: PathBuf,
}

impl PowerSupply {
    /// Compiles the library.
    ///
    /// # Errors
    /// There is no C compiler, or the folder is not writable.
    pub fn new() -> Result<Self> {
        let folder = TempDir::new_in(env!("CARGO_TARGET_TMPDIR"))?;
        let [library, switch] = ["unsynced.so", "switch"].map(|name| folder.path().join(name));
        compile(SOURCE, &["-shared", "-fPIC", "-pthread"], &library)?;
        let supply = Self { folder, library, switch };
        supply.reset()?;
        Ok(supply)
    }

    /// Restores the power, and resets the counter of syncs, which all processes share. No process may run.
    pub fn reset(&self) -> std::io::Result<()> {
        self.fail_at(0)
    }

    /// Kills each process before its next file change. Unlike a signal, this never separates a change from
    /// its note.
    pub fn cut(&self) -> std::io::Result<()> {
        File::options().write(true).open(&self.switch)?.write_all_at(&[1], 8)
    }

    /// As [`Self::reset`]. The sync with this number fails, and later syncs do not write the affected data.
    pub fn fail_at(&self, sync: u64) -> std::io::Result<()> {
        fs::write(&self.switch, [0, 0, sync].map(u64::to_le_bytes).concat())
    }

    /// Number of requested syncs since the last reset.
    pub fn syncs(&self) -> std::io::Result<u64> {
        let mut number = [0; 8];
        File::open(&self.switch)?.read_exact_at(&mut number, 0)?;
        Ok(u64::from_le_bytes(number))
    }

    /// Environment variables for a process on the simulated disk `disk`. The library records changes that a
    /// power cut can undo in `undo`.
    pub fn environment(&self, disk: &Path, undo: &Path) -> Vec<(String, String)> {
        [
            ("LD_PRELOAD", self.library.as_path()),
            ("POWER_DISK", disk),
            ("POWER_UNDO", undo),
            ("POWER_SWITCH", &self.switch),
        ]
        .map(|(name, path)| (name.to_owned(), path.display().to_string()))
        .into()
    }
}
