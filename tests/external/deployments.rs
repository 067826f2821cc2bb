//! Starts members with the unchanged commands and variables of published etcd deployments, using Quorate's
//! binary as `etcd`, and with the examples of this project. Each member has its own root directory and
//! network. The long form starts etcd first, to show that a failure is not an error of the test.

mod container;
mod manifests;
mod restores;

use container::{address, enclose, run_in, sites, wait_healthy};
use futures::future::try_join_all;
use harness::{cluster::Site, prelude::*};
use std::{fs, path::Path, process::Command};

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
    /// Host names of the members.
    hosts: &'static [&'static str],
    /// `HOST` and `ADDRESS` are replaced by the member's host name and address, and `MEMBERS` by the names
    /// and peer URLs of all members. `CERTIFICATES` is replaced by [`CERTIFICATES`]. The same applies to
    /// `command`.
    environment: &'static [(&'static str, &'static str)],
    command: &'static str,
    /// Shell scripts that create the mounted files. Their arguments are the member's host name and address.
    files: &'static [&'static str],
}

/// The flags for the files of [`KUBEADM_PKI`], which several deployments have in common.
const CERTIFICATES: &str = "--cert-file=/etc/kubernetes/pki/etcd/server.crt \
    --key-file=/etc/kubernetes/pki/etcd/server.key \
    --trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt --client-cert-auth=true \
    --peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt --peer-key-file=/etc/kubernetes/pki/etcd/peer.key \
    --peer-trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt --peer-client-cert-auth=true";

/// The values of the placeholders in commands and variables of one member.
struct Texts {
    host: &'static str,
    address: String,
    members: String,
}

impl Texts {
    fn fill_in(&self, text: &str) -> String {
        let text = text.replace("CERTIFICATES", CERTIFICATES);
        text.replace("HOST", self.host).replace("ADDRESS", &self.address).replace("MEMBERS", &self.members)
    }

    fn words(&self, command: &str) -> Vec<String> {
        self.fill_in(command).split(' ').map(str::to_owned).collect()
    }
}

/// The servers with which a published deployment is tried.
fn servers() -> &'static [Server] {
    sized(&[Server::Quorate], &[Server::Etcd, Server::Quorate])
}

/// Starts all containers, and waits until they are healthy.
async fn start(cluster: &mut Cluster) -> Result<()> {
    cluster.members.iter_mut().try_for_each(Member::spawn)?;
    for member in &cluster.members {
        wait_healthy(member, || run_in(member, "etcdctl endpoint health").map(drop)).await?;
    }
    Ok(())
}

async fn stop(cluster: &mut Cluster) -> Result<()> {
    try_join_all(cluster.members.iter_mut().map(|member| member.stop())).await.map(drop)
}

impl Deployment {
    /// The deployment must become healthy, and keep its data when all containers are restarted.
    async fn try_out(&self) -> Result<()> {
        let (_network, sites) = sites(self.hosts.len())?;
        for &server in servers() {
            let (mut cluster, _) = self.prepare(server, sites.clone())?;
            start(&mut cluster).await.context(server.name())?;
            run_in(&cluster.members[0], "etcdctl put kept 1")?;
            stop(&mut cluster).await?;
            start(&mut cluster).await.context(server.name())?;
            for member in &cluster.members {
                assert_eq!(
                    run_in(member, "etcdctl get kept --print-value-only")?,
                    "1\n",
                    "{}",
                    server.name()
                );
            }
            run_in(&cluster.members[0], "etcdctl put kept 2")?;
        }
        Ok(())
    }

    /// Prepares a container for each member. Also returns the texts for its commands.
    fn prepare(&self, server: Server, sites: Vec<Site>) -> Result<(Cluster, Vec<Texts>)> {
        let mut cluster = Cluster::prepare_at(server, sites, &[])?;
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
            enclose(member, &known, server)?;
            for script in self.files {
                write_files(script, &member.data_dir, host, &own.address)?;
            }
            member.arguments = own.words(self.command);
            let variable = |(name, value): &(&str, &str)| ((*name).to_owned(), own.fill_in(value));
            member.environment.extend(self.environment.iter().map(variable));
            texts.push(own);
        }
        Ok((cluster, texts))
    }
}

/// Runs a script that creates files in a folder.
fn write_files(script: &str, folder: &Path, host: &str, address: &str) -> Result<()> {
    let arguments = ["-c", script, "files", host, address];
    programs::output(Command::new("sh").args(arguments).current_dir(folder)).map(drop)
}

#[tokio::test]
async fn milvus_starts_with_docker_compose() -> Result<()> {
    Deployment {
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
    }
    .try_out()
    .await
}

#[tokio::test]
async fn apisix_starts_with_docker_compose_on_bitnamis_image() -> Result<()> {
    Deployment {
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
    }
    .try_out()
    .await
}

#[tokio::test]
async fn patroni_starts_with_docker_compose() -> Result<()> {
    Deployment {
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
    }
    .try_out()
    .await
}

#[tokio::test]
async fn bitnamis_chart_starts_a_stateful_set_of_three() -> Result<()> {
    Deployment {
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
    }
    .try_out()
    .await
}

#[tokio::test]
async fn openshift_starts_the_static_pod_of_a_control_plane() -> Result<()> {
    Deployment {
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
                  --initial-advertise-peer-urls=https://ADDRESS:2380 CERTIFICATES \
                  --advertise-client-urls=https://ADDRESS:2379 \
                  --listen-client-urls=https://0.0.0.0:2379,unixs://ADDRESS:0 --metrics=extensive \
                  --listen-peer-urls=https://0.0.0.0:2380 --listen-metrics-urls=https://0.0.0.0:9978",
        files: &[KUBEADM_PKI],
    }
    .try_out()
    .await
}
