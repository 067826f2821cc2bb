//! The mutated copy of the core, the handlers and the simulator. One build of it has the switches of all mutations.

use crate::finder;
use crate::mutant::Mutant;
use crate::mutation::{Kind, Mutation, apply, rewrite};
use anstream::eprintln;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};
use xxhash_rust::xxh3::Xxh3;

pub const MODULES: [&str; 6] = ["consensus", "wal", "kv/lease", "watch", "kv/mvcc", "member"];
/// Files of these modules that serve only tests, traces and the simulator.
const SKIPPED: [&str; 4] = ["tests.rs", "/tests/", "/display.rs", "mvcc/rot.rs"];
/// The sources of the simulator and the property tests, besides the manifest and the lock file of the workspace.
const COPIED: [&str; 18] = [
    "core/Cargo.toml",
    "core/benches",
    "core/etcd",
    "core/src",
    "core/testkit",
    "core/tests/properties",
    "core/tests/support",
    "node/wire",
    "sim/Cargo.toml",
    "sim/src",
    "sim/checker/Cargo.toml",
    "sim/checker/src",
    "tests/messages",
    "web/Cargo.toml",
    "web/build.rs",
    "web/console",
    "web/proto",
    "web/src",
];
/// The copy has the profile of this tool, so `cargo run --release -p mutate` runs an optimised simulator.
const PROFILE: &str = if cfg!(debug_assertions) { "dev" } else { "release" };
const PROGRAMS: &str = if cfg!(debug_assertions) { "target/debug" } else { "target/release" };
/// Each failed build removes the mutations that the compiler rejects.
const BUILDS_MAX: usize = 8;

#[derive(Debug)]
pub struct Workspace {
    root: PathBuf,
    /// The text of each file before the mutations, by its path from the root.
    files: BTreeMap<String, String>,
    pub mutations: Vec<Mutation>,
    /// The directory for results. Its name is a hash of the sources, the mutations and the profile.
    pub results: PathBuf,
}

impl Workspace {
    pub fn read(root: &Path) -> Result<Self, String> {
        let files = sources(root, &[]).map_err(|error| format!("cannot read {}: {error}", root.display()))?;
        let (mut mutations, mut hash) = (Vec::new(), Xxh3::new());
        for (path, text) in &files {
            hash.update(text.as_bytes());
            let Some(file) = path.strip_prefix("core/src/") else { continue };
            let is_mutated = MODULES.iter().any(|module| file.starts_with(module));
            if is_mutated && !SKIPPED.iter().any(|part| file.contains(part)) {
                finder::find(file, text, &mut mutations)?;
            }
        }
        mutations.iter().for_each(|mutation| hash.update(mutation.key.as_bytes()));
        hash.update(PROFILE.as_bytes());
        let results = root.join(format!("target/mutate/{:016x}", hash.digest()));
        Ok(Self { root: root.to_owned(), files, mutations, results })
    }

    /// Builds the simulator and returns its path. Removes the mutations that do not compile.
    pub fn build(&mut self) -> Result<PathBuf, String> {
        let (copy, record) = (self.root.join("target/mutate/copy"), self.results.join("rejected.txt"));
        let known = fs::read_to_string(&record).unwrap_or_default();
        let mut rejected: BTreeSet<String> = known.lines().map(str::to_owned).collect();
        // The same versions of the dependencies. Cargo removes the unused ones from the copy.
        write(&copy.join("Cargo.lock"), &read(&self.root.join("Cargo.lock"))?)?;
        for _ in 0..BUILDS_MAX {
            self.mutations.retain(|mutation| !rejected.contains(&mutation.key));
            write(&record, &rejected.iter().map(|key| format!("{key}\n")).collect::<String>())?;
            self.write_copy(&copy)?;
            eprintln!("building the simulator with {} mutations", self.mutations.len());
            let Some(errors) = compile(&copy, "sim")? else { return Ok(copy.join(PROGRAMS).join("sim")) };
            let blamed: Vec<_> = errors.lines().flat_map(|error| blame(&self.mutations, error)).collect();
            if blamed.is_empty() {
                return Err(format!("cannot build the simulator in {}:\n{errors}", copy.display()));
            }
            rejected.extend(blamed.into_iter().map(|mutation| mutation.key.clone()));
        }
        Err(format!("{} still has errors after {BUILDS_MAX} builds", copy.display()))
    }

    fn write_copy(&self, copy: &Path) -> Result<(), String> {
        self.files.iter().try_for_each(|(path, text)| {
            let file = path.strip_prefix("core/src/");
            let own = self.mutations.iter().filter(|mutation| Some(mutation.file.as_str()) == file);
            write(&copy.join(path), &rewrite(text, own))
        })
    }
}

