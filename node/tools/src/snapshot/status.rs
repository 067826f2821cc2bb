//! Verifies a snapshot and prints a summary.

use super::{
    format::{Cell, show},
    spans::Contents,
};
use crate::{
    backup::{place::Place, store::Store},
    etcdctl::page::Format,
    output::{etcd_size, print},
};
use anyhow::{Context as _, Result, ensure};
use clap::Args;
use quorate_etcd::{Database, Summary};
use quorate_node::import::DatabaseFile;
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct Options {
    /// Snapshot file, or directory or s3://BUCKET/PREFIX of `quorate backup`
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// File with the master keys, if `quorate backup` ran with --encryption-key-file
    #[arg(long, value_name = "FILE")]
    encryption_key_file: Option<PathBuf>,
}

pub fn run(options: &Options, format: Format) -> Result<()> {
    if Place::is_at(&options.file) {
        let store =
            Store::open(&options.file, options.encryption_key_file.as_deref(), &std::env::temp_dir())?;
        let contents = Contents::read(&store)?;
        ensure!(!contents.spans.is_empty() || !contents.damage.is_empty(), store.no_backup());
        print(&match format {
            Format::Json => format!("{}\n", contents.json()),
            _ => contents.table(),
        })?;
        ensure!(contents.damage.is_empty(), contents.damage.join("\n"));
        return Ok(());
    }
    let summary =
        summarise(DatabaseFile::open(&options.file)?).with_context(|| options.file.display().to_string())?;
    Ok(print(&show(&cells(summary), format))?)
}

/// Checks the digest, if there is one, and every row.
fn summarise(file: DatabaseFile) -> Result<Summary> {
    let has_digest = file.has_digest();
    let database = Database::open(file)?;
    if has_digest {
        database.file().check_digest()?;
    }
    Ok(database.summarise()?)
}

fn cells(Summary { hash, revision, keys, bytes, version }: Summary) -> [Cell; 5] {
    [
        Cell::new("hash", "Hash", "HASH", hash).shown_as(format!("{hash:x}")),
        Cell::new("revision", "Revision", "REVISION", revision.0),
        Cell::new("totalKey", "Keys", "TOTAL KEYS", keys),
        Cell::new("totalSize", "Size", "TOTAL SIZE", bytes).shown_as(etcd_size(bytes)),
        Cell::new("version", "Version", "VERSION", version),
    ]
}
