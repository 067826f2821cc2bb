//! The mutated copy of the sources. One build of it has the switches of a whole sample, or of all mutants.

use crate::finder;
use crate::mutant::{Change, Mutant};
use crate::mutation::{Kind, Mutation, apply, rewrite};
use anstream::eprintln;
use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};
use xxhash_rust::xxh3::Xxh3;

/// The sources of the simulator, the tests that mutants name and the simulated recipes, besides the manifest and the lock
/// file of the workspace.
const COPIED: [&str; 20] = [
    "core/Cargo.toml",
    "core/benches",
    "core/etcd",
    "core/knobs",
    "core/src",
    "core/testkit",
    "core/tests",
    "node/client",
    "node/wire",
    "sim/Cargo.toml",
    "sim/src",
    "sim/checker/Cargo.toml",
    "sim/checker/src",
    "tests/messages",
    "web/Cargo.toml",
    "web/build.rs",
    "web/console",
    "web/options",
    "web/proto",
    "web/src",
];
const LATER_RELEASE: &str = "tests/heavy/later-release.yaml";
/// The copy has the profile of this tool, so `cargo run --release -p mutate` runs an optimised simulator.
const PROFILE: &str = if cfg!(debug_assertions) { "dev" } else { "release" };
const PROGRAMS: &str = if cfg!(debug_assertions) { "target/debug" } else { "target/release" };

#[derive(Debug)]
pub struct Workspace {
    root: PathBuf,
    /// The text of each file before the mutations, by its path from the root.
    files: BTreeMap<String, String>,
    pub mutations: Vec<Mutation>,
}

#[derive(Debug)]
pub struct Build {
    pub simulator: PathBuf,
    /// The numbers of the switches that the simulator has, in the order of the draw.
    pub sample: Vec<usize>,
    /// The directory for results. Its name is a hash of the sources, the sample and the profile.
    pub results: PathBuf,
}

impl Workspace {
    pub fn read(root: &Path) -> Result<Self, String> {
        let files = sources(root, &[]).map_err(|error| format!("cannot read {}: {error}", root.display()))?;
        let mut mutations = Vec::new();
        for (path, text) in files.iter().filter(|(path, _)| path.ends_with(".rs")) {
            finder::find(path, text, &mut mutations)?;
        }
        Ok(Self { root: root.to_owned(), files, mutations })
    }

    /// Builds the simulator with the first `size` mutations of `order` that the compiler accepts.
    pub fn build(&self, mut order: Vec<&Mutation>, size: usize) -> Result<Build, String> {
        let mut hash = Xxh3::new();
        self.files.values().for_each(|text| hash.update(text.as_bytes()));
        order.iter().for_each(|mutation| hash.update(mutation.key.as_bytes()));
        hash.update(format!("{size} {PROFILE}").as_bytes());
        let results = self.root.join(format!("target/mutate/{:016x}", hash.digest()));
        // With this record, a resumed campaign writes the same copy at once, and builds nothing.
        let record = results.join("rejected.txt");
        let mut rejected = fs::read_to_string(&record).unwrap_or_default();
        loop {
            write(&record, &rejected)?;
            order.retain(|mutation| !rejected.lines().any(|key| key == mutation.key));
            let sample = &order[..size.min(order.len())];
            let mutated = self.files.iter().map(|(path, text)| {
                (
                    path.clone(),
                    rewrite(text, sample.iter().copied().filter(|mutation| mutation.file == *path)),
                )
            });
            let copy = write_copy(&self.root, "copy", &mutated.collect())?;
            eprintln!("checking that {} mutations compile", sample.len());
            let Some(errors) = cargo(&copy, &["check", "--keep-going", "-p", "sim"])? else {
                let simulator = build(&copy, "sim")?.join("sim");
                return Ok(Build {
                    simulator,
                    sample: sample.iter().map(|mutation| mutation.id).collect(),
                    results,
                });
            };
            let blamed: Vec<_> = errors.lines().flat_map(|error| blame(sample, error)).collect();
            if blamed.is_empty() {
                return Err(format!("cannot build `sim` in {}:\n{errors}", copy.display()));
            }
            rejected.extend(blamed.into_iter().map(|mutation| format!("{}\n", mutation.key)));
        }
    }
}

