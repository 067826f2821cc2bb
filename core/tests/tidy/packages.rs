//! Checks the dependencies and features of the packages.

use crate::document;
use std::collections::{BTreeMap, BTreeSet};

/// Dependencies allowed in `core`: data structures and arithmetic, no I/O.
const CORE_DEPENDENCIES: [&str; 8] =
    ["arrayvec", "bytes", "crc32c", "postcard", "rand_chacha", "rand_core", "serde", "serde_bytes"];

/// Each package with the packages that it must not depend on, directly or indirectly. The checker of
/// histories stays independent of the product, and the product is built without the simulator.
const UNREACHABLE: [(&str, &[&str]); 4] = [
    ("quorate-checker", &["quorate-core", "quorate-web", "node", "madsim"]),
    ("quorate-core", &["quorate-web", "node", "madsim", "tokio"]),
    ("quorate-web", &["node", "madsim", "quorate-checker"]),
    ("node", &["madsim", "sim", "quorate-checker"]),
];

/// Names listed below one `[header]` of a manifest.
fn manifest_names(path: &str, header: &str) -> BTreeSet<String> {
    let text = document(path);
    let section = text
        .lines()
        .skip_while(|line| line.trim() != header)
        .skip(1)
        .take_while(|line| !line.starts_with('['));
    let named = section
        .filter(|line| !line.trim_start().starts_with('#'))
        .filter_map(|line| line.split(['.', '=', ' ']).next());
    named.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// Each package of the lock file with its dependencies, including those for tests.
fn lock() -> BTreeMap<String, BTreeSet<String>> {
    let text = document("Cargo.lock");
    let mut packages: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for package in text.split("[[package]]").skip(1) {
        let name =
            package.lines().find_map(|line| line.strip_prefix("name = ")).expect("a name").trim_matches('"');
        let dependencies = package
            .lines()
            .filter_map(|line| line.strip_prefix(" \""))
            .filter_map(|line| line.split(['"', ' ']).next());
        // All versions of a package are merged, so more packages count as reachable, never fewer.
        packages.entry(name.to_owned()).or_default().extend(dependencies.map(str::to_owned));
    }
    packages
}

#[test]
fn core_has_only_the_listed_dependencies() {
    let allowed = CORE_DEPENDENCIES.map(str::to_owned).into();
    assert_eq!(
        manifest_names("core/Cargo.toml", "[dependencies]"),
        allowed,
        "a new dependency of core is a decision: list it above"
    );
    let text = document("core/Cargo.toml");
    let sections = text.lines().filter(|line| line.starts_with('[') && line.contains("dependencies"));
    assert_eq!(
        sections.collect::<Vec<_>>(),
        ["[dependencies]", "[dev-dependencies]"],
        "only these two lists of dependencies are checked"
    );
}

#[test]
fn no_package_reaches_a_forbidden_package() {
    let packages = lock();
    for (from, forbidden) in UNREACHABLE {
        let mut reached = BTreeSet::new();
        let mut open = vec![from];
        while let Some(name) = open.pop() {
            let dependencies = packages.get(name).unwrap_or_else(|| panic!("{name} is not in the lock file"));
            open.extend(dependencies.iter().map(String::as_str).filter(|name| reached.insert(*name)));
        }
        for target in forbidden {
            assert!(packages.contains_key(*target), "{target} is not in the lock file: was it renamed?");
            assert!(
                !reached.contains(target),
                "{from} reaches {target}: see `cargo tree -p {from} -i {target}`"
            );
        }
    }
}

#[test]
fn no_package_enables_mutants() {
    for manifest in ["core", "web", "node", "sim", "sim/checker", "tests"] {
        let path = format!("{manifest}/Cargo.toml");
        let text = document(&path);
        let defaults = text.lines().find(|line| line.trim_start().starts_with("default ="));
        assert!(
            !defaults.is_some_and(|line| line.contains("mutants")),
            "{path}: features are unified, so no package may enable `mutants`"
        );
        let enabling = text.lines().filter(|line| line.contains("features = [") && line.contains("mutants"));
        assert_eq!(
            enabling.collect::<Vec<_>>(),
            Vec::<&str>::new(),
            "{path}: campaigns pass `--features mutants` themselves"
        );
    }
}

#[test]
fn the_product_is_built_without_the_memory_store() {
    for manifest in [
        "Cargo.toml",
        "core/Cargo.toml",
        "web/Cargo.toml",
        "node/Cargo.toml",
        "tests/Cargo.toml",
        "sim/checker/Cargo.toml",
    ] {
        let text = document(manifest);
        let built = text.split("[dev-dependencies]").next().expect("the part before");
        assert!(
            !built.contains("\"memory-store\""),
            "{manifest}: features are unified, so only packages for tests may enable the feature"
        );
    }
}
