//! A real kube-apiserver keeps running while its three members, with the flags of kubeadm, switch from etcd to
//! Quorate and back. The program comes from conda-forge, which needs `micromamba`.

use harness::{authority::Authority, prelude::*, secured::prepare_peers};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    path::PathBuf,
    process::Command,
    sync::{Arc, Mutex},
};

const MEMBER_FLAGS: [&str; 4] = [
    "--client-cert-auth=true",
    "--feature-gates=InitialCorruptCheck=true",
    "--snapshot-count=10000",
    "--watch-progress-notify-interval=5s",
];
/// Events have leases.
const KINDS: [&str; 3] = [CACHED, "secrets", "events"];
/// The only kind that the API server caches here. Its cache keeps too few changes for a watch from the beginning.
const CACHED: &str = "configmaps";
/// Acknowledged writes between two steps.
const WRITES: u64 = 60;

/// The resource version of each object, by its name.
type Versions = BTreeMap<String, String>;

fn program() -> Result<PathBuf> {
    let prefix = programs::workspace().join("target/peers/kubernetes-server");
    let program = prefix.join("bin/kube-apiserver");
    if !program.exists() {
        let install = "create --yes --no-deps --channel conda-forge kubernetes-server --prefix".split(' ');
        programs::output(Command::new("micromamba").args(install).arg(prefix))?;
    }
    Ok(program)
}

/// The arguments of `curl` for the API server. The last one is the URL of a namespace.
#[derive(Clone)]
struct Api(Vec<String>);

impl Api {
    fn start(authority: &Authority, members: &[String]) -> Result<(Self, Process)> {
        let (own, client, ca) = (
            authority.issue("kube-apiserver")?,
            authority.issue("kube-apiserver-etcd-client")?,
            authority.ca(),
        );
        let address = free_address()?;
        let flags = format!(
            "--etcd-servers=https://{} --etcd-cafile={ca} --client-ca-file={ca} --authorization-mode=Node,RBAC \
             --enable-admission-plugins=NodeRestriction --enable-bootstrap-token-auth=true --allow-privileged=true \
             --service-account-issuer=https://kubernetes.default.svc.cluster.local --service-account-key-file={} \
             --service-account-signing-key-file={} --service-cluster-ip-range=10.96.0.0/12 \
             --watch-cache-sizes=secrets#0 --advertise-address=192.0.2.1 --bind-address={}",
            members.join(",https://"),
            own.cert,
            own.key,
            address.replace(':', " --secure-port="),
        );
        let mut server = Command::new(program()?);
        server.args(flags.split(' ')).args(own.flags("tls-cert-file", "tls-private-key-file"));
        server.args(client.flags("etcd-certfile", "etcd-keyfile"));
        let admin = authority.issue_with("admin", |params| {
            params.distinguished_name.push(rcgen::DnType::OrganizationName, "system:masters")
        })?;
        let curl = format!(
            "-sS --fail-with-body -m 20 --cacert {ca} --cert {} --key {} https://{address}/api/v1/namespaces/default",
            admin.cert, admin.key
        );
        Ok((Self(curl.split(' ').map(str::to_owned).collect()), Process::spawn(&mut server)?))
    }

    fn ask(&self, path: &str, more: &[&str]) -> Result<Vec<Value>> {
        let (url, options) = self.0.split_last().context("no URL")?;
        let text =
            programs::output(Command::new("curl").args(options).args(more).arg(format!("{url}/{path}")))?;
        Ok(serde_json::Deserializer::from_str(&text).into_iter().collect::<Result<_, _>>()?)
    }

    fn write(&self, phase: &'static str, acknowledged: &Arc<Mutex<Versions>>) -> Load {
        let (api, acknowledged) = (self.clone(), Arc::clone(acknowledged));
        Load::start(Pace::Clients(1, Duration::from_millis(10)), async move |_, number| {
            let object = json!({
                "metadata": { "name": format!("{phase}-{number}"), "labels": { "test": "1" } },
                "involvedObject": { "namespace": "default" },
            });
            let created = api.ask(KINDS[number % KINDS.len()], &["--json", &object.to_string()])?;
            acknowledged.lock().expect("no panic").extend(created.iter().map(version));
            Ok(())
        })
    }