/// Builds the simulator with the switches of all hand-written mutants, and returns its path. With the variable
/// `MUTATE_FEW_SEEDS`, it makes a debug build that reuses the dependencies of `cargo test`.
pub fn build_with_mutants(root: &Path) -> Result<PathBuf, String> {
    let files = with_mutants(root)?;
    if std::env::var_os("MUTATE_FEW_SEEDS").is_some() {
        return build_quickly(root, "planted", files, "sim");
    }
    Ok(build(&write_copy(root, "planted", &files)?, "sim")?.join("sim"))
}

/// Builds `quorate` with the patch [`LATER_RELEASE`], and returns its path.
pub fn build_later_release(root: &Path) -> Result<PathBuf, String> {
    build_quickly(root, "later", later_release(root)?, "quorate")
}

/// The files that [`LATER_RELEASE`] changes, with their new text.
pub fn later_release(root: &Path) -> Result<BTreeMap<String, String>, String> {
    let changes: Vec<Change> = serde_saphyr::from_str(&read(&root.join(LATER_RELEASE))?)
        .map_err(|error| format!("{LATER_RELEASE}: {error}"))?;
    let mut files = BTreeMap::new();
    for change in changes {
        let text = files.remove(&change.file).map_or_else(|| read(&root.join(&change.file)), Ok)?;
        let text = change.applied_to(&text).map_err(|error| format!("{LATER_RELEASE}: {error}"))?;
        files.insert(change.file, text);
    }
    Ok(files)
}

/// Builds one program of a copy with these changed files, and returns its path. It reuses
/// the dependencies that `cargo test` has compiled.
fn build_quickly(
    root: &Path,
    name: &str,
    changed: BTreeMap<String, String>,
    program: &str,
) -> Result<PathBuf, String> {
    // Dependencies keep their features only in a copy of all packages, and with `--test`.
    let mut files = read_all(root, &["core", "node", "sim", "tests", "web"])
        .map_err(|error| format!("cannot read {}: {error}", root.display()))?;
    files.extend(changed);
    // With the same version, the packages of the copy would overwrite the compiled originals.
    let version = format!("version = \"{}", env!("CARGO_PKG_VERSION"));
    let manifest = read(&root.join("Cargo.toml"))?.replacen(&version, &format!("{version}+{name}"), 1);
    files.insert("Cargo.toml".into(), manifest);
    let copy = write_copy(root, name, &files)?;
    let arguments = [
        "build",
        &format!("--bin={program}"),
        "--test=tidy",
        &format!("--config=build.build-dir={:?}", root.join("target")),
    ];
    eprintln!("building `{program}` in {}", copy.display());
    match cargo(&copy, &arguments)? {
        Some(errors) => Err(format!("cannot build `{program}` in {}:\n{errors}", copy.display())),
        None => Ok(copy.join(PROGRAMS).join(program)),
    }
}

/// Builds `quorate` with these switches. Returns a folder with a script for each mutant, which runs the program
/// with this mutant planted.
pub fn build_members(root: &Path) -> Result<PathBuf, String> {
    let mut files = read_all(root, &["node"]).map_err(|error| format!("cannot read node: {error}"))?;
    // This replaces the files of `node/client` and `node/wire` with those that have switches.
    files.extend(with_mutants(root)?);
    files.entry("Cargo.toml".into()).and_modify(|text| *text = with_only(&["node/program"], text));
    build(&write_copy(root, "node", &files)?, "node")?;
    let folder = root.join("target/mutate/members");
    for (switch, mutant) in Mutant::read_all(root)?.iter().enumerate() {
        let script = folder.join(&mutant.name);
        write(
            &script,
            &format!(
                "#!/bin/sh\nexport PLANT={switch}\nexec \"${{0%/*}}/../node/{PROGRAMS}/quorate\" \"$@\"\n"
            ),
        )?;
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755))
            .map_err(|error| format!("cannot make {} executable: {error}", script.display()))?;
    }
    Ok(folder)
}

