//! Attacks by clients with a valid certificate.

use super::{
    Authority, Claim, LIMIT, Outcome, Pair, Secured,
    clients::{REJECTED, known_client, mutual},
    members, output, require, showing, wait_rejected,
};
use crate::harness::process::Server;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_web::proto::etcdserverpb::{PutRequest, kv_client::KvClient};
use std::{
    error::Error,
    fs,
    io::Write as _,
    process::{Command, Stdio},
    sync::Arc,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    runtime::Runtime,
    time::timeout,
};
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        ClientConfig, RootCertStore,
        crypto::ring,
        pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _},
    },
};
use tonic::{
    Code,
    transport::{Certificate, ClientTlsConfig, Endpoint, Identity},
};

pub const CLAIMS: &[Claim] = &[
    ("10,000 idle clients need little memory and do not block others", idle_clients),
    ("unfinished headers do not block other clients", endless_headers),
    ("a put of 100 MB is rejected and does not block others", huge_put),
    ("TLS renegotiation is rejected", renegotiation),
    ("clients on the peer port and members on the client port are rejected", wrong_port),
];

/// The start of an HTTP/2 connection: the preface and an empty SETTINGS frame (RFC 9113, section 3.4).
const HTTP2: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// Number of parallel handshakes.
const HANDSHAKES: usize = 100;

/// A TLS client that sends arbitrary bytes.
struct Caller {
    connector: TlsConnector,
    runtime: Runtime,
}

impl Caller {
    #[expect(deprecated, reason = "the current constructor requires a second crypto library")]
    fn new(authority: &Authority, Pair { cert, key }: &Pair, protocol: &str) -> Result<Self, Box<dyn Error>> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(authority.ca())?)?;
        let own = (vec![CertificateDer::from_pem_file(cert)?], PrivateKeyDer::from_pem_file(key)?);
        let builder = ClientConfig::builder_with_provider(ring::default_provider().into())
            .with_safe_default_protocol_versions()?;
        let mut config = builder.with_root_certificates(roots).with_client_auth_cert(own.0, own.1)?;
        config.alpn_protocols = vec![protocol.into()];
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(Self { connector: TlsConnector::from(Arc::new(config)), runtime })
    }

    /// Opens `count` connections and sends `words` on each.
    fn connect_and_send(
        &self,
        address: &str,
        count: usize,
        words: &[u8],
    ) -> Result<Vec<TlsStream<TcpStream>>, Box<dyn Error>> {
        let connect = async || {
            let stream = TcpStream::connect(address).await?;
            let mut stream =
                self.connector.connect(ServerName::try_from("localhost").expect("a name"), stream).await?;
            stream.write_all(words).await?;
            stream.flush().await?;
            Ok::<_, std::io::Error>(stream)
        };
        let all = stream::iter(0..count).map(|_| connect()).buffer_unordered(HANDSHAKES).try_collect();
        Ok(self.runtime.block_on(all)?)
    }

    /// Reads until the server closes the connection; returns an error if the connection stays open.
    fn closed(&self, mut stream: TlsStream<TcpStream>) -> Result<String, Box<dyn Error>> {
        let mut response = Vec::new();
        let closed = self.runtime.block_on(async { timeout(LIMIT, stream.read_to_end(&mut response)).await });
        // The connection may end with an error.
        let _ = closed.map_err(|_| "a connection stays open")?;
        Ok(String::from_utf8_lossy(&response).into_owned())
    }
}

fn idle_clients(server: Server) -> Outcome {
    /// Maximum memory of a member for each connection.
    const RESIDENT_BYTES: u64 = 64 << 10;
    // The memory of etcd is not tested here.
    let clients = if server == Server::Etcd { 100 } else { 10_000 };
    // Raises the soft limit of open files for this process and its children.
    output(Command::new("prlimit").args(["--nofile=15000:", "--pid", &std::process::id().to_string()]))?;
    let (authority, client, secured) = known_client(server)?;
    let member = &secured.cluster.members[0];
    let before = member.resident_bytes()?;
    let caller = Caller::new(&authority, &client, "h2")?;
    let idle = caller.connect_and_send(&secured.address, clients, HTTP2)?;
    secured.put(&showing(&authority, &client))?;
    let open = fs::read_dir(format!("/proc/{}/fd", member.pid().ok_or("it ended")?))?.count();
    require(open >= clients, || format!("only {open} clients are connected"))?;
    let each = member.resident_bytes()?.saturating_sub(before) / clients as u64;
    require(server == Server::Etcd || each <= RESIDENT_BYTES, || format!("each client needs {each} bytes"))?;
    drop(idle);
    Ok(secured.put(&showing(&authority, &client))?)
}

