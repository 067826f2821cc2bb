//! The members of one case. As in a cluster of kubeadm, clients and members use TLS and present certificates.

use crate::{
    Options,
    servers::{Contestant, Limited},
};
use futures::future::try_join_all;
use harness::{
    authority::Authority,
    load::connection::Connection,
    ports::free_address,
    prelude::*,
    secured::{caller::Caller, require_peer_certificates},
};

/// Larger than any case, so that only the disk limits a server.
const QUOTA: [&str; 2] = ["--quota-backend-bytes", "274877906944"];

/// Each member also has a listener without TLS, for the few requests that are not measured.
pub struct Members {
    pub limited: Limited,
    tls_addresses: Vec<String>,
    api_server: Caller,
    /// Owns the files of the certificates, which a restart reads again.
    _authority: Authority,
}

impl Members {
    pub async fn start(options: &Options, contestant: &Contestant, size: usize) -> Result<Self> {
        let mut cluster = contestant.prepare(size, &[&QUOTA[..], &["--client-cert-auth"]].concat())?;
        let authority = Authority::new()?;
        require_peer_certificates(&mut cluster, &authority)?;
        let server = authority.issue("server")?;
        let mut tls_addresses = Vec::new();
        for member in &mut cluster.members {
            let address = free_address()?;
            member.set("--listen-client-urls", &format!("http://{},https://{address}", member.client));
            member.set("--trusted-ca-file", &authority.ca());
            member.arguments.extend(server.flags("cert-file", "key-file"));
            tls_addresses.push(address);
        }
        let memory_bytes = options.memory_mib.map(|mib| u64::from(mib) << 20);
        Ok(Self {
            limited: Limited::start(cluster, memory_bytes).await?,
            tls_addresses,
            api_server: Caller::new(&authority, &authority.issue("api-server")?, "h2")?,
            _authority: authority,
        })
    }

    /// Opens a connection of the API server. Consecutive numbers select the members in turn.
    pub async fn connect(&self, number: usize) -> Result<Connection> {
        let address = &self.tls_addresses[number % self.tls_addresses.len()];
        Ok(Connection::open_as(address, Some(&self.api_server)).await?)
    }

    pub async fn connect_many(&self, count: usize) -> Result<Vec<Connection>> {
        try_join_all((0..count).map(|number| self.connect(number))).await
    }
}
