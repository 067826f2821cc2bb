//! Replays the published procedures by which distributions of Kubernetes restore etcd from a snapshot, with
//! Quorate's binary in place of `etcd` and `etcdutl`.
//!
//! RKE2 and Talos contain etcd's code for a restore, so there the real `etcdutl` writes the data directory.

use super::{
    Deployment, ETCDCTL_PROBE, KUBEADM_PKI,
    container::{run_in, run_script},
};
use crate::harness::process::{Member, Server, Site};
use nix::sys::signal::Signal;
use std::{error::Error, fs};

/// Where the operator has put the snapshot on each node.
const SNAPSHOT: &str = "var/lib/etcd-backup/snapshot.db";

pub(super) struct Procedure {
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

const KUBEADM: &str = "etcd --advertise-client-urls=https://ADDRESS:2379 \
    --cert-file=/etc/kubernetes/pki/etcd/server.crt --client-cert-auth=true --data-dir=/var/lib/etcd \
    --initial-advertise-peer-urls=https://ADDRESS:2380 --initial-cluster=MEMBERS \
    --key-file=/etc/kubernetes/pki/etcd/server.key \
    --listen-client-urls=https://127.0.0.1:2379,https://ADDRESS:2379 \
    --listen-metrics-urls=http://127.0.0.1:2381 \
    --listen-peer-urls=https://ADDRESS:2380 --name=HOST --peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt \
    --peer-client-cert-auth=true --peer-key-file=/etc/kubernetes/pki/etcd/peer.key \
    --peer-trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt --snapshot-count=10000 \
    --trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt";

pub(super) const PROCEDURES: [Procedure; 6] = [
    Procedure {
        before: Deployment {
            name: "kubeadm, a restore of one control plane",
            hosts: &["control-plane"],
            environment: &PKI_ENVIRONMENT,
            command: KUBEADM,
            files: &[KUBEADM_PKI],
            probes: &[ETCDCTL_PROBE],
        },
        // The member gets the default name and peer URL.
        restore: "
            etcdutl --write-out=table snapshot status /var/lib/etcd-backup/snapshot.db
            etcdutl --data-dir /var/lib/etcd-restored snapshot restore /var/lib/etcd-backup/snapshot.db
            mv /var/lib/etcd /var/lib/etcd-old
            mv /var/lib/etcd-restored /var/lib/etcd",
        start: None,
        endpoint: ENDPOINT,
    },
    Procedure {
        before: Deployment {
            name: "kubeadm, a restore of three control planes",
            hosts: &["control-plane-1", "control-plane-2", "control-plane-3"],
            environment: &PKI_ENVIRONMENT,
            command: KUBEADM,
            files: &[KUBEADM_PKI],
            probes: &[ETCDCTL_PROBE],
        },
        restore: "
            mv /var/lib/etcd /var/lib/etcd-old
            etcdutl snapshot restore /var/lib/etcd-backup/snapshot.db --name HOST --initial-cluster MEMBERS \
              --initial-cluster-token etcd-cluster-1 --initial-advertise-peer-urls https://ADDRESS:2380 \
              --data-dir /var/lib/etcd",
        start: None,
        endpoint: ENDPOINT,
    },
    Procedure {
        before: Deployment {
            name: "OpenShift, a restore of the recovery host",
            hosts: &["control-plane"],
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
                --cert-file=/etc/kubernetes/pki/etcd/server.crt \
                --key-file=/etc/kubernetes/pki/etcd/server.key \
                --trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt --client-cert-auth=true \
                --peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt \
                --peer-key-file=/etc/kubernetes/pki/etcd/peer.key \
                --peer-trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt --peer-client-cert-auth=true \
                --advertise-client-urls=https://ADDRESS:2379 --listen-client-urls=https://0.0.0.0:2379 \
                --listen-peer-urls=https://0.0.0.0:2380 --metrics=extensive \
                --listen-metrics-urls=https://0.0.0.0:9978",
            files: &[KUBEADM_PKI],
            probes: &[ETCDCTL_PROBE],
        },
        // The data directory is a mount point, so the restore writes below it.
        restore: r#"
            mv /var/lib/etcd/member /var/lib/etcd-backup/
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
    },
    Procedure {
        before: Deployment {
            name: "RKE2, a cluster reset with a snapshot",
            hosts: &["server"],
            environment: &PKI_ENVIRONMENT,
            command: "etcd --config-file=/var/lib/rancher/rke2/server/db/etcd/config",
            files: &[KUBEADM_PKI, RKE2_CONFIG],
            probes: &[ETCDCTL_PROBE],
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
    },
    Procedure {
        before: Deployment {
            name: "Talos, a bootstrap with --recover-from",
            hosts: &["talos-abc-123"],
            environment: &PKI_ENVIRONMENT,
            command: "etcd --name=HOST --auto-tls=false --peer-auto-tls=false --data-dir=/var/lib/etcd \
                --listen-peer-urls=https://ADDRESS:2380 --listen-client-urls=https://127.0.0.1:2379 \
                --client-cert-auth=true --cert-file=/etc/kubernetes/pki/etcd/server.crt \
                --key-file=/etc/kubernetes/pki/etcd/server.key \
                --trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt \
                --peer-client-cert-auth=true --peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt \
                --peer-key-file=/etc/kubernetes/pki/etcd/peer.key \
                --peer-trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt --initial-cluster-state=new \
                --initial-cluster=MEMBERS --initial-advertise-peer-urls=https://ADDRESS:2380 \
                --advertise-client-urls=https://ADDRESS:2379",
            files: &[KUBEADM_PKI],
            probes: &[ETCDCTL_PROBE],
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
             --client-cert-auth=true --cert-file=/etc/kubernetes/pki/etcd/server.crt \
             --key-file=/etc/kubernetes/pki/etcd/server.key \
             --trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt --peer-client-cert-auth=true \
             --peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt \
             --peer-key-file=/etc/kubernetes/pki/etcd/peer.key \
             --peer-trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt \
             --advertise-client-urls=https://ADDRESS:2379",
        ),
        endpoint: ENDPOINT,
    },
    Procedure {
        before: Deployment {
            name: "kops, a restore by etcd-manager",
            hosts: &["etcd-a"],
            environment: &PKI_ENVIRONMENT,
            command: KUBEADM,
            files: &[KUBEADM_PKI],
            probes: &[ETCDCTL_PROBE],
        },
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
    },
];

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
    pub(super) const fn name(&self) -> &'static str {
        self.before.name
    }

