//! A snapshot that stays in its place. Each part is downloaded when it is read.

use super::{
    name::{Folder, Snapshot},
    store::Store,
};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use quorate_config::bucket_limits::{PIECE_BYTES, PIECES_AT_ONCE};
use quorate_etcd::FileBytes;
use quorate_node::storage::{
    encryption::{DataKey, sealed_file},
    error::failed,
};
use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    fs::{self, File},
    os::unix::fs::FileExt as _,
    sync::Arc,
};

#[derive(Debug)]
pub struct StoredSnapshot {
    store: Arc<Store>,
    folder: Folder,
    snapshot: Snapshot,
    tail: Bytes,
    /// At most [`PIECES_AT_ONCE`] parts; the last used one is last.
    cached: RefCell<VecDeque<(u64, Bytes)>>,
    spool: Option<RefCell<Spool>>,
}

/// The pages of etcd have no order, so its parts are kept in a temporary file, encrypted with a temporary key.
#[derive(Debug)]
struct Spool {
    file: File,
    key: DataKey,
    /// The offset and the length of each part.
    parts: BTreeMap<u64, (u64, u64)>,
}

impl StoredSnapshot {
    /// `tail` is the data of the last object.
    pub fn new(
        store: &Arc<Store>,
        folder: Folder,
        snapshot: Snapshot,
        tail: Bytes,
        is_etcd: bool,
    ) -> Result<Self> {
        let mut spool = None;
        if is_etcd && snapshot.parts > PIECES_AT_ONCE as u64 {
            let file =
                fs::create_dir_all(&store.work_dir).and_then(|()| tempfile::tempfile_in(&store.work_dir));
            let file = file.map_err(failed("create a file in", &store.work_dir))?;
            spool = Some(
                Spool { file, key: DataKey::new(&quorate_node::random()), parts: BTreeMap::new() }.into(),
            );
        }
        Ok(Self { store: Arc::clone(store), folder, snapshot, tail, cached: RefCell::default(), spool })
    }

    fn download(&self, number: u64) -> Result<Bytes> {
        let data = self.store.read(self.folder, self.snapshot.object(number))?.data;
        ensure!(data.len() == PIECE_BYTES, "part {number} of the snapshot has {} bytes", data.len());
        Ok(data)
    }

    fn read_part(&self, number: u64, start: usize, bytes: usize) -> Result<Bytes> {
        if number == self.snapshot.parts {
            return Ok(self.tail.slice(start..start + bytes));
        }
        if let Some(spool) = &self.spool {
            let Spool { file, key, parts } = &mut *spool.borrow_mut();
            if !parts.contains_key(&number) {
                let sealed = sealed_file::seal(key, 0, &self.download(number)?);
                let offset = (parts.len() * sealed.len()) as u64;
                file.write_all_at(&sealed, offset)
                    .map_err(failed("write a file in", &self.store.work_dir))?;
                parts.insert(number, (offset, sealed.len() as u64));
            }
            let (offset, length) = parts[&number];
            let read = sealed_file::read(
                key,
                |buffer, at| file.read_exact_at(buffer, offset + at),
                length,
                start as u64,
                bytes,
            );
            return Ok(read.context("cannot read a temporary file")?.into());
        }
        let mut cached = self.cached.borrow_mut();
        let known = cached.iter().position(|(known, _)| *known == number).and_then(|at| cached.remove(at));
        let part = known.map_or_else(|| self.download(number), |(_, part)| Ok(part))?;
        if cached.len() == PIECES_AT_ONCE {
            cached.pop_front();
        }
        cached.push_back((number, part.clone()));
        Ok(part.slice(start..start + bytes))
    }
}

impl FileBytes for StoredSnapshot {
    fn read(&self, offset: u64, bytes: usize) -> Result<Vec<u8>, String> {
        if offset.saturating_add(bytes as u64) > self.bytes() {
            return Err("the snapshot is too short".into());
        }
        let mut read = Vec::with_capacity(bytes);
        while read.len() < bytes {
            let at = offset + read.len() as u64;
            let number = at / PIECE_BYTES as u64;
            let start = (at % PIECE_BYTES as u64) as usize;
            let part = self.read_part(number, start, (bytes - read.len()).min(PIECE_BYTES - start));
            read.extend_from_slice(&part.map_err(|error| format!("{error:#}"))?);
        }
        Ok(read)
    }

    fn bytes(&self) -> u64 {
        self.snapshot.parts * PIECE_BYTES as u64 + self.tail.len() as u64
    }
}