fn endless_headers(server: Server) -> Outcome {
    const CLIENTS: usize = 200;
    let (authority, client, secured) = known_client(server)?;
    // An unfinished HEADERS frame of stream 1, without the promised CONTINUATION frame.
    let http2 = [HTTP2, b"\0\0\x01\x01\0\0\0\0\x01\x83"].concat();
    let http2_caller = Caller::new(&authority, &authority.issue("other")?, "h2")?;
    let mut http2 = http2_caller.connect_and_send(&secured.address, CLIENTS, &http2)?;
    // More headers than the server decodes.
    let more = [
        HTTP2,
        b"\0\0\x01\x01\0\0\0\0\x01\x83",
        &b"\0\x40\0\x09\0\0\0\0\x01".iter().chain(&[0x83; 1 << 14]).copied().collect::<Vec<_>>().repeat(70),
    ]
    .concat();
    http2.extend(http2_caller.connect_and_send(&secured.address, 3, &more)?);
    let caller = Caller::new(&authority, &client, "http/1.1")?;
    let http1 = caller.connect_and_send(
        &secured.address,
        CLIENTS,
        b"GET /version HTTP/1.1\r\nhost: a\r\nx-endless: ",
    )?;
    secured.put(&showing(&authority, &client))?;
    if server == Server::Quorate {
        let why = ["", "the client did not finish the headers of a request in time"];
        let wait_closed =
            |whose| wait_rejected(&secured.cluster, "closed connection on client endpoint", why, whose);
        // etcd waits for five minutes.
        http1.into_iter().try_for_each(|stream| caller.closed(stream).map(drop))?;
        wait_closed(r#""certificate":"client""#)?;
        http2.into_iter().try_for_each(|stream| http2_caller.closed(stream).map(drop))?;
        wait_closed(r#""certificate":"other""#)?;
    }
    Ok(secured.put(&showing(&authority, &client))?)
}

fn huge_put(server: Server) -> Outcome {
    const BYTES: usize = 100_000_000;
    let (authority, client, secured) = known_client(server)?;
    let pem = |path: &str| fs::read(path);
    let tls = ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(pem(&authority.ca())?))
        .identity(Identity::from_pem(pem(&client.cert)?, pem(&client.key)?));
    let endpoint =
        Endpoint::from_shared(format!("https://{}", secured.address))?.tls_config(tls)?.timeout(LIMIT);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let put = PutRequest { key: "k".into(), value: vec![0; BYTES].into(), ..PutRequest::default() };
    let status = runtime.block_on(async {
        Ok::<_, Box<dyn Error>>(KvClient::new(endpoint.connect().await?).put(put).await.err())
    })?;
    let is_rejected = status.as_ref().is_some_and(|status| status.code() == Code::ResourceExhausted);
    require(is_rejected, || format!("{status:?}"))?;
    Ok(secured.put(&showing(&authority, &client))?)
}

fn renegotiation(server: Server) -> Outcome {
    let (authority, client, secured) = known_client(server)?;
    let mut openssl = Command::new("openssl")
        .args(["s_client", "-tls1_2", "-connect", &secured.address, "-CAfile", &authority.ca()])
        .args(["-cert", &client.cert, "-key", &client.key])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    // The command of openssl's s_client for renegotiation.
    openssl.stdin.as_mut().ok_or("no input")?.write_all(b"R\n")?;
    let said = openssl.wait_with_output()?;
    let text = [said.stdout, said.stderr].map(|text| String::from_utf8_lossy(&text).into_owned()).concat();
    // The reason is at the end, after the output about the first handshake.
    let why = text.rsplit_once("RENEGOTIATING").map(|(_, why)| why);
    require(why.is_some_and(|why| why.contains(":error:")), || format!("{why:?}"))?;
    Ok(secured.put(&showing(&authority, &client))?)
}

fn wrong_port(server: Server) -> Outcome {
    let authority = Authority::new()?;
    let pair = authority.issue("member")?;
    let caller = Caller::new(&authority, &pair, "http/1.1")?;
    let mut cluster = members::prepare(server, 1, &members::mutual(&authority, &pair))?;
    cluster.members[0].start()?;
    cluster.members[0].wait_ready()?;
    let request = b"POST /v3/kv/range HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\
                    content-length: 14\r\n\r\n{\"key\":\"aw==\"}";
    let response = caller.connect_and_send(&cluster.members[0].peer, 1, request)?.remove(0);
    let response = caller.closed(response)?;
    require(!response.contains("header"), || format!("a client was served on the peer port: {response}"))?;
    if server == Server::Quorate {
        // etcd serves HTTP on the peer port and logs nothing.
        wait_rejected(
            &cluster,
            members::REJECTED,
            ["", "received an HTTP request, but this endpoint is for members only"],
            "",
        )?;
    }

    let secured = Secured::start(server, &mutual(&authority)?)?;
    let member = caller.connect_and_send(&secured.address, 1, b"QUORATE\n\x05\0\0\0abcd\x01hello")?.remove(0);
    caller.closed(member)?;
    if server == Server::Quorate {
        wait_rejected(
            &secured.cluster,
            REJECTED,
            ["", "received a connection of a member, but this endpoint is for clients"],
            "",
        )?;
    }
    Ok(secured.put(&showing(&authority, &pair))?)
}
