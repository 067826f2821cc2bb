//! Replays the published procedures by which distributions of Kubernetes restore etcd from a snapshot, with
//! Quorate's binary in place of `etcd` and `etcdutl`.
//!
//! RKE2 and Talos contain etcd's code for a restore, so there the real `etcdutl` writes the data directory.

use super::{
    Deployment, KUBEADM_PKI,
    container::{run_in, run_words, sites},
    servers, start, stop,
};
use harness::prelude::*;
use std::fs;

/// Where the operator has put the snapshot on each node.
const SNAPSHOT: &str = "var/lib/etcd-backup/snapshot.db";

struct Procedure {
    /// The cluster before the disaster. Its command also starts the restored members, unless `start` replaces
    /// it.
    before: Deployment,
    /// Shell script that creates the new data directory on each node.
    restore: &'static str,
    start: Option<&'static str>,
    /// Client endpoint of the restored member.
    endpoint: &'static str,
}

const ENDPOINT: &str = "https://127.0.0.1:2379";
const PKI_ENVIRONMENT: [(&str, &str); 4] = [
    ("ETCDCTL_ENDPOINTS", ENDPOINT),
    ("ETCDCTL_CACERT", "/etc/kubernetes/pki/etcd/ca.crt"),
    ("ETCDCTL_CERT", "/etc/kubernetes/pki/etcd/server.crt"),
    ("ETCDCTL_KEY", "/etc/kubernetes/pki/etcd/server.key"),
];

/// A control plane of kubeadm.
const KUBEADM: Deployment = Deployment {
    hosts: &["control-plane"],
    environment: &PKI_ENVIRONMENT,
    command: "etcd --advertise-client-urls=https://ADDRESS:2379 --data-dir=/var/lib/etcd \
        --initial-advertise-peer-urls=https://ADDRESS:2380 --initial-cluster=MEMBERS \
        --listen-client-urls=https://127.0.0.1:2379,https://ADDRESS:2379 \
        --listen-metrics-urls=http://127.0.0.1:2381 --listen-peer-urls=https://ADDRESS:2380 --name=HOST \
        --snapshot-count=10000 CERTIFICATES",
    files: &[KUBEADM_PKI],
};

/// The configuration that RKE2 writes for its static pod.
const RKE2_CONFIG: &str = r#"
set -e
mkdir -p var/lib/rancher/rke2/server/db/etcd
pki=/etc/kubernetes/pki/etcd
cat >var/lib/rancher/rke2/server/db/etcd/config <<END
advertise-client-urls: https://$2:2379
client-transport-security:
  cert-file: $pki/server.crt
  client-cert-auth: true
  key-file: $pki/server.key
  trusted-ca-file: $pki/ca.crt
data-dir: /var/lib/rancher/rke2/server/db/etcd
election-timeout: 5000
experimental-initial-corrupt-check: true
heartbeat-interval: 500
initial-advertise-peer-urls: https://$2:2380
initial-cluster: $1-1a2b3c4d=https://$2:2380
initial-cluster-state: new
listen-client-http-urls: https://127.0.0.1:2382
listen-client-urls: https://127.0.0.1:2379,https://$2:2379
listen-metrics-urls: http://127.0.0.1:2381
listen-peer-urls: https://127.0.0.1:2380,https://$2:2380
log-outputs:
- stderr
logger: zap
name: $1-1a2b3c4d
peer-transport-security:
  cert-file: $pki/peer.crt
  client-cert-auth: true
  key-file: $pki/peer.key
  trusted-ca-file: $pki/ca.crt
snapshot-count: 10000
END
"#;

impl Procedure {
    /// The restored members must have the data of the snapshot and accept writes.
    async fn replay(&self) -> Result<()> {
        let (_network, sites) = sites(self.before.hosts.len())?;
        for &server in servers() {
            let (mut cluster, texts) = self.before.prepare(server, sites.clone())?;
            start(&mut cluster).await.context(server.name())?;
            for command in ["put kept 1", "snapshot save /saved", "put later 1"] {
                run_in(&cluster.members[0], &format!("etcdctl {command}"))?;
            }
            stop(&mut cluster).await?;
            let saved = cluster.members[0].data_dir.join("saved");
            for (member, texts) in cluster.members.iter_mut().zip(&texts) {
                let snapshot = member.data_dir.join(SNAPSHOT);
                fs::create_dir_all(snapshot.with_file_name(""))?;
                fs::copy(&saved, snapshot)?;
                run_words(member, &["sh", "-euc", &texts.fill_in(self.restore)]).context(server.name())?;
                if let Some(start) = self.start {
                    member.arguments = texts.words(start);
                }
                // The last value of a variable counts.
                member.environment.push(("ETCDCTL_ENDPOINTS".into(), self.endpoint.into()));
            }
            start(&mut cluster).await.context(server.name())?;
            for member in &cluster.members {
                let found = run_in(member, "etcdctl get kept --from-key")?;
                assert_eq!(found, "kept\n1\n", "{} as {}", server.name(), member.name);
            }
            run_in(&cluster.members[0], "etcdctl put kept 2")?;
        }
        Ok(())
    }
}

