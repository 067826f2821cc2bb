//! Lists, copies and damages the files of data directories.

use crate::{programs, random::Random};
use anyhow::Result;
use std::{
    fs, io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    process::Command,
};

/// Size of a read while a used byte is searched.
const BLOCK_BYTES: usize = 4_096;

/// All files below a folder that are not empty, in the order of their paths.
pub fn list(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            files.extend(list(&path)?);
        } else if path.metadata()?.len() > 0 {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// Copies a data directory, replacing an existing copy.
pub fn copy(from: &Path, to: &Path) -> Result<()> {
    if to.exists() {
        fs::remove_dir_all(to)?;
    }
    programs::output(Command::new("cp").args(["-a", "--sparse=always"]).arg(from).arg(to)).map(drop)
}

/// The offset of a random byte that is not zero, in a random block; `None` if the chosen block has none.
pub fn used_byte(path: &Path, random: &mut Random) -> Result<Option<u64>> {
    let file = fs::File::open(path)?;
    let length = file.metadata()?.len();
    let start = random.below(length.div_ceil(BLOCK_BYTES as u64)) * BLOCK_BYTES as u64;
    let mut block = vec![0; usize::try_from(length - start)?.min(BLOCK_BYTES)];
    file.read_exact_at(&mut block, start)?;
    if block == [0; BLOCK_BYTES] {
        return Ok(None);
    }
    let used: Vec<u64> = (start..).zip(&block).filter(|(_, byte)| **byte != 0).map(|(at, _)| at).collect();
    Ok((!used.is_empty()).then(|| random.of(&used)))
}

/// Flips one bit of the byte at `offset`.
pub fn flip(path: &Path, offset: u64, bit: u64) -> io::Result<()> {
    let file = fs::File::options().read(true).write(true).open(path)?;
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset)?;
    file.write_all_at(&[byte[0] ^ 1 << bit], offset)
}
