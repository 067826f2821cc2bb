//! One member of etcd 3.4 and one of Quorate, which receive the same requests.

use super::{
    draw::{self, Request},
    wire::{index, send, send_raw},
};
use harness::prelude::*;

/// The flags of Quorate. etcd 3.4 knows only the first one.
pub const FLAGS: [&str; 2] = ["--enable-v2=true", "--unsafe-no-fsync"];

#[derive(Debug)]
pub struct Pair {
    pub etcd: Cluster,
    pub quorate: Cluster,
}

impl Pair {
    pub async fn start() -> Result<Self> {
        let (etcd, quorate) = tokio::try_join!(
            Cluster::start(Server::EtcdV2, 1, &FLAGS[..1]),
            Cluster::start(Server::Quorate, 1, &FLAGS)
        )?;
        Ok(Self { etcd, quorate })
    }

    /// The responses of etcd and Quorate.
    pub fn send(&self, request: &Request, start: u64) -> Result<[String; 2]> {
        Ok([send(&self.etcd, request, start)?, send(&self.quorate, request, start)?])
    }

    /// The responses of etcd and Quorate.
    pub fn send_raw(&self, request: &[u8]) -> Result<[String; 2]> {
        Ok([send_raw(&self.etcd, request)?, send_raw(&self.quorate, request)?])
    }

    /// Brings both servers to the same index with empty trees, and returns the index.
    pub fn reset(&self) -> Result<u64> {
        for end in draw::ends() {
            self.send(&end, 0)?;
        }
        let newest = index(&self.etcd)?.max(index(&self.quorate)?);
        for cluster in [&self.etcd, &self.quorate] {
            for _ in index(cluster)?..newest {
                send(cluster, &draw::step(), 0)?;
            }
            ensure!(index(cluster)? == newest, "{} does not count its changes", cluster.server.name());
        }
        Ok(newest)
    }
}
