//! Starts members with the unchanged commands and variables of published etcd deployments, using Quorate's
//! binary as `etcd`, and with the examples of this project. Each member has its own root directory and
//! network.

mod container;
mod manifests;
mod restores;

use crate::harness::{
    network::{self, Network},
    process::{Cluster, Member, Server, Site},
    programs,
};
use container::{address, await_success, enclose, run_in};
use nix::sys::signal::Signal;
use std::{error::Error, fs, path::Path, process::Command};

/// Largest number of members in a deployment.
const MEMBERS_MAX: usize = 3;
/// Directory of the certificates in a container.
const PKI: &str = "etc/kubernetes/pki/etcd";

/// Creates the same files as kubeadm in `/etc/kubernetes/pki/etcd`: RSA keys in the old format, and separate
/// certificates for the server, for peers and for health checks.
const KUBEADM_PKI: &str = r#"
set -e
host=$1 address=$2
mkdir -p etc/kubernetes/pki/etcd
cd etc/kubernetes/pki/etcd
new() {
  name=$1 subject=$2
  shift 2
  openssl req -x509 -newkey rsa:2048 -nodes -days 365 -subj "$subject" -keyout new.key -out "$name.crt" "$@"
  openssl rsa -traditional -in new.key -out "$name.key"
  rm new.key
}
usage=keyUsage=critical,digitalSignature,keyEncipherment
# All members have the same authority.
[ -f ca.crt ] || new ca /CN=etcd-ca -addext "$usage,keyCertSign" -addext subjectAltName=DNS:etcd-ca
leaf="-CA ca.crt -CAkey ca.key -addext basicConstraints=critical,CA:FALSE -addext $usage"
for name in server peer; do
  new $name "/CN=$host" $leaf -addext extendedKeyUsage=serverAuth,clientAuth \
    -addext "subjectAltName=DNS:$host,DNS:localhost,IP:$address,IP:127.0.0.1,IP:::1"
done
new healthcheck-client /CN=kube-etcd-healthcheck-client $leaf -addext extendedKeyUsage=clientAuth
"#;

struct Deployment {
    name: &'static str,
    /// Host names of the members.
    hosts: &'static [&'static str],
    /// `HOST` and `ADDRESS` are replaced by the member's host name and address, and `MEMBERS` by the names
    /// and peer URLs of all members. The same applies to `command`.
    environment: &'static [(&'static str, &'static str)],
    command: &'static str,
    /// Shell scripts that create the mounted files. Their arguments are the member's host name and address.
    files: &'static [&'static str],
    /// Commands that succeed in the container once it is healthy.
    probes: &'static [&'static str],
}

const ETCDCTL_PROBE: &str = "etcdctl endpoint health";

