//! Files and folders of other programs in a state store, such as `@eaDir` or `.nfs0001`. fjall panics on some of
//! them, takes others for damage, and deletes a few. So they are moved away before it opens the store.

use super::{StateError, failed};
use crate::storage::{
    aside::{self, Reason},
    durable,
};
use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// Moves each stray into a folder of its own, because two may have one name.
pub(super) fn move_aside(store: &Path) -> Result<(), StateError> {
    for stray in find(store).map_err(failed("list the files of", store))? {
        let target = aside::put(&stray, durable::parent(store), Reason::Stray).map_err(|error| {
            StateError::Failed(format!(
                "{} does not belong to Quorate, and cannot be moved away: {error}; remove or hide it",
                stray.display()
            ))
        })?;
        tracing::warn!(
            target: "quorate", from = %stray.display(), to = %target.display(),
            "moved a file or folder of another program out of the state store"
        );
    }
    Ok(())
}

fn find(store: &Path) -> io::Result<Vec<PathBuf>> {
    let mut strays = Vec::new();
    // Returns the entries of a folder that do no harm.
    let mut sort_out = |folder: &Path, is_harmless: fn(&str, &Path) -> bool| -> io::Result<Vec<PathBuf>> {
        let mut harmless = Vec::new();
        for entry in folder.is_dir().then(|| fs::read_dir(folder)).transpose()?.into_iter().flatten() {
            let path = entry?.path();
            let name = path.file_name().and_then(|name| name.to_str());
            if name.is_some_and(|name| is_harmless(name, &path)) { &mut harmless } else { &mut strays }
                .push(path);
        }
        Ok(harmless)
    };
    let in_store = sort_out(store, |name, path| {
        let is_journal = name.strip_suffix(".jnl").is_some_and(is_number) && !path.is_dir();
        is_journal || !path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("jnl"))
    })?;
    // Such a link may lead to data, so it is no stray, but fjall would panic.
    if let Some(link) = in_store
        .iter()
        .find(|path| path.extension() == Some("jnl".as_ref()) && (path.is_symlink() || !path.is_file()))
    {
        return Err(io::Error::other(format!("the journal {} must be a regular file", link.display())));
    }
    for keyspace in sort_out(&store.join("keyspaces"), |name, _| is_number(name))? {
        sort_out(&keyspace, |name, _| name != "blobs" && name.strip_prefix('v').is_none_or(is_number))?;
        sort_out(&keyspace.join("tables"), |name, path| is_number(name) && !path.is_dir())?;
    }
    Ok(strays)
}

/// Whether fjall would write a number like this.
fn is_number(name: &str) -> bool {
    name.parse::<u64>().is_ok_and(|number| number.to_string() == name)
}
