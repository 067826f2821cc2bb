//! Finds or builds the programs that tests run. Other people's programs are kept in `target/peers`.

use anyhow::{Context as _, Result, ensure};
use std::{
    ffi::OsStr,
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::OnceLock,
};

/// True in the build of a release. Its programs must not depend on the place of the checkout.
pub const IS_PACKAGED: bool = option_env!("QUORATE_PACKAGED").is_some();

/// Root directory of the checkout.
pub fn workspace() -> PathBuf {
    const PACKAGE: &str = if IS_PACKAGED { "./tests" } else { env!("CARGO_MANIFEST_DIR") };
    Path::new(PACKAGE).parent().expect("tests lies in the workspace").to_path_buf()
}

/// The program that [`quorate`] returns.
static QUORATE: OnceLock<PathBuf> = OnceLock::new();

/// Chooses the program for all members of Quorate. Must be called before the first cluster is created.
pub fn use_quorate(program: PathBuf) {
    QUORATE.set(program).expect("no program has been chosen yet");
}

/// Cargo's target directory.
pub fn target() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| workspace().join("target"), PathBuf::from)
}

/// Builds `quorate` with an optimising profile, and passes it to [`use_quorate`].
pub fn build_quorate(profile: &str) -> Result<()> {
    let status =
        cargo().args(["build", "--profile", profile, "-p", "node"]).current_dir(workspace()).status()?;
    ensure!(status.success(), "building quorate ended with {status}");
    use_quorate(std::path::absolute(target().join(profile).join("quorate"))?);
    Ok(())
}

/// Path of the program `quorate`: the variable `QUORATE`, else the program that Cargo built with this test.
pub fn quorate() -> Result<PathBuf> {
    if let Some(given) = QUORATE.get().cloned().or_else(|| std::env::var_os("QUORATE").map(PathBuf::from)) {
        return Ok(workspace().join(given));
    }
    test_build()
}

/// The program to start in place of `program` if a test loads a library into it. A static program ignores
/// `LD_PRELOAD`, so the variable `QUORATE_DYNAMIC` names a build of the same sources that does not.
pub fn for_preloading(program: &Path) -> PathBuf {
    match std::env::var_os("QUORATE_DYNAMIC") {
        Some(dynamic) if quorate().is_ok_and(|tested| tested == program) => workspace().join(dynamic),
        _ => program.into(),
    }
}

/// Path of the program that `cargo test` has built. Unlike a released program, it has the features for tests.
fn test_build() -> Result<PathBuf> {
    // Tests lie in `deps`, next to the programs. The link gives the program its real name.
    let folder = std::env::current_exe()?.ancestors().nth(2).context("no folder")?.join("under-test");
    let link = folder.join("quorate");
    fs::create_dir_all(&folder)?;
    // Another test may have made the link.
    let _ = std::os::unix::fs::symlink("../quorate-under-test", &link);
    ensure!(link.is_file(), "{} does not exist: run the tests with `cargo test`", link.display());
    Ok(link)
}

/// Runs `quorate` with these arguments, and returns its standard output.
pub fn run_quorate(arguments: &[&str]) -> Result<String> {
    output(Command::new(quorate()?).env_clear().args(arguments))
}

/// Path of `etcd`, `etcdctl` or `etcdutl` 3.7.5, or of `benchmark`. They are built at first use, which needs Go.
pub fn etcd_tool(name: &str) -> Result<PathBuf> {
    peer(name, &[])
}

/// Path of `etcd` or `etcdctl` 3.4, the last version with the v2 API. They come from Debian 12's packages.
pub fn etcd_v2_tool(name: &str) -> Result<PathBuf> {
    peer(&format!("v2/usr/bin/{name}"), &["v2"])
}

/// Path of the program `etcd` of a release such as `3.5.16`, or `3.4` for that of Debian 12.
pub fn etcd_release(release: &str) -> Result<PathBuf> {
    match release {
        "3.4" => etcd_v2_tool("etcd"),
        "3.7.5" => etcd_tool("etcd"),
        _ => peer(&format!("{release}/etcd"), &[release]),
    }
}