const DEPLOYMENTS: [Deployment; 5] = [
    Deployment {
        name: "Milvus, docker compose",
        hosts: &["etcd"],
        environment: &[
            ("ETCD_AUTO_COMPACTION_MODE", "revision"),
            ("ETCD_AUTO_COMPACTION_RETENTION", "1000"),
            ("ETCD_QUOTA_BACKEND_BYTES", "4294967296"),
            ("ETCD_SNAPSHOT_COUNT", "50000"),
        ],
        command: "etcd -advertise-client-urls=http://127.0.0.1:2379 -listen-client-urls http://0.0.0.0:2379 \
            --data-dir /etcd",
        files: &[],
        probes: &[ETCDCTL_PROBE],
    },
    Deployment {
        name: "APISIX, docker compose on Bitnami's image",
        hosts: &["etcd"],
        environment: &[
            ("ETCD_ENABLE_V2", "true"),
            ("ALLOW_NONE_AUTHENTICATION", "yes"),
            ("ETCD_ADVERTISE_CLIENT_URLS", "http://etcd:2379"),
            ("ETCD_LISTEN_CLIENT_URLS", "http://0.0.0.0:2379"),
            // Variables that the image adds.
            ("ETCD_BASE_DIR", "/opt/bitnami/etcd"),
            ("ETCD_BIN_DIR", "/opt/bitnami/etcd/bin"),
            ("ETCD_CONF_DIR", "/opt/bitnami/etcd/conf"),
            ("ETCD_CONF_FILE", "/opt/bitnami/etcd/conf/etcd.yaml"),
            ("ETCD_DATA_DIR", "/bitnami/etcd/data"),
            ("ETCD_DAEMON_USER", "etcd"),
            ("ETCD_SNAPSHOT_HISTORY_LIMIT", "1"),
            ("ETCD_DISASTER_RECOVERY", "no"),
            ("ETCD_ON_K8S", "no"),
            ("ETCD_ROOT_PASSWORD", ""),
            ("ETCD_NAME", ""),
            ("ETCD_LOG_LEVEL", "info"),
            ("ETCD_INITIAL_CLUSTER", ""),
            ("ETCD_LISTEN_PEER_URLS", ""),
            ("ETCD_INITIAL_ADVERTISE_PEER_URLS", ""),
            ("ETCD_INITIAL_CLUSTER_TOKEN", ""),
            ("ETCD_AUTO_TLS", "false"),
            ("ETCD_CERT_FILE", ""),
            ("ETCD_KEY_FILE", ""),
            ("ETCD_TRUSTED_CA_FILE", ""),
            ("ETCD_CLIENT_CERT_AUTH", "false"),
            ("ETCD_PEER_AUTO_TLS", "false"),
            ("ETCD_EXTRA_AUTH_FLAGS", ""),
        ],
        command: "etcd",
        files: &[],
        probes: &[ETCDCTL_PROBE],
    },
    Deployment {
        name: "Patroni, docker compose",
        hosts: &["etcd1", "etcd2", "etcd3"],
        environment: &[
            ("ETCD_LISTEN_PEER_URLS", "http://0.0.0.0:2380"),
            ("ETCD_LISTEN_CLIENT_URLS", "http://0.0.0.0:2379"),
            (
                "ETCD_INITIAL_CLUSTER",
                "etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380",
            ),
            ("ETCD_INITIAL_CLUSTER_STATE", "new"),
            ("ETCD_INITIAL_CLUSTER_TOKEN", "tutorial"),
            ("ETCD_UNSUPPORTED_ARCH", "arm64"),
        ],
        // The image adds the last option.
        command: "etcd --name HOST --initial-advertise-peer-urls http://HOST:2380 -advertise-client-urls \
            http://HOST:2379",
        files: &[],
        probes: &[ETCDCTL_PROBE],
    },
    Deployment {
        name: "Bitnami's chart, a stateful set of three",
        hosts: &["etcd-0", "etcd-1", "etcd-2"],
        environment: &[
            ("MY_POD_NAME", "HOST"),
            ("ETCD_NAME", "HOST"),
            ("ETCD_DATA_DIR", "/bitnami/etcd/data"),
            ("ETCD_ADVERTISE_CLIENT_URLS", "http://HOST.etcd-headless.default.svc.cluster.local:2379"),
            ("ETCD_LISTEN_CLIENT_URLS", "http://0.0.0.0:2379"),
            ("ETCD_INITIAL_ADVERTISE_PEER_URLS", "http://HOST.etcd-headless.default.svc.cluster.local:2380"),
            ("ETCD_LISTEN_PEER_URLS", "http://0.0.0.0:2380"),
            ("ETCD_INITIAL_CLUSTER_TOKEN", "etcd-cluster-k8s"),
            ("ETCD_INITIAL_CLUSTER_STATE", "new"),
            (
                "ETCD_INITIAL_CLUSTER",
                "etcd-0=http://etcd-0.etcd-headless.default.svc.cluster.local:2380,\
                 etcd-1=http://etcd-1.etcd-headless.default.svc.cluster.local:2380,\
                 etcd-2=http://etcd-2.etcd-headless.default.svc.cluster.local:2380,",
            ),
            ("ALLOW_NONE_AUTHENTICATION", "yes"),
        ],
        command: "etcd",
        files: &[],
        probes: &[ETCDCTL_PROBE],
    },
    Deployment {
        name: "OpenShift, the static pod of a control plane",
        hosts: &["control-plane"],
        environment: &[
            ("ETCDCTL_ENDPOINTS", "https://ADDRESS:2379"),
            ("ETCDCTL_CACERT", "/etc/kubernetes/pki/etcd/ca.crt"),
            ("ETCDCTL_CERT", "/etc/kubernetes/pki/etcd/peer.crt"),
            ("ETCDCTL_KEY", "/etc/kubernetes/pki/etcd/peer.key"),
            (
                "ETCD_CIPHER_SUITES",
                "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
            ),
            ("ETCD_DATA_DIR", "/var/lib/etcd"),
            ("ETCD_ELECTION_TIMEOUT", "1000"),
            ("ETCD_ENABLE_PPROF", "true"),
            ("ETCD_HEARTBEAT_INTERVAL", "100"),
            ("ETCD_INITIAL_CLUSTER_STATE", "new"),
            ("ETCD_QUOTA_BACKEND_BYTES", "8589934592"),
            ("ETCD_SOCKET_REUSE_ADDRESS", "true"),
            ("ETCD_STATIC_POD_VERSION", "7"),
            ("ETCD_TLS_MIN_VERSION", "TLS1.2"),
        ],
        command: "etcd --logger=zap --log-level=info --snapshot-count=10000 --name=HOST \
                  --initial-cluster=HOST=https://ADDRESS:2380 \
                  --initial-advertise-peer-urls=https://ADDRESS:2380 \
                  --cert-file=/etc/kubernetes/pki/etcd/server.crt \
                  --key-file=/etc/kubernetes/pki/etcd/server.key \
                  --trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt --client-cert-auth=true \
                  --peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt \
                  --peer-key-file=/etc/kubernetes/pki/etcd/peer.key \
                  --peer-trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt --peer-client-cert-auth=true \
                  --advertise-client-urls=https://ADDRESS:2379 --listen-client-urls=https://0.0.0.0:2379 \
                  --listen-peer-urls=https://0.0.0.0:2380 --listen-metrics-urls=https://0.0.0.0:9978",
        files: &[KUBEADM_PKI],
        probes: &[ETCDCTL_PROBE],
    },
];

