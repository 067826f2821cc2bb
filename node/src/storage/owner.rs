//! The file that names the member to which a data directory belongs.
//!
//! A member takes its id from its log. If it started with the log of another member, it would vote under that
//! member's id, and the cluster would reject the real member. This file stores the id a second time, so that
//! a start detects the wrong log.

use crate::storage::durable;
use crate::storage::error::{Result, failed};
use quorate_core::{storage::codec, types::MemberId};
use std::{fs, io, path::Path};

const NAME: &str = "member/owner";
/// The id with which this directory has last applied to a cluster (`--auto-join`).
const APPLICANT: &str = "member/applicant";
const VERSION: u8 = 1;

/// The error for the operator, if the log of `member` is in the data directory of another member.
///
/// # Errors
/// The file cannot be read.
pub fn conflict(root: &Path, member: MemberId) -> Result<Option<String>> {
    Ok(read(root)?.filter(|owner| *owner != member).map(|owner| {
        format!(
            "the write-ahead log belongs to member {member}, but {} names member {owner}. Nothing was \
             changed. Restore the log of member {owner} (check --wal-dir), or replace this member: run \
             `quorate member remove` and `quorate member add` (not with --auto-join), and start it with an empty data directory \
             (and an empty --wal-dir)",
            root.join(NAME).display()
        )
    }))
}

/// Makes `member` the owner.
///
/// # Errors
/// The file cannot be read or written.
pub fn record(root: &Path, member: MemberId) -> Result<()> {
    write_id(&root.join(NAME), member)
}

pub(crate) fn record_applicant(root: &Path, member: MemberId) -> Result<()> {
    write_id(&root.join(APPLICANT), member)
}

pub(crate) fn applicant(root: &Path) -> Result<Option<MemberId>> {
    read_id(&root.join(APPLICANT))
}

fn write_id(path: &Path, member: MemberId) -> Result<()> {
    if read_id(path)? == Some(member) {
        return Ok(());
    }
    durable::replace(path, &codec::encoded(VERSION, &member)).map_err(failed("write", path))
}

/// Returns `None` if the file is damaged or missing, as after an import. The id in the log is then trusted.
pub(crate) fn read(root: &Path) -> Result<Option<MemberId>> {
    read_id(&root.join(NAME))
}

fn read_id(path: &Path) -> Result<Option<MemberId>> {
    match fs::read(path) {
        Ok(bytes) => Ok(codec::decode(VERSION, &bytes, bytes.len()).ok().map(|(owner, _)| owner)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed("read", path)(error)),
    }
}