fn peer(path: &str, arguments: &[&str]) -> Result<PathBuf> {
    let program = workspace().join("target/peers").join(path);
    if !program.is_file() {
        let _lock = lock("build")?;
        output(Command::new(workspace().join("tests/peers/build")).args(arguments))?;
    }
    Ok(program)
}

/// Path of a program of conda-forge. At first use, `micromamba` installs its package in `target/tools/FOLDER`.
pub fn from_conda(package: &str, folder: &str, name: &str) -> Result<PathBuf> {
    let (_lock, prefix) = (lock(folder)?, workspace().join("target/tools").join(folder));
    let program = prefix.join("bin").join(name);
    if !program.exists() {
        let install = ["create", "--yes", "--channel", "conda-forge", package, "--prefix"];
        output(Command::new("micromamba").args(install).arg(prefix))?;
    }
    Ok(program)
}

/// Builds a package of a Go module in `tests/peers`, and returns the path of the program `name`.
pub fn go_build(module: &str, package: &str, name: &str) -> Result<PathBuf> {
    let (_lock, program) = (lock(name)?, workspace().join("target/peers").join(name));
    let mut go = Command::new("go");
    // With the flags of `tests/peers/build`, Go reuses its compiled packages.
    go.current_dir(workspace().join("tests/peers").join(module));
    go.args(["build", "-trimpath", "-gcflags=all=-dwarf=false", "-ldflags=-w", "-o"]);
    output(go.arg(&program).arg(package))?;
    Ok(program)
}

/// Copies a folder of `tests` to the same place below `target`, and runs an installation script there.
pub fn install(folder: &str, script: &str) -> Result<PathBuf> {
    let (_lock, place) = (lock(&folder.replace('/', "-"))?, workspace().join("target").join(folder));
    fs::create_dir_all(&place)?;
    output(
        Command::new("cp").args(["-ru", "."]).arg(&place).current_dir(workspace().join("tests").join(folder)),
    )?;
    output(Command::new("sh").args(["-euc", script]).current_dir(&place))?;
    Ok(place)
}

/// Waits until no other test, in any process, holds the lock of this name. Dropping the file releases it.
pub fn lock(name: &str) -> Result<File> {
    let folder = workspace().join("target/peers");
    fs::create_dir_all(&folder)?;
    let file = File::create(folder.join(format!("{name}.lock")))?;
    file.lock()?;
    Ok(file)
}

/// Runs a command without input, blocks until it ends, and returns its standard output.
///
/// # Errors
/// The command could not start or failed; the error contains its output.
pub fn output(command: &mut Command) -> Result<String> {
    let output = command.stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("cannot start {command:?}: is the program installed?"))?;
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    let program = command.get_program().display();
    ensure!(output.status.success(), "{program} ended with {}: {stdout}{}", output.status, stderr.trim());
    Ok(stdout.into_owned())
}

/// A cargo command that does not invalidate other builds.
pub fn cargo() -> Command {
    outside_of_cargo(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

/// A command without the variables that describe this package: some build scripts would see them as
/// changes, and every build would invalidate the one before.
pub fn outside_of_cargo(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        let said = name.to_string_lossy();
        if said.starts_with("CARGO_PKG_") || said.starts_with("CARGO_MANIFEST_") || said == "OUT_DIR" {
            command.env_remove(&name);
        }
    }
    command
}

/// Compiles C source code into the file `built`.
pub fn compile(source: &str, options: &[&str], built: &Path) -> Result<()> {
    let text = built.with_extension("c");
    fs::write(&text, source)?;
    let mut compiler = Command::new("cc");
    compiler.args(["-std=gnu11", "-O2", "-Wall", "-Wextra", "-Werror"]).args(options);
    output(compiler.arg("-o").arg(built).arg(&text)).map(drop)
}
