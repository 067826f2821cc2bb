//! Changes of files and names that survive a power failure.
//!
//! A new file is durable only after two syncs: of its content, and of the directory that has its name. So the
//! order is always: write, sync the file, rename it, sync the directory.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    thread,
};

/// Syncs that [`sync_together`] runs at once. Each takes a thread and a file descriptor.
const SYNCS_AT_ONCE: usize = 10;

/// Replaces a file. After a crash, the file has either its old or its new content.
///
/// # Errors
/// The disk fails. The old content may remain.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let unfinished = path.with_extension("tmp");
    let mut file = File::create(&unfinished)?;
    file.write_all(content)?;
    file.sync_all()?;
    rename(&unfinished, path)
}

/// Renames a file or directory whose content is synced. Repeating this after an interruption does no harm.
///
/// # Errors
/// The disk fails, or neither path exists.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(from, to) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && to.exists() => {}
        renamed => renamed?,
    }
    sync_name(to)
}

/// Makes the name of a file or directory durable: created, renamed or deleted.
///
/// # Errors
/// The disk fails.
pub fn sync_name(path: &Path) -> io::Result<()> {
    sync_directory(parent(path))
}

/// Makes all names in a directory durable.
///
/// # Errors
/// The disk fails.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Syncs files and directories in no particular order. A disk serves concurrent syncs in about the time of one.
///
/// # Errors
/// The disk fails, or a thread cannot be started.
pub fn sync_together(paths: &[PathBuf]) -> io::Result<()> {
    paths.chunks(SYNCS_AT_ONCE).try_for_each(|paths| {
        together(paths.iter().map(|path| move || File::open(path)?.sync_all()), || Ok(()))
    })
}

/// Runs each of `others` on a thread of its own, and `own` on this one.
pub(super) fn together<T, E: From<io::Error> + Send>(
    others: impl IntoIterator<Item = impl FnOnce() -> Result<(), E> + Send>,
    own: impl FnOnce() -> Result<T, E>,
) -> Result<T, E> {
    thread::scope(|scope| {
        let start = |work| thread::Builder::new().name("sync".into()).spawn_scoped(scope, work);
        let threads = others.into_iter().map(start).collect::<io::Result<Vec<_>>>()?;
        let result = own();
        for thread in threads {
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        }
        result
    })
}

/// The directory that has the name of a file or directory.
#[must_use]
pub fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacing_a_file_leaves_only_the_new_content() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key");
        for content in ["old", "new"] {
            replace(&path, content.as_bytes()).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), content);
        }
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_rename_can_be_repeated_but_needs_one_of_the_names() {
        let directory = tempfile::tempdir().unwrap();
        let from = directory.path().join("from");
        let to = directory.path().join("to");
        assert_eq!(rename(&from, &to).unwrap_err().kind(), io::ErrorKind::NotFound);
        fs::create_dir(&from).unwrap();
        rename(&from, &to).unwrap();
        rename(&from, &to).unwrap();
        assert!(to.is_dir() && !from.exists());
    }

    #[test]
    fn a_name_without_a_directory_belongs_to_the_current_one() {
        assert_eq!(parent(Path::new("backup.db")), Path::new("."));
        assert_eq!(parent(Path::new("data/backup.db")), Path::new("data"));
    }
}