/// Builds the simulator with the switches of all hand-written mutants, and returns its path. With the variable
/// `MUTATE_FEW_SEEDS`, it builds in less than half the time, and runs a third as fast.
pub fn build_with_mutants(root: &Path) -> Result<PathBuf, String> {
    let mut files = with_mutants(root)?;
    if std::env::var_os("MUTATE_FEW_SEEDS").is_some() {
        files.entry("Cargo.toml".into()).and_modify(|text| {
            for package in ["quorate-core", "quorate-testkit", "sim"] {
                *text = text.replace(&format!("\n{package}.opt-level = \"s\""), "");
            }
        });
    }
    Ok(build(root, "planted", "sim", &files)?.join("sim"))
}

/// Builds `quorate` with these switches. Returns a folder with a script for each mutant, which runs the program
/// with this mutant planted.
pub fn build_members(root: &Path) -> Result<PathBuf, String> {
    let mut files = with_mutants(root)?;
    files.extend(read_all(root, &["node"]).map_err(|error| format!("cannot read node: {error}"))?);
    files.entry("Cargo.toml".into()).and_modify(|text| *text = with_only("node/program", text));
    build(root, "node", "node", &files)?;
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

/// Writes a copy below `target/mutate`, and builds one package of it. Returns the folder with the programs.
fn build(
    root: &Path,
    copy: &str,
    package: &str,
    files: &BTreeMap<String, String>,
) -> Result<PathBuf, String> {
    let copy = root.join("target/mutate").join(copy);
    write(&copy.join("Cargo.lock"), &read(&root.join("Cargo.lock"))?)?;
    files.iter().try_for_each(|(path, text)| write(&copy.join(path), text))?;
    eprintln!("building `{package}` with all mutants; this takes minutes after a change of the sources");
    match compile(&copy, package)? {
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

/// The files at these paths and below them.
fn read_all(root: &Path, paths: &[&str]) -> io::Result<BTreeMap<String, String>> {
    let (mut files, mut paths) = (BTreeMap::new(), Vec::from_iter(paths.iter().map(ToString::to_string)));
    while let Some(path) = paths.pop() {
        if root.join(&path).is_dir() {
            for entry in fs::read_dir(root.join(&path))? {
                paths.push(format!("{path}/{}", entry?.file_name().to_string_lossy()));
            }
        } else {
            files.insert(path.clone(), fs::read_to_string(root.join(path))?);
        }
    }
    Ok(files)
}

/// The manifest of a workspace that has only this member.
fn with_only(member: &str, manifest: &str) -> String {
    let members = format!("members = [{member:?}]");
    manifest
        .lines()
        .map(|line| if line.starts_with("members =") { &members } else { line })
        .collect::<Vec<_>>()
        .join("\n")
}

/// The files of the copy: the originals, the module with the switches, and an entry point that sets them.
fn sources(root: &Path, mutants: &[Mutant]) -> io::Result<BTreeMap<String, String>> {
    let mut files = read_all(root, &COPIED)?;
    files.insert("Cargo.toml".into(), with_only("sim", &fs::read_to_string(root.join("Cargo.toml"))?));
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
    files
        .entry("web/src/lib.rs".into())
        .and_modify(|text| *text = format!("#![allow(warnings)] {text}use quorate_core::switches;\n"));
    files.entry("sim/src/main.rs".into()).and_modify(|text| {
        *text = text.replace("campaign::main(None)", "entry::main()") + "mod entry;\n";
    });
    Ok(files)
}

/// Returns the compiler's messages if the build fails.
fn compile(copy: &Path, package: &str) -> Result<Option<String>, String> {
    let output = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
        .args(["build", "--quiet", "-p", package, "--message-format", "short", "--target-dir", "target"])
        .args(["--profile", PROFILE])
        .current_dir(copy)
        .output()
        .map_err(|error| format!("cannot start cargo: {error}"))?;
    Ok((!output.status.success()).then(|| String::from_utf8_lossy(&output.stderr).into_owned()))
}

/// The mutations that may have caused an error. A wrong type comes from a switch on the same line. Other
/// errors come from a move or a borrow that has become conditional, anywhere in the function. If the suspects
/// are of several kinds, only those of the last kind in the order of [`Kind`] are returned, because later
/// kinds fail to compile more often.
fn blame<'a>(mutations: &'a [Mutation], error: &str) -> Vec<&'a Mutation> {
    let mut parts = error.trim_start_matches("core/src/").split(':');
    let (file, line) = (parts.next(), parts.next().and_then(|line| line.parse().ok()).unwrap_or(0));
    let has_wrong_type = error.contains("error[E0277]") || error.contains("error[E0308]");
    let is_suspect = |mutation: &&Mutation| match mutation.kind {
        _ if Some(mutation.file.as_str()) != file || !error.contains(": error") => false,
        Kind::Boundary | Kind::Swap | Kind::Same => has_wrong_type && mutation.lines.contains(&line),
        Kind::Drop | Kind::Unmatched => !has_wrong_type && mutation.function_lines.contains(&line),
        Kind::Forced(_) | Kind::Zero => false,
    };
    let suspects = || mutations.iter().filter(is_suspect);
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
