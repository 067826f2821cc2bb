//! Saved schedules in `sim/regressions`, each of which once found a bug and was shrunk to what the bug needs.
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

    /// The texts between backticks in the item of the list that begins with this label.
    fn values<'a>(section: &'a str, label: &str) -> Vec<&'a str> {
        let item = section.split("\n- ").find(|item| item.starts_with(label)).unwrap_or_default();
        item.split('`').skip(1).step_by(2).collect()
    }

    #[test]
    fn page_of_bugs_names_schedules_mutants_and_fixes_that_exist() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let read = |path: &str| std::fs::read_to_string(root.join(path)).expect(path);
        let page = read("docs/testing/bugs.md");
        let sections: Vec<&str> = page.split("\n### ").skip(1).collect();
        assert!(sections.len() >= 10, "{} bugs", sections.len());
        for section in sections {
            let title = section.lines().next().unwrap_or_default();
            let items = ["Mutant:", "Schedule:", "Fix:"].map(|label| values(section, label));
            let [[mutant, ..], [file, ..], [.., function, code]] = items.each_ref().map(Vec::as_slice) else {
                panic!("a bug needs a mutant, a schedule, and the function and file of its fix: {section}");
            };
            assert!(
                read(&format!("sim/mutants/{mutant}.yaml")).contains(code),
                "{title}: {mutant} has moved"
            );
            assert_eq!(*file, format!("sim/regressions/{mutant}.jsonl"), "{title}");
            let schedule = Schedule::load(&root.join(file)).expect(title);
            assert_eq!(schedule.mutant.as_deref(), Some(*mutant), "{title}");
            assert!(section.contains(&format!("sim --regression {mutant}\n")), "{title}: wrong command");
            let code = read(code);
            let is_defined = ['(', '<'].iter().any(|next| code.contains(&format!("fn {function}{next}")));
            assert!(is_defined, "{title}: {function} has moved");
        }
    }
}
