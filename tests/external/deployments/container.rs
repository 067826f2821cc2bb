//! Containers without a container engine: each member has its own root directory, in which the programs of
//! this system are mounted.

use harness::{
    cluster::Site,
    network::{self, Network},
    prelude::*,
};
use std::{fs, process::Command};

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

/// Moves the test into a network of its own, with a site for each member.
pub(super) fn sites(members: usize) -> Result<(Network, Vec<Site>)> {
    // A build needs the network of the machine.
    programs::etcd_tool("etcdctl")?;
    network::isolate()?;
    let network = Network::new(members)?;
    let sites = network.sites();
    Ok((network, sites))
}

/// Gives the member its own root directory. `hosts` has the lines of its `/etc/hosts`.
pub(super) fn enclose(member: &mut Member, hosts: &str, server: Server) -> Result<()> {
    let root = member.data_dir.clone();
    fs::create_dir_all(root.join("etc"))?;
    fs::write(root.join("etc/hosts"), hosts)?;
    fs::write(root.join("etc/nsswitch.conf"), "hosts: files\n")?;
    let original = programs::etcd_tool("etcdutl")?;
    let etcdutl = if server == Server::Etcd { &original } else { &member.binary };
    let paths = [&root, &original.with_file_name(""), etcdutl].map(|path| path.display().to_string());
    member.wrapper.extend(["unshare", "--mount", "sh", "-c", ENTER, "enter"].map(str::to_owned));
    member.wrapper.extend(paths);
    member.environment = vec![("PATH".to_owned(), PATH.to_owned())];
    Ok(())
}

/// The address of the member's network.
pub(super) fn address(member: &Member) -> &str {
    member.client.address.split(':').next().unwrap_or_default()
}

/// Repeats a health check until it succeeds or the member ends.
pub(super) async fn wait_healthy(member: &Member, check: impl Fn() -> Result<()>) -> Result<()> {
    let healthy =
        eventually("the container is healthy", async || if member.has_ended()? { Ok(()) } else { check() });
    healthy.await.with_context(|| member.last_lines())?;
    ensure!(!member.has_ended()?, "the container has ended; {}", member.last_lines());
    Ok(())
}

/// Runs a command in the member's container and returns its output.
pub(super) fn run_in(member: &Member, command: &str) -> Result<String> {
    run_words(member, &command.split(' ').collect::<Vec<_>>())
}

pub(super) fn run_words(member: &Member, words: &[&str]) -> Result<String> {
    let mut command = Command::new(&member.wrapper[0]);
    command.args(&member.wrapper[1..]).arg(&member.binary).args(words);
    programs::output(command.env_clear().envs(member.environment.iter().cloned())).context(words.join(" "))
}
