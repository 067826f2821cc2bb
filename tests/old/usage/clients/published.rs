//! Runs the integration tests of the Rust crate `etcd-client` unchanged: copies them from cargo's registry
//! and builds them in `target`.

use crate::harness::{
    network,
    process::{Cluster, Server, Site},
    programs,
};
use quorate_web::proto::etcdserverpb::{
    AuthUserAddRequest, AuthUserGrantRoleRequest, MemberListRequest, auth_client::AuthClient,
    cluster_client::ClusterClient,
};
use serde::Deserialize;
use std::{
    error::Error,
    fs,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    time::Duration,
};

/// Addresses where the tests expect a member.
const CLIENT: &str = "127.0.0.1:2379";
const PEER: &str = "127.0.0.1:2380";
/// The tests of range streams require a small limit, to get several chunks, and those of tokens a short TTL.
const FLAGS: [&str; 2] = ["--max-request-bytes=10240", "--auth-token-ttl=2"];
/// The user and password that the tests use after enabling authentication.
const ROOT: &str = "root";
const PASSWORD: &str = "rootpwd";

/// The test that requires a cluster and adds a host to it. The suite has to start the added member.
const CLUSTER_TEST: &str = "test_cluster";
const ADDED: &str = "node4";
const ADDED_ADDRESS: &str = "127.0.0.4";
/// Interval of checking whether the test has added the member.
const POLL: Duration = Duration::from_millis(50);

/// Output of `cargo metadata`.
#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    version: String,
    manifest_path: PathBuf,
}

/// A line of the output of `cargo test --message-format json`.
#[derive(Deserialize)]
struct Message {
    executable: Option<PathBuf>,
}

/// The built test programs.
#[derive(Debug)]
pub struct Suites {
    version: String,
    executables: Vec<PathBuf>,
}

/// Unpacks and builds the tests with pinned dependencies.
pub fn build() -> Result<Suites, Box<dyn Error>> {
    let pinned = programs::workspace().join("tests/peers/etcd-client");
    let folder = programs::workspace().join("target/etcd-client");
    for part in ["src", "tests"] {
        fs::create_dir_all(folder.join(part))?;
    }
    for file in ["Cargo.toml", "Cargo.lock"] {
        fs::copy(pinned.join(file), folder.join(file))?;
    }
    // Cargo requires a library or a program in every package.
    fs::write(folder.join("src/lib.rs"), "")?;
    let metadata: Metadata =
        serde_json::from_slice(&cargo(&folder, &["metadata", "--locked", "--format-version", "1"])?)?;
    let package = metadata
        .packages
        .into_iter()
        .find(|package| package.name == "etcd-client")
        .ok_or("etcd-client is not pinned")?;
    let published = package.manifest_path.with_file_name("tests");
    for file in fs::read_dir(&published).map_err(|error| format!("{}: {error}", published.display()))? {
        let file = file?;
        fs::copy(file.path(), folder.join("tests").join(file.file_name()))?;
    }
    let built = cargo(
        &folder,
        &["test", "--locked", "--no-run", "--tests", "--target-dir", "target", "--message-format", "json"],
    )?;
    let messages = built
        .split(|byte| *byte == b'\n')
        .filter(|line| !line.is_empty())
        .map(serde_json::from_slice::<Message>);
    let executables = messages
        .filter_map(|message| message.map(|message| message.executable).transpose())
        .collect::<Result<_, _>>()?;
    Ok(Suites { version: package.version, executables })
}

fn cargo(folder: &Path, arguments: &[&str]) -> Result<Vec<u8>, Box<dyn Error>> {
    programs::output(programs::cargo().args(arguments).current_dir(folder))
}

/// Runs the tests against one member in an isolated network, where the expected port is free, and the cluster
/// test against three members.
pub fn run(server: Server, suites: &Suites) -> Result<bool, Box<dyn Error>> {
    network::isolate()?;
    let mut count = Count::default();
    {
        let site = Site { client: CLIENT.into(), peer: PEER.into(), wrapper: Vec::new() };
        let _cluster = Cluster::start_at(server, vec![site], &FLAGS)?;
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(add_root())?;
        for executable in &suites.executables {
            count.add(
                Command::new(executable)
                    .args(["--include-ignored", "--exact", "--skip", CLUSTER_TEST])
                    .output()?,
            );
        }
    }
    count.add(run_on_cluster(server, suites)?);
    println!(
        "tests of the Rust etcd-client {}: {} passed, {} failed, none skipped",
        suites.version, count.passed, count.failed
    );
    Ok(count.failed == 0 && count.ended_badly == 0 && count.passed > 0)
}

