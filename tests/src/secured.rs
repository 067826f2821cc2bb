//! Members with TLS, for clients or for each other.

pub mod caller;

use crate::{
    authority::{Authority, Pair},
    client::Client,
    cluster::{Cluster, Server},
    member::Member,
};
use anyhow::Result;

/// Messages in the log of a member.
pub const CLIENT_REJECTED: &str = "rejected connection on client endpoint";
pub const CLIENT_CLOSED: &str = "closed connection on client endpoint";
pub const PEER_REJECTED: &str = "rejected connection on peer endpoint";
/// In place of etcd's reason for [`wait_rejected`]: etcd does not log this event.
pub const NOT_LOGGED: &str = "";

/// A member with a TLS listener in addition to the plain one.
#[derive(Debug)]
pub struct Secured {
    pub cluster: Cluster,
    /// Address of the TLS listener.
    pub address: String,
    /// The authority of the member's certificate. That certificate has the common name `member`.
    pub authority: Authority,
}

impl Secured {
    /// Starts a member that does not ask for client certificates, unless `flags` say so.
    pub async fn start(server: Server, authority: Authority, flags: &[&str]) -> Result<Self> {
        let mut cluster = Cluster::prepare(server, 1, flags)?;
        cluster.members[0].arguments.extend(authority.issue("member")?.flags("cert-file", "key-file"));
        let address = cluster.start_with_tls().await?.remove(0);
        Ok(Self { cluster, address, authority })
    }

    /// Starts a member that requires client certificates of the authority.
    pub async fn mutual(server: Server, authority: Authority, flags: &[&str]) -> Result<Self> {
        let trust = format!("--trusted-ca-file={}", authority.ca());
        Self::start(server, authority, &[&["--client-cert-auth", &trust], flags].concat()).await
    }

    /// A client with its own connection, which presents this certificate.
    pub fn client(&self, shown: &Pair) -> Result<Client> {
        Client::tls(&self.address, &self.authority, Some(shown))
    }

    /// A client with a new valid certificate for this common name.
    pub fn client_named(&self, name: &str) -> Result<Client> {
        self.client(&self.authority.issue(name)?)
    }

    /// Writes the key `k` on a new connection with a valid certificate.
    pub async fn put(&self) -> Result<()> {
        self.client_named("valid")?.set("k", "v").await?;
        Ok(())
    }
}

/// Lets a member use `https` for all peer URLs.
pub fn use_https_for_peers(member: &mut Member) {
    for option in ["--listen-peer-urls", "--initial-advertise-peer-urls", "--initial-cluster"] {
        let urls = member.option(option).unwrap_or_default().replace("http://", "https://");
        member.set(option, &urls);
    }
}

/// Lets a member present this certificate to other members.
pub fn show_to_peers(member: &mut Member, pair: &Pair) {
    member.set("--peer-cert-file", &pair.cert);
    member.set("--peer-key-file", &pair.key);
}

/// Configures members that require certificates of the authority from each other, without starting them.
pub fn prepare_peers(server: Server, size: usize, authority: &Authority, flags: &[&str]) -> Result<Cluster> {
    let mut cluster = Cluster::prepare(server, size, flags)?;
    require_peer_certificates(&mut cluster, authority)?;
    Ok(cluster)
}

/// Lets members that have not started require certificates of the authority from each other.
pub fn require_peer_certificates(cluster: &mut Cluster, authority: &Authority) -> Result<()> {
    let pair = authority.issue("member")?;
    for member in &mut cluster.members {
        member.arguments.insert(0, "--peer-client-cert-auth".into());
        use_https_for_peers(member);
        show_to_peers(member, &pair);
        member.set("--peer-trusted-ca-file", &authority.ca());
    }
    Ok(())
}

/// Starts the members with TLS for clients, and returns such a client of each.
pub async fn start_with_tls(cluster: &mut Cluster, authority: &Authority) -> Result<Vec<Client>> {
    let pair = authority.issue("server")?;
    cluster
        .members
        .iter_mut()
        .for_each(|member| member.arguments.extend(pair.flags("cert-file", "key-file")));
    cluster.start_with_tls().await?.iter().map(|address| Client::tls(address, authority, None)).collect()
}

/// Waits until the first member has logged a message with the address of a client and the reason, in the
/// words of etcd or of Quorate. Quorate's line must also contain `client`.
pub async fn wait_rejected(
    cluster: &Cluster,
    message: &str,
    [etcd, quorate]: [&str; 2],
    client: &str,
) -> Result<()> {
    let [reason, client] = if cluster.is_quorate() { [quorate, client] } else { [etcd, ""] };
    if reason != NOT_LOGGED {
        cluster.members[0].wait_logged(&[message, "127.0.0.1:", reason, client]).await?;
    }
    Ok(())
}
