//! The files of a stopped member in a temporary directory, so that reading them changes nothing.

use std::{fs, io, os::unix::fs::FileExt as _, path::Path};

/// Size of a read while a file is copied.
const COPIED_BYTES: usize = 256 << 10;

/// Makes the files of a state store available in another directory. Tables are linked, because fjall never
/// changes a table.
pub(super) fn link_files(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let path = entry.path();
        let target = to.join(entry.file_name());
        if path.is_dir() {
            link_files(&path, &target)?;
        } else if from.ends_with("tables") {
            std::os::unix::fs::symlink(std::path::absolute(&path)?, &target)?;
        } else {
            copy_sparse(&path, &target)?;
        }
    }
    Ok(())
}

/// Copies a file without allocating space for its zeros. A journal has its full size from the beginning.
fn copy_sparse(from: &Path, to: &Path) -> io::Result<()> {
    let source = fs::File::open(from)?;
    let target = fs::File::create(to)?;
    let length = source.metadata()?.len();
    target.set_len(length)?;
    let mut buffer = vec![0; COPIED_BYTES];
    for at in (0..length).step_by(COPIED_BYTES) {
        let count = usize::try_from(length - at).unwrap_or(usize::MAX).min(COPIED_BYTES);
        source.read_exact_at(&mut buffer[..count], at)?;
        if buffer[..count].iter().any(|byte| *byte != 0) {
            target.write_all_at(&buffer[..count], at)?;
        }
    }
    Ok(())
}
