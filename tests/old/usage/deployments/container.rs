//! Containers without a container engine: each member has its own root directory, in which the programs of
//! this system are mounted.

use crate::harness::{
    process::{Member, Server},
    programs,
};
use std::{
    error::Error,
    fs,
    path::Path,
    process::{Command, Output},
    thread,
    time::{Duration, Instant},
};

/// Time limit for a container to become healthy.
const READY_LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(200);
const PATH: &str = "/opt/etcd:/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin";

/// Runs a command in its own root directory.
const ENTER: &str = r#"
set -e
root=$1 tools=$2 etcdutl=$3 etcd=$4
shift 4
mount --make-rprivate /
mount --bind "$root" "$root"
cd "$root"
mkdir -p dev proc usr etc tmp opt/etcd opt/embedded opt/replaced
for place in dev proc usr; do mount --rbind /$place $place; done
for place in bin sbin lib lib64; do
  if [ -L /$place ]; then
    ln -sfn "$(readlink /$place)" $place
  elif [ -d /$place ]; then
    mkdir -p $place
    mount --rbind /$place $place
  fi
done
place() {
  touch "$2"
  mount --bind "$1" "$2"
}
place "$etcd" opt/etcd/etcd
place "$etcd" opt/etcd/quorate
place "$etcdutl" opt/etcd/etcdutl
place "$tools/etcdctl" opt/etcd/etcdctl
# For procedures that run the tools under other names, or contain them.
place "$etcdutl" opt/replaced/etcdctl
place "$tools/etcdutl" opt/embedded/etcdutl
exec chroot . "$@"
"#;

/// Gives the member its own root directory. `hosts` has the lines of its `/etc/hosts`.
pub(super) fn enclose(member: &mut Member, hosts: &str, server: Server) -> Result<(), Box<dyn Error>> {
    let root = member.data_dir.clone();
    fs::create_dir_all(root.join("etc"))?;
    fs::write(root.join("etc/hosts"), hosts)?;
    fs::write(root.join("etc/nsswitch.conf"), "hosts: files\n")?;
    let tools = programs::etcd_tools()?;
    let etcdutl = if server == Server::Etcd { tools.join("etcdutl") } else { server.binary()? };
    let text = |path: &Path| path.to_str().map(str::to_owned).ok_or("a path is not UTF-8");
    member.wrapper.extend(["unshare", "--mount", "sh", "-c", ENTER, "enter"].map(str::to_owned));
    member.wrapper.extend([text(&root)?, text(&tools)?, text(&etcdutl)?]);
    member.environment = vec![("PATH".to_owned(), PATH.to_owned())];
    Ok(())
}

/// The address of the member's network.
pub(super) fn address(member: &Member) -> &str {
    member.client.split(':').next().unwrap_or_default()
}

/// Repeats a health check until it succeeds or the member ends.
pub(super) fn await_success(
    member: &Member,
    check: impl Fn() -> Result<(), Box<dyn Error>>,
) -> Result<(), Box<dyn Error>> {
    let deadline = Instant::now() + READY_LIMIT;
    loop {
        match check() {
            Ok(()) => return Ok(()),
            Err(wrong) if Instant::now() > deadline || member.has_ended()? => {
                return Err(format!("{wrong}; log of the member: {}", member.log_text()?).into());
            }
            Err(_) => thread::sleep(POLL),
        }
    }
}

/// Runs a command in the member's container and returns its output.
pub(super) fn run_in(member: &Member, command: &str) -> Result<String, Box<dyn Error>> {
    run_words(member, &command.split(' ').collect::<Vec<_>>())
}

/// Runs a shell script in the member's container until a command fails.
pub(super) fn run_script(member: &Member, script: &str) -> Result<String, Box<dyn Error>> {
    run_words(member, &["sh", "-euc", script])
}

pub(super) fn run_words(member: &Member, words: &[&str]) -> Result<String, Box<dyn Error>> {
    let Output { status, stdout, stderr } = Command::new(&member.wrapper[0])
        .args(&member.wrapper[1..])
        .arg(&member.binary)
        .args(words)
        .env_clear()
        .envs(member.environment.iter().cloned())
        .output()?;
    if status.success() {
        Ok(String::from_utf8(stdout)?)
    } else {
        Err(format!("{}: {}", words.join(" "), String::from_utf8_lossy(&stderr)).into())
    }
}
