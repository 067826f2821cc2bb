//! Starts members from the files in `packaging` as Kubernetes and Compose do: with their commands,
//! variables, names, volumes, secrets, users and health checks. The manifests are not tried with etcd,
//! because their health checks use commands that only Quorate has.

mod chart;
mod compose;
mod kubernetes;

use super::{
    KUBEADM_PKI,
    container::{address, enclose, run_words, sites, wait_healthy},
    write_files,
};
use harness::prelude::*;
use std::{
    fs::{self, Permissions},
    os::unix::fs::{PermissionsExt, chown},
    path::{Path, PathBuf},
    process::Command,
};

/// Largest number of members in a manifest.
const MEMBERS_MAX: usize = 3;
/// The address of the node in manifests that name one.
const ADDRESS: &str = "10.0.0.1";
/// Directory in the container's root with files of its node, which only volumes make visible to the member.
const NODE: &str = "/node";

/// Mounts the volumes, and runs a command.
const MOUNT: &str = r#"
set -e
volumes=$1 read_only=$2
shift 2
for volume in $volumes; do
  mkdir -p "${volume#*:}"
  mount --bind "${volume%:*}" "${volume#*:}"
done
[ "$read_only" = false ] || mount -o remount,bind,ro /
exec "$@"
"#;

/// A file with the description of a cluster.
struct Manifest {
    file: &'static str,
    /// Reads the text of the file.
    read: fn(&str) -> Result<Vec<Container>>,
    /// The variables with which etcdctl connects.
    client: &'static [&'static str],
}

/// A container as its manifest describes it.
#[derive(Debug)]
struct Container {
    /// The names by which other containers find this one.
    names: Vec<String>,
    environment: Vec<(String, String)>,
    /// Begins with the command that changes the user, if there is one.
    command: Vec<String>,
    checks: Vec<Check>,
    /// Directories of the node, and where the container finds them.
    volumes: Vec<(String, String)>,
    /// The group that may write to the volumes.
    group: u32,
    is_read_only: bool,
}

/// A health check.
#[derive(Debug)]
enum Check {
    /// Without a host, the request comes from outside and goes to the address of the container.
    Http {
        host: Option<String>,
        port: u16,
        path: String,
    },
    Command(Vec<String>),
}

fn examples() -> PathBuf {
    programs::workspace().join("packaging/examples")
}

impl Manifest {
    /// The members must become healthy, and keep the data while they are restarted one by one.
    async fn try_out(&self) -> Result<()> {
        let (_network, mut sites) = sites(MEMBERS_MAX)?;
        let first = sites[0].client.trim_end_matches(":2379").to_owned();
        let text = fs::read_to_string(examples().join(self.file))?.replace(ADDRESS, &first);
        let node = tempfile::tempdir()?;
        write_files(KUBEADM_PKI, node.path(), "control-plane", &first)?;
        let containers = (self.read)(&text)?;
        sites.truncate(containers.len());
        let mut cluster = Cluster::prepare_at(Server::Quorate, sites, &[])?;
        let mut hosts = "127.0.0.1 localhost\n".to_owned();
        for (member, container) in cluster.members.iter().zip(&containers) {
            hosts += &format!("{} {}\n", address(member), container.names.join(" "));
        }
        for (member, container) in cluster.members.iter_mut().zip(&containers) {
            enclose(member, &hosts, Server::Quorate)?;
            container.configure(member, node.path())?;
            member.spawn()?;
        }
        for (member, container) in cluster.members.iter().zip(&containers) {
            container.wait_healthy(member).await?;
        }
        self.etcdctl(&cluster, "put kept 1")?;
        for (number, container) in containers.iter().enumerate().rev() {
            let member = &mut cluster.members[number];
            member.stop().await?;
            member.spawn()?;
            container.wait_healthy(member).await?;
            let kept = self.etcdctl(&cluster, "get kept --print-value-only")?;
            assert_eq!(kept, "1\n", "after a restart of {:?}", container.names);
        }
        Ok(())
    }

    /// Runs etcdctl with the access that the manifest gives to clients.
    fn etcdctl(&self, cluster: &Cluster, command: &str) -> Result<String> {
        let words = ["env"].iter().chain(self.client).chain(&["etcdctl"]).copied().chain(command.split(' '));
        run_words(&cluster.members[0], &words.collect::<Vec<_>>())
    }
}

impl Container {
    fn configure(&self, member: &mut Member, node: &Path) -> Result<()> {
        let root = member.data_dir.clone();
        programs::output(Command::new("cp").arg("-rT").arg(node).arg(root.join(&NODE[1..])))?;
        for (source, _) in &self.volumes {
            let folder = root.join(&source[1..]);
            if !folder.exists() {
                fs::create_dir_all(&folder)?;
                chown(&folder, None, Some(self.group))?;
                fs::set_permissions(&folder, Permissions::from_mode(0o2775))?;
            }
        }
        member.arguments = self.with_volumes(self.command.iter().cloned());
        member.environment.retain(|(name, _)| name == "PATH");
        member.environment.extend(self.environment.iter().cloned());
        Ok(())
    }

    /// A command that mounts the volumes before it runs `command`.
    fn with_volumes(&self, command: impl Iterator<Item = String>) -> Vec<String> {
        let volumes = self.volumes.iter().map(|(source, target)| format!("{source}:{target}"));
        let volumes = volumes.collect::<Vec<_>>().join(" ");
        let read_only = self.is_read_only.to_string();
        let mount = ["sh", "-c", MOUNT, "mount", &volumes, &read_only].map(str::to_owned);
        mount.into_iter().chain(command).collect()
    }

    async fn wait_healthy(&self, member: &Member) -> Result<()> {
        wait_healthy(member, || self.checks.iter().try_for_each(|check| check.run(member))).await
    }
}

impl Check {
    fn run(&self, member: &Member) -> Result<()> {
        match self {
            Self::Command(words) => {
                run_words(member, &words.iter().map(String::as_str).collect::<Vec<_>>()).map(drop)
            }
            Self::Http { host: Some(host), port, path } => {
                run_words(member, &curl(&format!("http://{host}:{port}{path}"))).map(drop)
            }
            Self::Http { host: None, port, path } => {
                let url = format!("http://{}:{port}{path}", address(member));
                let [program, options @ ..] = curl(&url);
                programs::output(Command::new(program).args(options)).map(drop)
            }
        }
    }
}

fn curl(url: &str) -> [&str; 5] {
    ["curl", "-sSf", "--max-time", "5", url]
}

#[tokio::test]
async fn the_example_of_a_static_pod_starts() -> Result<()> {
    Manifest {
        file: "etcd-pod.yaml",
        read: kubernetes::static_pod,
        client: &[
            "ETCDCTL_ENDPOINTS=https://127.0.0.1:2379",
            "ETCDCTL_CACERT=/node/etc/kubernetes/pki/etcd/ca.crt",
            "ETCDCTL_CERT=/node/etc/kubernetes/pki/etcd/healthcheck-client.crt",
            "ETCDCTL_KEY=/node/etc/kubernetes/pki/etcd/healthcheck-client.key",
        ],
    }
    .try_out()
    .await
}

#[tokio::test]
async fn the_example_for_compose_starts() -> Result<()> {
    Manifest {
        file: "compose.yaml",
        read: compose::services,
        client: &["ETCDCTL_ENDPOINTS=http://a:2379,http://b:2379,http://c:2379"],
    }
    .try_out()
    .await
}