    /// Each acknowledged object must be listed, and a watch from before the first write must report each once,
    /// unless it is [`CACHED`].
    async fn check(&self, from: &str, acknowledged: &Mutex<Versions>) -> Result<()> {
        eventually("lists and watches have all objects", async || {
            let mut listed = Versions::new();
            for kind in KINDS {
                let list = self.ask(&format!("{kind}?labelSelector=test&resourceVersion=0"), &[])?;
                let objects: Vec<_> =
                    list[0]["items"].as_array().into_iter().flatten().map(version).collect();
                if kind != CACHED {
                    let events = self.ask(
                        &format!("{kind}?labelSelector=test&watch=1&timeoutSeconds=2&resourceVersion={from}"),
                        &[],
                    )?;
                    let mut watched: Vec<_> = events.iter().map(|event| version(&event["object"])).collect();
                    watched.sort();
                    let is_error = |event: &Value| event["type"] == "ERROR";
                    ensure!(!events.iter().any(is_error), "the watch of {kind} has failed: {events:?}");
                    // One of the two may be behind. Up to the same revision, they must be equal.
                    ensure!(
                        newest(&watched) == newest(&objects),
                        "the watch or the list of {kind} is behind"
                    );
                    assert_eq!(watched, objects, "the watch of {kind} differs from their list");
                }
                listed.extend(objects);
            }
            let acknowledged = acknowledged.lock().expect("no panic");
            ensure!(
                acknowledged.iter().all(|(name, version)| listed.get(name) == Some(version)),
                "objects are lost"
            );
            println!("{} objects, {} of them acknowledged", listed.len(), acknowledged.len());
            Ok(())
        })
        .await
    }
}

/// The highest resource version.
fn newest(objects: &[(String, String)]) -> Option<u64> {
    objects.iter().filter_map(|(_, version)| version.parse().ok()).max()
}

fn version(object: &Value) -> (String, String) {
    ["name", "resourceVersion"]
        .map(|field| object["metadata"][field].as_str().unwrap_or_default().to_owned())
        .into()
}

#[tokio::test]
async fn a_control_plane_moves_to_quorate_and_back_without_a_loss() -> Result<()> {
    let authority = Authority::new()?;
    let mut cluster = prepare_peers(Server::Etcd, 3, &authority, &MEMBER_FLAGS)?;
    let own = authority.issue("server")?;
    for member in &mut cluster.members {
        member.arguments.extend(own.flags("cert-file", "key-file"));
        member.set("--trusted-ca-file", &authority.ca());
    }
    let (api, server) = Api::start(&authority, &cluster.start_with_tls().await?)?;
    let ready = eventually("the API server serves", async || api.ask("", &[]).map(drop));
    ready.await.with_context(|| server.last_lines())?;
    let (from, acknowledged) = (cluster.revision().await?.to_string(), Arc::default());

    let load = api.write("switch", &acknowledged);
    for at in 0..3 {
        if at < 2 {
            load.progress(WRITES).await?;
        }
        cluster.members[at].stop().await?;
        cluster.members[at].binary = programs::quorate()?;
    }
    cluster.start_all().await?;
    load.progress(WRITES).await?;
    load.stop().await?;
    api.check(&from, &acknowledged).await?;

    for member in &mut cluster.members {
        member.stop().await?;
        programs::run_quorate(&["migrate", "--back", &member.data_dir.display().to_string()])?;
        member.binary = Server::Etcd.binary()?;
    }
    cluster.start_all().await?;
    let load = api.write("back", &acknowledged);
    load.progress(WRITES).await?;
    load.stop().await?;
    api.check(&from, &acknowledged).await
}