    /// The restored members must have the data of the snapshot and accept writes.
    pub(super) fn replay(&self, server: Server, sites: Vec<Site>) -> Result<(), Box<dyn Error>> {
        let (mut cluster, texts) = self.before.prepare(server, sites)?;
        cluster.members.iter_mut().try_for_each(Member::start)?;
        cluster.members.iter().try_for_each(|member| self.before.await_health(member))?;
        let first = &cluster.members[0];
        run_in(first, "etcdctl put kept 1")?;
        for member in &cluster.members {
            fs::create_dir_all(member.data_dir.join(SNAPSHOT).with_file_name(""))?;
        }
        run_in(first, &format!("etcdctl snapshot save /{SNAPSHOT}"))?;
        run_in(first, "etcdctl put later 1")?;
        let snapshot = first.data_dir.join(SNAPSHOT);
        for member in &mut cluster.members {
            member.signal(Signal::SIGTERM)?;
            member.wait_end()?;
        }
        for (member, texts) in cluster.members.iter_mut().zip(&texts) {
            if member.data_dir.join(SNAPSHOT) != snapshot {
                fs::copy(&snapshot, member.data_dir.join(SNAPSHOT))?;
            }
            run_script(member, &texts.fill_in(self.restore))?;
            if let Some(start) = self.start {
                member.arguments = texts.words(start);
            }
            let endpoint = member.environment.iter_mut().find(|(name, _)| name == "ETCDCTL_ENDPOINTS");
            endpoint.ok_or("no endpoint")?.1 = self.endpoint.to_owned();
        }
        cluster.members.iter_mut().try_for_each(Member::start)?;
        cluster.members.iter().try_for_each(|member| self.before.await_health(member))?;
        for member in &cluster.members {
            let read = |key| run_in(member, &format!("etcdctl get {key} --print-value-only"));
            if (read("kept")?.as_str(), read("later")?.as_str()) != ("1\n", "") {
                return Err(format!("{} does not have the data of the snapshot", member.name).into());
            }
        }
        run_in(&cluster.members[0], "etcdctl put kept 2").map(drop)
    }
}