/// Writes a copy below `target/mutate`, and returns its path.
fn write_copy(root: &Path, name: &str, files: &BTreeMap<String, String>) -> Result<PathBuf, String> {
    let copy = root.join("target/mutate").join(name);
    // The same versions of the dependencies. Cargo removes the unused ones from the copy.
    write(&copy.join("Cargo.lock"), &read(&root.join("Cargo.lock"))?)?;
    files.iter().try_for_each(|(path, text)| write(&copy.join(path), text))?;
    Ok(copy)
}

/// Builds one package of a copy. Returns the folder with the programs.
fn build(copy: &Path, package: &str) -> Result<PathBuf, String> {
    eprintln!("building `{package}` with the switches; this takes minutes after a change of the sources");
    match cargo(copy, &["build", "-p", package])? {
        Some(errors) => Err(format!("cannot build `{package}` in {}:\n{errors}", copy.display())),
        None => Ok(copy.join(PROGRAMS)),
    }
}

/// The sources with the switches of all mutants. The error names each mutant that no longer fits the sources.
pub fn with_mutants(root: &Path) -> Result<BTreeMap<String, String>, String> {
    let mutants = Mutant::read_all(root)?;
    let mut files =
        sources(root, &mutants).map_err(|error| format!("cannot read {}: {error}", root.display()))?;
    let (mut edits, mut errors) = (Vec::new(), Vec::new());
    for (switch, mutant) in mutants.iter().enumerate() {
        for change in &mutant.changes {
            match change.edits(switch, files.get(&change.file).map_or("", String::as_str)) {
                Ok(own) => edits.extend(own.into_iter().map(|edit| (&change.file, switch, edit))),
                Err(error) => errors.push(format!("sim/mutants/{}.yaml: {error}", mutant.name)),
            }
        }
    }
    for (path, text) in &mut files {
        *text = apply(
            text,
            edits.iter().filter(|(file, ..)| *file == path).map(|(_, switch, edit)| (*switch, edit)),
        );
    }
    if errors.is_empty() { Ok(files) } else { Err(errors.join("\n")) }
}

/// The text files at these paths and below them, without build output.
fn read_all(root: &Path, paths: &[&str]) -> io::Result<BTreeMap<String, String>> {
    let (mut files, mut paths) = (BTreeMap::new(), Vec::from_iter(paths.iter().map(ToString::to_string)));
    while let Some(path) = paths.pop() {
        if root.join(&path).is_dir() {
            for entry in fs::read_dir(root.join(&path))? {
                let name = entry?.file_name();
                paths.extend((name != "target").then(|| format!("{path}/{}", name.display())));
            }
        } else if let Ok(text) = String::from_utf8(fs::read(root.join(&path))?) {
            files.insert(path, text);
        }
    }
    Ok(files)
}

/// The manifest of a workspace that has only these members.
fn with_only(members: &[&str], manifest: &str) -> String {
    let members = format!("members = {members:?}");
    manifest
        .lines()
        .map(|line| if line.starts_with("members =") { &members } else { line })
        .collect::<Vec<_>>()
        .join("\n")
}

