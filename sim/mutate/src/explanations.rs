//! The reasons why mutations survive, from `survivors.txt`.

use std::collections::BTreeMap;

/// The class with which a reason begins. docs/testing/mutants.md defines them.
pub const CLASSES: [&str; 6] = ["equivalent", "redundant", "speed", "policy", "metrics", "gap"];

/// Returns the class of each key. In the file, each paragraph has keys, and then their indented reason.
pub fn parse(text: &str) -> Result<BTreeMap<&str, &str>, String> {
    let mut classes = BTreeMap::new();
    for paragraph in text.split("\n\n").filter(|paragraph| !paragraph.starts_with('#')) {
        let (keys, reason) = paragraph.split_once("\n  ").unwrap_or((paragraph, ""));
        let class = reason.split(':').next().filter(|class| CLASSES.contains(class)).ok_or_else(|| {
            format!("survivors.txt: add an indented reason that begins with one of {CLASSES:?} to:\n{keys}")
        })?;
        classes.extend(keys.lines().map(|key| (key, class)));
    }
    Ok(classes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_listed_survivor_has_a_reason() {
        assert_eq!(parse("a\nb\n  gap: none\n"), Ok([("a", "gap"), ("b", "gap")].into()));
        assert!(parse("a\n\nb\n  gap: none\n").is_err());
        parse(include_str!("../survivors.txt")).expect("the file is valid");
    }
}
