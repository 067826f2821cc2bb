//! Saved schedules in `sim/regressions`, each of which once found a bug and was shrunk to what the bug needs.
//! Tests run them on the normal code, where all checks must pass. Each schedule also names a mutant. The
//! campaign runs the schedule with this mutant, and then a check must fail.

pub use crate::campaign::shrink::neighbour;
use crate::faults::schedule::Schedule;
use std::path::Path;

/// All saved schedules with their file names, in order of names.
///
/// # Errors
/// A file cannot be read, or is not a schedule.
pub fn saved() -> Result<Vec<(String, Schedule)>, String> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("regressions");
    let failed = |error: std::io::Error| format!("{}: {error}", directory.display());
    let mut saved = Vec::new();
    for entry in directory.read_dir().map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        saved.push((name, Schedule::load(&path)?));
    }
    saved.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(saved)
}
