//! Computes the hash that etcd returns for the keys in a snapshot. The file is only read.

use super::format::{Cell, show};
use crate::{etcdctl::page::Format, output::print};
use anyhow::{Result, anyhow};
use clap::Args;
use quorate_core::types::Revision;
use quorate_etcd::KvSummary;
use quorate_node::import::DatabaseFile;
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct Options {
    /// Snapshot file, or a copy of etcd's member/snap/db
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Newest revision to include (default: all)
    #[arg(long, value_name = "REVISION", default_value_t = 0, hide_default_value = true)]
    rev: i64,
}

pub fn run(options: &Options, format: Format) -> Result<()> {
    let failed = |error: String| anyhow!("{}: {error}", options.file.display());
    let database = DatabaseFile::database(&options.file, None)?;
    let KvSummary { hash, revision, compact_revision } =
        database.hash_kv(Revision(options.rev)).map_err(failed)?;
    let cells = [
        Cell::new("hash", "Hash", "HASH", hash),
        Cell::new("hashRevision", "Hash revision", "HASH REVISION", revision.0),
        Cell::new("compactRevision", "Compact revision", "COMPACT REVISION", compact_revision.0),
    ];
    Ok(print(&show(&cells, format))?)
}
