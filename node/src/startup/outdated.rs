//! Remembers that a data directory is an old copy or a clone. Its peers may forget this, and each start raises its
//! incarnation, so a supervisor could otherwise restart it until it is accepted.

use super::applicant;
use crate::storage::{data_dir::DataDir, durable, error::failed};
use anyhow::Result;
use quorate_core::wal::Identity;
use std::{fs, io, path::Path};

/// Has the ids in its first line, so that it applies neither to a new member nor after a recovery.
const NAME: &str = "member/outdated";

fn first_line(Identity { cluster, member }: &Identity) -> String {
    format!("member {member} of cluster {cluster}\n")
}

/// A function that records a reason, and ends the process. With `auto_join`, a new member takes its place.
pub(super) fn ending(directory: &DataDir, identity: Identity, auto_join: bool) -> Box<dyn Fn(&str) + Send> {
    let path = directory.root().join(NAME);
    Box::new(move |reason| {
        if let Err(error) = durable::replace(&path, (first_line(&identity) + reason).as_bytes()) {
            tracing::error!(target: "quorate", %error, path = %path.display(), "cannot mark the data as an old copy");
        }
        if auto_join { applicant::start_again(identity.member) } else { crate::fatal(reason) }
    })
}

/// The reason why this data must not run as its member, if an earlier start has found one.
///
/// # Errors
/// The file cannot be read.
pub fn reason(root: &Path, identity: &Identity) -> Result<Option<String>> {
    let path = root.join(NAME);
    let text = match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(failed("read", &path))?,
    };
    let reason = text.strip_prefix(&first_line(identity));
    Ok(reason.map(|reason| format!("{reason}. If this is now the newest data, delete {}", path.display())))
}
