//! Checks the dependencies and features of the packages, as cargo resolves them.

use crate::{assert_none, root};
use std::process::Command;

/// Dependencies allowed in `core`: data structures and arithmetic, no I/O.
const CORE_DEPENDENCIES: [&str; 11] = [
    "arrayvec",
    "bytes",
    "crc32c",
    "derive_more",
    "lz4_flex",
    "postcard",
    "rand_chacha",
    "rand_core",
    "serde",
    "serde_bytes",
    "thiserror",
];

/// Each package with the packages that it must not depend on, directly or indirectly. The checker of
/// histories stays independent of the product, and the product is built without the simulator. The flags do not
/// wait for `web` in a build.
const UNREACHABLE: [(&str, &[&str]); 7] = [
    ("quorate-config", &["quorate-web"]),
    ("quorate-checker", &["quorate-core", "quorate-web", "quorate-node", "madsim"]),
    ("quorate-core", &["quorate-web", "quorate-node", "madsim", "tokio"]),
    ("quorate-web", &["quorate-node", "madsim", "quorate-checker"]),
    ("chaos", &["madsim", "sim"]),
    ("sim", &["quorate-node", "fjall"]),
    ("node", &["madsim", "sim", "quorate-checker", "quorate-knobs", "quorate-testkit"]),
];

/// The packages that `cargo tree` lists with these arguments, each with its features.
fn tree(arguments: &str) -> Vec<(String, String)> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["tree", "--locked", "--prefix=none", "--format={p} {f}"]).args(arguments.split(' '));
    let output = cargo.current_dir(root()).output().expect("cargo runs");
    assert!(output.status.success(), "{cargo:?}: {}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    let packages = text.lines().filter_map(|line| line.trim_end_matches(" (*)").split_once(' '));
    packages.map(|(name, rest)| (name.into(), rest.rsplit(' ').next().unwrap_or_default().into())).collect()
}

fn has_feature(feature: &str, arguments: &str) -> bool {
    tree(arguments).iter().any(|(_, features)| features.contains(feature))
}

#[test]
fn core_has_only_the_listed_dependencies() {
    let packages = tree("-p quorate-core --edges=normal,build --depth=1");
    let names: Vec<&String> = packages[1..].iter().map(|(name, _)| name).collect();
    assert_eq!(names, CORE_DEPENDENCIES, "a new dependency of core is a decision: list it above");
    for package in ["quorate-etcd", "quorate-testkit"] {
        let packages = tree(&format!("-p {package} --edges=normal,build --depth=1"));
        let names = packages[1..].iter().map(|(name, _)| name.as_str());
        let others = names.filter(|name| *name != "quorate-core" && !CORE_DEPENDENCIES.contains(name));
        assert_none(others, &format!("{package} may use only core and its dependencies"));
    }
}

#[test]
fn no_package_reaches_a_forbidden_package() {
    let all = tree("--workspace");
    for (from, forbidden) in UNREACHABLE {
        assert_none(forbidden.iter().filter(|name| all.iter().all(|(known, _)| known != *name)), "renamed");
        let reached = tree(&format!("-p {from}")).into_iter().map(|(name, _)| name);
        assert_none(
            reached.filter(|name| forbidden.contains(&name.as_str())),
            &format!("{from} must not reach"),
        );
    }
}

#[test]
fn the_client_builds_without_the_server() {
    let packages = tree("-p quorate-client --edges=normal,build").into_iter().skip(1).map(|(name, _)| name);
    assert_none(packages.filter(|name| name.starts_with("quorate")), "quorate-client must not reach");
}

#[test]
fn the_product_is_built_without_the_features_for_tests() {
    assert!(has_feature("test-hooks", "--workspace"), "test-hooks was renamed");
    assert!(
        !has_feature("test-hooks", "-p node -p tests -p bench --edges=normal"),
        "enable test-hooks only for tests"
    );
}