#[derive(clap::Args, Debug)]
pub struct Options {
    /// Run only deployments with this text in their name.
    #[arg(long, default_value = "")]
    only: String,
    /// Start etcd instead: any failure is an error of the suite.
    #[arg(long)]
    self_check: bool,
}

pub fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    let server = if options.self_check { Server::Etcd } else { Server::Quorate };
    server.binary()?;
    network::isolate()?;
    let network = Network::new(MEMBERS_MAX)?;
    let (mut passed, mut failed) = (0, 0);
    let mut check = |name: &str, claim: &dyn Fn(Vec<Site>) -> Result<(), Box<dyn Error>>| {
        if !name.contains(&options.only) {
            return;
        }
        match claim(network.sites()) {
            Ok(()) => {
                passed += 1;
                println!("ok {name}");
            }
            Err(wrong) => {
                failed += 1;
                println!("FAILED {name}: {wrong}");
            }
        }
    };
    for deployment in &DEPLOYMENTS {
        check(deployment.name, &|sites| deployment.try_out(server, sites));
    }
    // The manifests are not tried with etcd, because their health checks use commands that only Quorate has.
    for manifest in manifests::MANIFESTS.iter().filter(|_| server == Server::Quorate) {
        check(manifest.file, &|sites| manifest.try_out(sites));
    }
    for procedure in &restores::PROCEDURES {
        check(procedure.name(), &|sites| procedure.replay(server, sites));
    }
    println!("deployments: {passed} passed, {failed} failed");
    Ok(failed == 0 && passed > 0)
}