async fn add_root() -> Result<(), Box<dyn Error>> {
    let mut client = AuthClient::connect(format!("http://{CLIENT}")).await?;
    client
        .user_add(AuthUserAddRequest { name: ROOT.into(), password: PASSWORD.into(), ..Default::default() })
        .await?;
    client.user_grant_role(AuthUserGrantRoleRequest { user: ROOT.into(), role: ROOT.into() }).await?;
    Ok(())
}

#[derive(Default)]
struct Count {
    passed: usize,
    failed: usize,
    ended_badly: usize,
}

impl Count {
    fn add(&mut self, output: Output) {
        let text = String::from_utf8_lossy(&output.stdout);
        let count =
            |end: &str| text.lines().filter(|line| line.starts_with("test ") && line.ends_with(end)).count();
        self.passed += count("... ok");
        self.failed += count("... FAILED");
        if !output.status.success() {
            self.ended_badly += 1;
            println!(
                "FAILED: tests ended with {}:\n{text}{}",
                output.status,
                String::from_utf8_lossy(&output.stderr)
            );
        }
    }
}

/// Starts three members, and the fourth once the test has added it.
fn run_on_cluster(server: Server, suites: &Suites) -> Result<Output, Box<dyn Error>> {
    let hosts = tempfile::NamedTempFile::new()?;
    fs::write(&hosts, format!("127.0.0.1 localhost\n{ADDED_ADDRESS} {ADDED}\n"))?;
    let hosts_path = hosts.path().to_str().ok_or("a path that is not UTF-8")?;
    // Gives members their own `/etc/hosts` in a mount namespace.
    let wrapper =
        ["unshare", "--mount", "sh", "-c", r#"mount --bind "$0" /etc/hosts && exec "$@""#, hosts_path]
            .map(String::from)
            .to_vec();
    let site = |number: usize| Site {
        client: format!("127.0.0.{number}:2379"),
        peer: format!("127.0.0.{number}:2380"),
        wrapper: wrapper.clone(),
    };
    // The strict check requires members that have been connected for some time.
    let cluster = Cluster::start_at(server, (1..=3).map(site).collect(), &["--strict-reconfig-check=false"])?;
    let mut added = cluster.members[0].clone_configuration(ADDED);
    added.wrapper = wrapper;
    let (client, peer) = (format!("http://{ADDED_ADDRESS}:2379"), format!("http://{ADDED_ADDRESS}:2380"));
    let data_dir = cluster.folder().join(ADDED);
    let others = cluster
        .members
        .iter()
        .map(|member| format!("{}=http://{}", member.name, member.peer))
        .collect::<Vec<_>>()
        .join(",");
    for (option, value) in [
        ("--name", ADDED),
        ("--data-dir", data_dir.to_str().ok_or("a path that is not UTF-8")?),
        ("--listen-client-urls", &client),
        ("--advertise-client-urls", &client),
        ("--listen-peer-urls", &peer),
        ("--initial-advertise-peer-urls", &format!("http://{ADDED}:2380")),
        ("--initial-cluster", &format!("{others},{ADDED}=http://{ADDED}:2380")),
        ("--initial-cluster-state", "existing"),
    ] {
        added.set(option, value);
    }
    let executable = suites
        .executables
        .iter()
        .find(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("client-")));
    let mut test = Command::new(executable.ok_or("the client tests were not built")?)
        .args(["--include-ignored", "--exact", CLUSTER_TEST])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let is_member = async || -> Result<bool, Box<dyn Error>> {
        let mut client = ClusterClient::connect(format!("http://{CLIENT}")).await?;
        let members = client.member_list(MemberListRequest::default()).await?.into_inner().members;
        Ok(members.iter().any(|member| member.peer_ur_ls.iter().any(|url| url.contains(ADDED))))
    };
    while test.try_wait()?.is_none() {
        if runtime.block_on(is_member())? {
            added.start()?;
            break;
        }
        std::thread::park_timeout(POLL);
    }
    Ok(test.wait_with_output()?)
}
