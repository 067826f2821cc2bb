//! An encrypted snapshot. Each block is sealed with its number, so that it can be read alone. The snapshot's own
//! digest, which is encrypted too, detects missing blocks and those of other files.

use super::{DataKey, OVERHEAD_BYTES};
use quorate_core::wal::Cipher as _;
use quorate_etcd::PAGE_BYTES;
use std::io;

/// Plain bytes in each block but the last.
pub const BLOCK_BYTES: usize = PAGE_BYTES;
const SEALED_BYTES: usize = BLOCK_BYTES + OVERHEAD_BYTES;

/// Encrypts the part of a file that begins at the plain `offset`, a multiple of [`BLOCK_BYTES`].
#[must_use]
pub fn seal(key: &DataKey, offset: u64, plain: &[u8]) -> Vec<u8> {
    let mut sealed = Vec::with_capacity(plain.len().div_ceil(BLOCK_BYTES) * SEALED_BYTES);
    for (number, block) in (offset / BLOCK_BYTES as u64..).zip(plain.chunks(BLOCK_BYTES)) {
        let start = sealed.len();
        sealed.extend_from_slice(block);
        key.seal(&number.to_le_bytes(), &mut sealed, start);
    }
    sealed
}

/// The plain length of a file.
#[must_use]
pub const fn plain_bytes(file_bytes: u64) -> u64 {
    file_bytes.saturating_sub(file_bytes.div_ceil(SEALED_BYTES as u64) * OVERHEAD_BYTES as u64)
}

/// Reads `bytes` plain bytes from the plain `offset` on. `fill` reads sealed bytes at an offset of the file.
///
/// # Errors
/// The file is too short or was changed, or the disk fails.
pub fn read(
    key: &DataKey,
    fill: impl FnOnce(&mut [u8], u64) -> io::Result<()>,
    file_bytes: u64,
    offset: u64,
    bytes: usize,
) -> io::Result<Vec<u8>> {
    if offset.saturating_add(bytes as u64) > plain_bytes(file_bytes) {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let first = offset / BLOCK_BYTES as u64;
    let skipped = (offset % BLOCK_BYTES as u64) as usize;
    let start = first * SEALED_BYTES as u64;
    let left = usize::try_from(file_bytes - start).unwrap_or(usize::MAX);
    let mut sealed = vec![0; left.min((skipped + bytes).div_ceil(BLOCK_BYTES) * SEALED_BYTES)];
    fill(&mut sealed, start)?;
    let mut plain = Vec::with_capacity(sealed.len());
    for (number, block) in (first..).zip(sealed.chunks(SEALED_BYTES)) {
        let changed =
            || io::Error::other(format!("block {number} cannot be decrypted: the file was changed"));
        plain.extend_from_slice(&key.open(&number.to_le_bytes(), block).ok_or_else(changed)?);
    }
    plain.truncate(skipped + bytes);
    plain.drain(..skipped);
    Ok(plain)
}
