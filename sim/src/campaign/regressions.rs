//! Saved schedules in `sim/regressions`, each of which was shrunk to the faults that a bug needs, or written with them.
//! Tests run them on the normal code, where all checks must pass. Each schedule also names a mutant. The
//! campaign tries the schedule with this mutant before it searches seeds.

use crate::faults::schedule::Schedule;
use std::{collections::BTreeMap, path::Path};

/// All saved schedules by their file names.
///
/// # Errors
/// A file cannot be read, or is not a schedule.
pub fn saved(repository: &str) -> Result<BTreeMap<String, Schedule>, String> {
    let directory = Path::new(repository).join("sim/regressions");
    let failed = |error: std::io::Error| format!("{}: {error}", directory.display());
    let mut saved = BTreeMap::new();
    for entry in directory.read_dir().map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        saved.insert(name, Schedule::load(&path)?);
    }
    Ok(saved)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_regression_has_the_name_of_a_mutant_that_exists() {
        let root = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
        let saved = saved(root).unwrap();
        assert!(saved.len() >= 10, "{} regressions", saved.len());
        for (file, schedule) in saved {
            let mutant = schedule.mutant.expect(&file);
            assert!(file.starts_with(&mutant), "{file} plants {mutant}");
            assert!(Path::new(root).join(format!("sim/mutants/{mutant}.yaml")).exists(), "{file}");
        }
    }
}
