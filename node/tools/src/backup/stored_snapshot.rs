//! A snapshot that stays in its bucket. Each piece is downloaded when it is first read.

use super::bucket::{Bucket, Piece, PieceId};
use anyhow::Result;
use quorate_etcd::{Database, EtcdState, FileBytes};
use quorate_node::storage::encryption::{FileKey, sealed_file};
use std::{cell::RefCell, collections::BTreeSet, fs::File, io, os::unix::fs::FileExt as _, path::Path};
use tokio::{runtime::Handle, task::spawn_blocking};

/// Reads everything except the keys, which fill most pieces. `folder` is for a temporary file.
pub(super) async fn state(
    bucket: Bucket,
    pieces: Vec<Piece>,
    key: FileKey,
    folder: &Path,
) -> Result<EtcdState> {
    let (file, file_bytes) =
        (tempfile::tempfile_in(folder)?, pieces.iter().map(|piece| piece.bytes).sum::<u64>());
    let snapshot = StoredSnapshot { bucket, pieces, key, file, file_bytes, fetched: RefCell::default() };
    Ok(spawn_blocking(move || EtcdState::read(&Database::open(snapshot)?)).await??)
}

struct StoredSnapshot {
    bucket: Bucket,
    pieces: Vec<Piece>,
    key: FileKey,
    /// Has holes in place of the pieces that are not in `fetched`.
    file: File,
    file_bytes: u64,
    fetched: RefCell<BTreeSet<PieceId>>,
}

impl StoredSnapshot {
    fn fill(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let (mut start, end) = (0_u64, offset.saturating_add(buffer.len() as u64));
        for piece in &self.pieces {
            if start < end && offset < start + piece.bytes && !self.fetched.borrow().contains(&piece.id) {
                let bytes = Handle::current().block_on(self.bucket.get(*piece)).map_err(io::Error::other)?;
                self.file.write_all_at(&bytes, start)?;
                self.fetched.borrow_mut().insert(piece.id);
            }
            start += piece.bytes;
        }
        self.file.read_exact_at(buffer, offset)
    }
}

impl FileBytes for StoredSnapshot {
    fn read(&self, offset: u64, bytes: usize) -> Result<Vec<u8>, String> {
        let read = if let Some(key) = &self.key {
            sealed_file::read(key, |buffer, at| self.fill(buffer, at), self.file_bytes, offset, bytes)
        } else {
            let mut read = vec![0_u8; bytes];
            self.fill(&mut read, offset).map(|()| read)
        };
        read.map_err(|error| error.to_string())
    }

    fn bytes(&self) -> u64 {
        if self.key.is_some() { sealed_file::plain_bytes(self.file_bytes) } else { self.file_bytes }
    }
}
