//! Rules of this repository that neither the compiler nor clippy checks. Each failure names the place and the
//! remedy.

mod documents;
mod packages;
mod reports;
mod rooms;
mod sources;

use std::{
    fs,
    path::{Path, PathBuf},
};

fn root() -> PathBuf {
    // Read at run time: a target directory may be shared by several checkouts.
    let core = std::env::var_os("CARGO_MANIFEST_DIR").expect("run by cargo");
    Path::new(&core).parent().expect("core is in the workspace").to_path_buf()
}

#[derive(Debug)]
struct Text {
    /// From the root of the repository.
    path: String,
    text: String,
}

/// All files of the repository with this ending.
fn files(ending: &str) -> Vec<Text> {
    let root = root();
    let mut files = Vec::new();
    let mut folders = vec![root.clone()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("a folder of the repository") {
            let path = entry.expect("an entry of the folder").path();
            let name = path.file_name().expect("a name").to_string_lossy().into_owned();
            if path.is_dir() {
                let is_ours =
                    !name.starts_with('.') && !["target", "node_modules", "venv"].contains(&name.as_str());
                folders.extend(is_ours.then_some(path));
            } else if name.ends_with(ending) {
                let text = fs::read_to_string(&path).expect("UTF-8 text");
                files.push(Text {
                    path: path.strip_prefix(&root).expect("below the root").to_string_lossy().into_owned(),
                    text,
                });
            }
        }
    }
    files.sort_by(|a, b| a.path.cmp(&b.path));
    assert!(!files.is_empty(), "no {ending} file below {}", root.display());
    files
}

/// The Rust files of the packages that the program `quorate` is built from.
fn product() -> impl Iterator<Item = Text> {
    let folders = [
        "core",
        "core/etcd",
        "web",
        "web/options",
        "node",
        "node/client",
        "node/config",
        "node/tools",
        "node/wire",
        "node/program",
    ]
    .map(|package| format!("{package}/src/"));
    files(".rs").into_iter().filter(move |file| folders.iter().any(|folder| file.path.starts_with(folder)))
}

fn document(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

#[track_caller]
fn assert_none(wrong: impl IntoIterator<Item: ToString>, next_step: &str) {
    let wrong: Vec<String> = wrong.into_iter().map(|item| item.to_string()).collect();
    assert!(wrong.is_empty(), "{next_step}:\n{}", wrong.join("\n"));
}
