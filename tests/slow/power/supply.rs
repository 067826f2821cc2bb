//! Controls the simulated power of processes.

use anyhow::Result;
use harness::programs::compile;
use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

const SOURCE: &str = include_str!("unsynced.c");

/// The compiled library `unsynced.c`, and the file that controls it.
#[derive(Debug)]
pub struct PowerSupply {
    library: PathBuf,
    switch: PathBuf,
}

impl PowerSupply {
    /// Compiles the library into a folder.
    ///
    /// # Errors
    /// There is no C compiler, or the folder is not writable.
    pub fn new(folder: &Path) -> Result<Self> {
        let library = folder.join("unsynced.so");
        compile(SOURCE, &["-shared", "-fPIC", "-pthread"], &library)?;
        let supply = Self { library, switch: folder.join("switch") };
        supply.cut_at(0)?;
        Ok(supply)
    }

    /// Resets the counter of syncs, which all processes share. The process that requests the sync with this
    /// number is killed before the sync happens, and the others at their next file change. 0 disables the
    /// cut.
    pub fn cut_at(&self, sync: u64) -> std::io::Result<()> {
        fs::write(&self.switch, [0, sync, 0].map(u64::to_le_bytes).concat())
    }

    /// Resets the counter of syncs. The sync with this number fails, and later syncs do not write the
    /// affected data.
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