#[tokio::test]
async fn kubeadm_restores_one_control_plane() -> Result<()> {
    Procedure {
        before: KUBEADM,
        // The member gets the default name and peer URL.
        restore: "
            etcdutl --write-out=table snapshot status /var/lib/etcd-backup/snapshot.db
            etcdutl --data-dir /var/lib/etcd-restored snapshot restore /var/lib/etcd-backup/snapshot.db
            mv /var/lib/etcd /var/lib/etcd-old
            mv /var/lib/etcd-restored /var/lib/etcd",
        start: None,
        endpoint: ENDPOINT,
    }
    .replay()
    .await
}

#[tokio::test]
async fn kubeadm_restores_three_control_planes() -> Result<()> {
    Procedure {
        before: Deployment { hosts: &["control-plane-1", "control-plane-2", "control-plane-3"], ..KUBEADM },
        restore: "
            mv /var/lib/etcd /var/lib/etcd-old
            etcdutl snapshot restore /var/lib/etcd-backup/snapshot.db --name HOST --initial-cluster MEMBERS \
              --initial-cluster-token etcd-cluster-1 --initial-advertise-peer-urls https://ADDRESS:2380 \
              --data-dir /var/lib/etcd",
        start: None,
        endpoint: ENDPOINT,
    }
    .replay()
    .await
}

