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
    for path in tree(folder)? {
        if !path.is_dir() && path.metadata()?.len() > 0 {
            files.push(path);
        }
    }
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

/// All files and folders below a folder, also empty ones, in the order of their paths.
pub fn tree(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            paths.extend(tree(&path)?);
        }
        paths.push(path);
    }
    paths.sort();
    Ok(paths)
}

/// The WAL segments in a data directory of Quorate, oldest first.
pub fn segments(data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = tree(&data_dir.join("member/wal"))?;
    files.retain(|path| path.extension().is_some_and(|extension| extension == "wal"));
    Ok(files)
}

/// The bytes of a file without the zeros at its end, which are most of a preallocated file.
pub fn content(path: &Path) -> io::Result<Vec<u8>> {
    const STEP_BYTES: u64 = 64 << 10;
    let (file, zeros) = (fs::File::open(path)?, vec![0; STEP_BYTES as usize]);
    let (mut end, mut bytes) = (file.metadata()?.len(), zeros.clone());
    while end > STEP_BYTES && file.read_exact_at(&mut bytes, end - STEP_BYTES).map(|()| bytes == zeros)? {
        end -= STEP_BYTES;
    }
    let mut bytes = vec![0; end as usize];
    file.read_exact_at(&mut bytes, 0)?;
    bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).map_or(0, |at| at + 1));
    Ok(bytes)
}

/// Each path of [`tree`], with the length and checksum of files. It shows whether a folder was changed.
pub fn fingerprint(folder: &Path) -> io::Result<Vec<(PathBuf, u64, u32)>> {
    let describe = |path: PathBuf| {
        if path.is_dir() {
            return Ok((path, 0, 0));
        }
        let (length, checksum) = (path.metadata()?.len(), crc32c::crc32c(&content(&path)?));
        Ok((path, length, checksum))
    };
    tree(folder)?.into_iter().map(describe).collect()
}