/// The values of the placeholders in commands and variables of one member.
struct Texts {
    host: &'static str,
    address: String,
    members: String,
}

impl Texts {
    fn fill_in(&self, text: &str) -> String {
        text.replace("HOST", self.host).replace("ADDRESS", &self.address).replace("MEMBERS", &self.members)
    }

    fn words(&self, command: &str) -> Vec<String> {
        self.fill_in(command).split(' ').map(str::to_owned).collect()
    }
}

impl Deployment {
    /// The deployment must become healthy, and keep its data when all containers are restarted.
    fn try_out(&self, server: Server, sites: Vec<Site>) -> Result<(), Box<dyn Error>> {
        let (mut cluster, _) = self.prepare(server, sites)?;
        for value in ["first", "second"] {
            cluster.members.iter_mut().try_for_each(Member::start)?;
            cluster.members.iter().try_for_each(|member| self.await_health(member))?;
            let (first, last) = (&cluster.members[0], &cluster.members[cluster.members.len() - 1]);
            if value == "second" && run_in(last, "etcdctl get kept --print-value-only")? != "first\n" {
                return Err("written data is missing after a restart".into());
            }
            run_in(first, &format!("etcdctl put kept {value}"))?;
            for member in &mut cluster.members {
                member.signal(Signal::SIGTERM)?;
            }
            for member in &mut cluster.members {
                member.wait_end()?;
            }
        }
        Ok(())
    }

    /// Prepares a container for each member. Also returns the texts for its commands.
    fn prepare(&self, server: Server, mut sites: Vec<Site>) -> Result<(Cluster, Vec<Texts>), Box<dyn Error>> {
        sites.truncate(self.hosts.len());
        let mut cluster = Cluster::prepare(server, sites, &[])?;
        let (mut known, mut peers) = ("127.0.0.1 localhost\n".to_owned(), Vec::new());
        for (member, host) in cluster.members.iter().zip(self.hosts) {
            let address = address(member);
            known += &format!("{address} {host} {host}.etcd-headless.default.svc.cluster.local\n");
            peers.push(format!("{host}=https://{address}:2380"));
        }
        let mut texts = Vec::new();
        let first = cluster.members[0].data_dir.join(PKI);
        for (member, host) in cluster.members.iter_mut().zip(self.hosts) {
            let own = Texts { host, address: address(member).to_owned(), members: peers.join(",") };
            if first.join("ca.key").exists() {
                fs::create_dir_all(member.data_dir.join(PKI))?;
                for file in ["ca.crt", "ca.key"] {
                    fs::copy(first.join(file), member.data_dir.join(PKI).join(file))?;
                }
            }
            self.contain(member, &own, &known, server)?;
            texts.push(own);
        }
        Ok((cluster, texts))
    }

    fn contain(
        &self,
        member: &mut Member,
        texts: &Texts,
        known: &str,
        server: Server,
    ) -> Result<(), Box<dyn Error>> {
        enclose(member, known, server)?;
        for script in self.files {
            write_files(script, &member.data_dir, texts.host, &texts.address)?;
        }
        member.arguments = texts.words(self.command);
        let variable = |(name, value): &(&str, &str)| ((*name).to_owned(), texts.fill_in(value));
        member.environment.extend(self.environment.iter().map(variable));
        Ok(())
    }

    /// Runs the container's health checks until they succeed.
    fn await_health(&self, member: &Member) -> Result<(), Box<dyn Error>> {
        await_success(member, || self.probes.iter().try_for_each(|probe| run_in(member, probe).map(drop)))
    }
}

/// Runs a script that creates files in a folder.
fn write_files(script: &str, folder: &Path, host: &str, address: &str) -> Result<(), Box<dyn Error>> {
    let arguments = ["-c", script, "files", host, address];
    programs::output(Command::new("sh").args(arguments).current_dir(folder)).map(drop)
}