/// The files of the copy: the originals, the module with the switches, and an entry point that sets them.
fn sources(root: &Path, mutants: &[Mutant]) -> io::Result<BTreeMap<String, String>> {
    let mut files = read_all(root, &COPIED)?;
    files.insert(
        "Cargo.toml".into(),
        with_only(&["sim", "node/client"], &fs::read_to_string(root.join("Cargo.toml"))?),
    );
    files.insert("core/src/switches.rs".into(), include_str!("../templates/switches.rs").into());
    let literal = |Mutant { name, harm, test, .. }: &Mutant| {
        format!("Mutant {{ name: {name:?}, harm: {harm:?}, test: {test:?} }},\n")
    };
    let mutants: String = mutants.iter().map(literal).collect();
    let constants = format!("const ROOT: &str = {root:?};\nconst MUTANTS: &[Mutant] = &[{mutants}];\n");
    files.insert("sim/src/entry.rs".into(), include_str!("../templates/entry.rs").to_owned() + &constants);
    files
        .entry("core/src/lib.rs".into())
        .and_modify(|text| *text = format!("#![allow(warnings)] {text}pub mod switches;\n"));
    files.entry("node/client/Cargo.toml".into()).and_modify(|text| {
        *text = text.replace("\n[dependencies]\n", "\n[dependencies]\nquorate-core.workspace = true\n");
    });
    for file in ["node/client/src/lib.rs", "node/wire/src/lib.rs", "web/src/lib.rs"] {
        files
            .entry(file.into())
            .and_modify(|text| *text = format!("#![allow(warnings)] {text}use quorate_core::switches;\n"));
    }
    files.entry("sim/src/main.rs".into()).and_modify(|text| {
        *text = text.replace("campaign::main(None)", "entry::main()") + "mod entry;\n";
    });
    Ok(files)
}

/// Returns the compiler's messages if the command fails.
fn cargo(copy: &Path, arguments: &[&str]) -> Result<Option<String>, String> {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // Some build scripts would see the variables of `cargo run` as changes, and run again.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|start| name.to_string_lossy().starts_with(start)) {
            cargo.env_remove(name);
        }
    }
    let output = cargo
        .args(arguments)
        .args(["--quiet", "--message-format", "short", "--target-dir", "target", "--profile", PROFILE])
        .current_dir(copy)
        .output()
        .map_err(|error| format!("cannot start cargo: {error}"))?;
    Ok((!output.status.success()).then(|| String::from_utf8_lossy(&output.stderr).into_owned()))
}

/// The mutations that may have caused an error. A wrong type comes from a switch on the same line. Other
/// errors come from a move or a borrow that has become conditional, anywhere in the function. If the suspects
/// are of several kinds, only those of the last kind in the order of [`Kind`] are returned, because later
/// kinds fail to compile more often. A function that is no longer `const` causes an error at its caller.
fn blame<'a>(mutations: &[&'a Mutation], error: &str) -> Vec<&'a Mutation> {
    if let Some((_, call)) = error.split_once("error[E0015]: cannot call non-const") {
        let words = || call.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        let is_called = |mutation: &&Mutation| {
            mutation.function.constness.is_some() && words().any(|word| word == mutation.function.name)
        };
        return mutations.iter().copied().filter(is_called).collect();
    }
    let mut parts = error.split(':');
    let (file, line) = (parts.next(), parts.next().and_then(|line| line.parse().ok()).unwrap_or(0));
    let has_wrong_type = error.contains("error[E0277]") || error.contains("error[E0308]");
    let is_suspect = |mutation: &&Mutation| match mutation.kind {
        _ if Some(mutation.file.as_str()) != file || !error.contains(": error") => false,
        Kind::Boundary | Kind::Swap | Kind::Same => has_wrong_type && mutation.lines.contains(&line),
        Kind::Drop | Kind::Unmatched => !has_wrong_type && mutation.function.lines.contains(&line),
        Kind::Forced(_) | Kind::Zero => false,
    };
    let suspects = || mutations.iter().copied().filter(is_suspect);
    let kind = suspects().map(|mutation| mutation.kind).max();
    suspects().filter(|mutation| Some(mutation.kind) == kind).collect()
}

pub fn read(file: &Path) -> Result<String, String> {
    fs::read_to_string(file).map_err(|error| format!("cannot read {}: {error}", file.display()))
}

/// Leaves an unchanged file alone, so that cargo does not compile it again.
pub fn write(file: &Path, text: &str) -> Result<(), String> {
    if fs::read_to_string(file).is_ok_and(|old| old == text) {
        return Ok(());
    }
    let written = file.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(file, text));
    written.map_err(|error| format!("cannot write {}: {error}", file.display()))
}