#[tokio::test]
async fn openshift_restores_the_recovery_host() -> Result<()> {
    Procedure {
        before: Deployment {
            environment: &[
                ("ETCDCTL_ENDPOINTS", ENDPOINT),
                ("ETCDCTL_CACERT", "/etc/kubernetes/pki/etcd/ca.crt"),
                ("ETCDCTL_CERT", "/etc/kubernetes/pki/etcd/server.crt"),
                ("ETCDCTL_KEY", "/etc/kubernetes/pki/etcd/server.key"),
                ("ETCD_NAME", "HOST"),
                ("ETCD_DATA_DIR", "/var/lib/etcd"),
                ("ETCD_INITIAL_CLUSTER", "MEMBERS"),
                ("ETCD_INITIAL_CLUSTER_STATE", "new"),
                ("ETCD_QUOTA_BACKEND_BYTES", "8589934592"),
            ],
            command: "etcd --logger=zap --log-level=info --initial-advertise-peer-urls=https://ADDRESS:2380 \
                --advertise-client-urls=https://ADDRESS:2379 --listen-client-urls=https://0.0.0.0:2379 \
                --listen-peer-urls=https://0.0.0.0:2380 --metrics=extensive \
                --listen-metrics-urls=https://0.0.0.0:9978 CERTIFICATES",
            ..KUBEADM
        },
        // The data directory is a mount point, so the restore writes below it.
        restore: r#"
            mv /var/lib/etcd/member /var/lib/etcd-backup/
            test -z "$(ls -A /var/lib/etcd)"
            token=$(cat /proc/sys/kernel/random/uuid)
            test "$(etcdutl snapshot status -wjson /var/lib/etcd-backup/snapshot.db | jq -r .revision)" -gt 1
            etcdutl snapshot restore /var/lib/etcd-backup/snapshot.db --name $ETCD_NAME \
              --initial-cluster=$ETCD_INITIAL_CLUSTER --initial-cluster-token "openshift-etcd-$token" \
              --initial-advertise-peer-urls https://ADDRESS:2380 --data-dir="/var/lib/etcd/restore-$token" \
              --mark-compacted --bump-revision "1000000000"
            mv /var/lib/etcd/restore-$token/* /var/lib/etcd/
            rmdir /var/lib/etcd/restore-$token"#,
        start: None,
        endpoint: ENDPOINT,
    }
    .replay()
    .await
}

#[tokio::test]
async fn rke2_resets_a_cluster_with_a_snapshot() -> Result<()> {
    Procedure {
        before: Deployment {
            hosts: &["server"],
            command: "etcd --config-file=/var/lib/rancher/rke2/server/db/etcd/config",
            files: &[KUBEADM_PKI, RKE2_CONFIG],
            ..KUBEADM
        },
        // RKE2 restores with etcd's code, and writes its configuration file into the data directory again.
        // The first start has `force-new-cluster`.
        restore: "
            cd /var/lib/rancher/rke2/server/db
            mv etcd etcd-old-1
            /opt/embedded/etcdutl snapshot restore /var/lib/etcd-backup/snapshot.db --name HOST-1a2b3c4d \
              --data-dir etcd --initial-cluster HOST-1a2b3c4d=https://ADDRESS:2380 \
              --initial-advertise-peer-urls https://ADDRESS:2380
            { cat etcd-old-1/config; echo 'force-new-cluster: true'; } > etcd/config",
        start: None,
        endpoint: ENDPOINT,
    }
    .replay()
    .await
}

/// Replays `talosctl bootstrap --recover-from`.
#[tokio::test]
async fn talos_bootstraps_from_a_snapshot() -> Result<()> {
    Procedure {
        before: Deployment {
            hosts: &["talos-abc-123"],
            command: "etcd --name=HOST --auto-tls=false --peer-auto-tls=false --data-dir=/var/lib/etcd \
                --listen-peer-urls=https://ADDRESS:2380 --listen-client-urls=https://127.0.0.1:2379 \
                CERTIFICATES --initial-cluster-state=new \
                --initial-cluster=MEMBERS --initial-advertise-peer-urls=https://ADDRESS:2380 \
                --advertise-client-urls=https://ADDRESS:2379",
            ..KUBEADM
        },
        // Talos restores with etcd's code.
        restore: "
            rm -r /var/lib/etcd
            /opt/embedded/etcdutl snapshot restore /var/lib/etcd-backup/snapshot.db --name HOST \
              --data-dir /var/lib/etcd --initial-cluster MEMBERS \
              --initial-advertise-peer-urls https://ADDRESS:2380",
        // With a data directory, Talos does not describe the cluster.
        start: Some(
            "etcd --name=HOST --auto-tls=false --peer-auto-tls=false --data-dir=/var/lib/etcd \
             --listen-peer-urls=https://ADDRESS:2380 --listen-client-urls=https://127.0.0.1:2379 \
             CERTIFICATES --advertise-client-urls=https://ADDRESS:2379",
        ),
        endpoint: ENDPOINT,
    }
    .replay()
    .await
}

#[tokio::test]
async fn kops_restores_with_etcd_manager() -> Result<()> {
    Procedure {
        before: Deployment { hosts: &["etcd-a"], ..KUBEADM },
        // etcd-manager calls the binary etcdctl. It copies the keys out of this temporary member.
        restore: "
            ETCDCTL_API=3 /opt/replaced/etcdctl snapshot restore /var/lib/etcd-backup/snapshot.db \
              --name restore \
              --initial-cluster restore=unixs://127.0.0.1:8003 --initial-cluster-token data \
              --initial-advertise-peer-urls unixs://127.0.0.1:8003 --data-dir /tmp/restore/data",
        start: Some(
            "env ETCD_DATA_DIR=/tmp/restore/data ETCD_LOGGER=zap ETCD_LOG_OUTPUTS=stdout ETCD_NAME=restore \
             ETCD_LISTEN_PEER_URLS=unixs://127.0.0.1:8003 ETCD_LISTEN_CLIENT_URLS=unixs://127.0.0.1:8002 \
             ETCD_ADVERTISE_CLIENT_URLS=unixs://127.0.0.1:8002 \
             ETCD_INITIAL_ADVERTISE_PEER_URLS=unixs://127.0.0.1:8003 ETCD_INITIAL_CLUSTER_STATE=new \
             ETCD_ENABLE_V2=false ETCD_INITIAL_CLUSTER_TOKEN=data \
             ETCD_INITIAL_CLUSTER=restore=unixs://127.0.0.1:8003 ETCD_STRICT_RECONFIG_CHECK=true \
             ETCD_PEER_CLIENT_CERT_AUTH=true ETCD_PEER_TRUSTED_CA_FILE=/etc/kubernetes/pki/etcd/ca.crt \
             ETCD_PEER_CERT_FILE=/etc/kubernetes/pki/etcd/peer.crt \
             ETCD_PEER_KEY_FILE=/etc/kubernetes/pki/etcd/peer.key ETCD_CLIENT_CERT_AUTH=true \
             ETCD_TRUSTED_CA_FILE=/etc/kubernetes/pki/etcd/ca.crt \
             ETCD_CERT_FILE=/etc/kubernetes/pki/etcd/server.crt \
             ETCD_KEY_FILE=/etc/kubernetes/pki/etcd/server.key etcd --force-new-cluster",
        ),
        endpoint: "unixs://127.0.0.1:8002",
    }
    .replay()
    .await
}
