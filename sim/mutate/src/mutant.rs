//! A hand-written bug in `sim/mutants`, and the edits that put it behind a switch.

use crate::{mutation::Edit, workspace::read};
use serde::Deserialize;
use std::{ops::Range, path::Path};

const NEW_OR_ADD: &str = "a change needs either `new` or `add`";

/// The content of `sim/mutants/NAME.yaml`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mutant {
    #[serde(skip)]
    pub name: String,
    pub harm: String,
    /// For a bug that simulated clusters rarely show: the test in `core/tests` that must fail, such as
    /// `properties::wal::a_cut_segment_is_rejected`.
    /// For a bug of the client: `recipes::` and the test in `node/client/tests/simulated`.
    /// For a bug that needs certain messages to be lost: `exploration`, with a row in `sim/src/explore/mutants.rs`.
    pub test: Option<String>,
    pub changes: Vec<Change>,
}

/// `after` and `old` together must occur exactly once in the file. White space is not compared.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Change {
    /// From the root of the repository.
    pub file: String,
    #[serde(default)]
    after: String,
    old: String,
    /// Replaces `old` while the mutant is planted. Both are expressions, or both are statements.
    new: Option<String>,
    /// Follows `old` even while the mutant is not planted: a field or a function that another change needs.
    add: Option<String>,
}

impl Mutant {
    /// In the order of their names, which is the order of their switches.
    pub fn read_all(root: &Path) -> Result<Vec<Self>, String> {
        let failed = |error| format!("cannot read sim/mutants: {error}");
        let mut mutants = Vec::new();
        for entry in root.join("sim/mutants").read_dir().map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            let mutant = serde_saphyr::from_str(&read(&path)?)
                .map_err(|error| format!("{}: {error}", path.display()))?;
            mutants.push(Self { name: path.file_stem().unwrap_or_default().display().to_string(), ..mutant });
        }
        mutants.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(mutants)
    }
}

impl Change {
    /// The old text stays in its place, so several mutants can change the same text.
    pub fn edits(&self, switch: usize, text: &str) -> Result<Vec<Edit>, String> {
        let Range { start, end } = self.find(text)?;
        let (open, close) = if self.old.ends_with(';') { ("", " }") } else { ("(", " })") };
        match (&self.new, &self.add) {
            (Some(new), None) => Ok(vec![
                Edit::Open(start, format!("{open}if crate::switches::hit({switch}) {{ {new} }} else {{ ")),
                Edit::Close(end, close),
            ]),
            (None, Some(add)) => Ok(vec![Edit::Open(end, add.clone())]),
            _ => Err(NEW_OR_ADD.into()),
        }
    }

    /// The text with this change, without a switch.
    pub fn applied_to(&self, text: &str) -> Result<String, String> {
        let Range { start, end } = self.find(text)?;
        match (&self.new, &self.add) {
            (Some(new), None) => Ok([&text[..start], new, &text[end..]].concat()),
            (None, Some(add)) => Ok([&text[..end], add, &text[end..]].concat()),
            _ => Err(NEW_OR_ADD.into()),
        }
    }

    fn find(&self, text: &str) -> Result<Range<usize>, String> {
        let squeeze = |text: &str| text.split_ascii_whitespace().collect::<String>();
        let (after, old) = (squeeze(&self.after), squeeze(&self.old));
        let found: Vec<_> =
            squeeze(text).match_indices(&format!("{after}{old}")).map(|(at, _)| at + after.len()).collect();
        let positions: Vec<_> =
            (0..text.len()).filter(|at| !text.as_bytes()[*at].is_ascii_whitespace()).collect();
        match found[..] {
            [at] if !old.is_empty() => Ok(positions[at]..positions[at + old.len() - 1] + 1),
            _ => Err(format!(
                "`{}` occurs {} times in {}, not once: correct `old`, or put the text before it into `after`",
                self.old,
                found.len(),
                self.file
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        mutation::apply,
        root,
        workspace::{later_release, with_mutants},
    };

    #[test]
    fn the_old_text_of_each_mutant_occurs_exactly_once() {
        let files = with_mutants(root()).unwrap_or_else(|error| panic!("{error}"));
        for (path, text) in files.iter().filter(|(_, text)| text.contains("switches::hit(")) {
            syn::parse_file(text).unwrap_or_else(|error| {
                panic!("a mutant breaks {path}:{}: {error}", error.span().start().line)
            });
        }
    }

    #[test]
    fn the_patch_of_the_later_release_applies() {
        for (path, text) in later_release(root()).unwrap_or_else(|error| panic!("{error}")) {
            syn::parse_file(&text).unwrap_or_else(|error| panic!("the patch breaks {path}: {error}"));
        }
    }

    #[test]
    fn a_change_needs_one_place_and_keeps_the_old_text() {
        let text = "f(a <\n b); g(a < b);";
        let edits = |fields| {
            serde_saphyr::from_str::<Change>(&format!("{{ file: f, new: c, {fields} }}"))
                .unwrap()
                .edits(7, text)
        };
        assert!(edits("old: a < b").unwrap_err().contains("2 times"));
        assert!(edits("old: a > b").unwrap_err().contains("0 times"));
        assert_eq!(
            apply(text, edits("after: f(, old: a < b").unwrap().iter().map(|edit| (7, edit))),
            "f((if crate::switches::hit(7) { c } else { a <\n b })); g(a < b);"
        );
    }
}
