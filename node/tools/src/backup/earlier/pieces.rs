//! A directory of the second format in a bucket.
//!
//! ```text
//!  PREFIX/head                 names the pieces of all files
//!  PREFIX/pieces/TURN-NUMBER   a part of a file, or the list of older files
//! ```

use super::HISTORY;
use crate::backup::store::Store;
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use quorate_node::storage::error::failed;
use serde::Deserialize;
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::Write as _,
};
use tempfile::TempDir;
use xxhash_rust::xxh3::xxh3_64;

#[derive(Deserialize)]
struct Piece {
    id: (u64, u64),
    hash: u64,
}

#[derive(Deserialize)]
enum Stored {
    Pieces(Vec<Piece>),
    Text(String),
}

#[derive(Deserialize)]
struct Head {
    /// The files at an earlier time.
    older: Option<Piece>,
    /// The changes since then. `None` is a deleted file.
    recent: BTreeMap<String, Option<Stored>>,
}

/// Copies all files to TMPDIR, encrypted as they are. `None` without a head.
pub fn download(store: &Store) -> Result<Option<TempDir>> {
    let Some(head) = store.place.get("head")? else { return Ok(None) };
    let Head { older, recent } = serde_json::from_slice(&head)
        .with_context(|| format!("{}/head is damaged, or from another program", store.location))?;
    let mut files = BTreeMap::new();
    if let Some(older) = older {
        files = serde_json::from_slice(
            &get(store, &older)?.context("the list of older files is missing or damaged")?,
        )?;
    }
    files.extend(recent);
    let root = tempfile::tempdir().context("cannot create a directory in TMPDIR")?;
    for (name, stored) in files {
        let Some((stored, (folder, file))) = stored.zip(name.split_once('/')) else { continue };
        // The names come from the bucket, so they must not lead out of the directory.
        let is_plain = super::number_after(HISTORY, folder).is_some() && !file.contains('/');
        ensure!(is_plain, "{}/head names the unknown file {name:?}", store.location);
        let path = root.path().join(&name);
        let created = fs::create_dir_all(root.path().join(folder)).and_then(|()| File::create(&path));
        let mut file = created.map_err(failed("create", &path))?;
        let mut write = |bytes: &[u8]| file.write_all(bytes).map_err(failed("write", &path));
        match stored {
            Stored::Text(text) => write(text.as_bytes())?,
            Stored::Pieces(pieces) => {
                for piece in pieces {
                    // The reader then finds damage, which costs only the moments that need this file.
                    write(&get(store, &piece)?.unwrap_or_else(|| vec![u8::MAX; 64].into()))?;
                }
            }
        }
    }
    Ok(Some(root))
}

/// `None` if the piece is missing or damaged.
fn get(store: &Store, &Piece { id: (turn, number), hash }: &Piece) -> Result<Option<Bytes>> {
    Ok(store.place.get(&format!("pieces/{turn}-{number}"))?.filter(|bytes| xxh3_64(bytes) == hash))
}
