//! Serves HTTPS in front of an S3 server, and injects faults.

use harness::{authority::Authority, prelude::*};
use std::sync::Arc;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    sync::watch,
};
use tokio_rustls::{
    TlsAcceptor,
    rustls::{
        ServerConfig,
        pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    },
};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fault {
    None,
    /// Requests wait until the fault ends.
    Stall,
    /// Writes fail with this status and this code.
    Reject(u16, &'static str),
}

/// Returns the URL of the proxy, and the switch for its faults. The proxy ends with the runtime.
pub(super) async fn start(server: String, authority: &Authority) -> Result<(String, watch::Sender<Fault>)> {
    let pair = authority.issue("bucket")?;
    let chain = vec![CertificateDer::from_pem_slice(&std::fs::read(&pair.cert)?)?];
    let config = ServerConfig::builder_with_provider(Arc::new(quorate_node::net::tls::cryptography()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, PrivateKeyDer::from_pem_slice(&std::fs::read(&pair.key)?)?)?;
    let (tls, listener) = (TlsAcceptor::from(Arc::new(config)), TcpListener::bind("127.0.0.1:0").await?);
    let (url, (switch, faults)) =
        (format!("https://{}", listener.local_addr()?), watch::channel(Fault::None));
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(serve(client, tls.clone(), server.clone(), faults.clone()));
        }
    });
    Ok((url, switch))
}

/// Serves one request, and closes the connection.
async fn serve(
    client: TcpStream,
    tls: TlsAcceptor,
    server: String,
    mut faults: watch::Receiver<Fault>,
) -> Result<()> {
    let (mut client, mut head) = (BufReader::new(tls.accept(client).await?), String::new());
    while client.read_line(&mut head).await? > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap_or("0");
    let mut body = vec![0_u8; length.parse::<usize>()?];
    client.read_exact(&mut body).await?;
    let fault = *faults.wait_for(|fault| *fault != Fault::Stall).await?;
    if let (Fault::Reject(status, code), true) = (fault, head.starts_with("PUT")) {
        let response =
            format!("HTTP/1.1 {status} Error\r\nconnection: close\r\n\r\n<Error><Code>{code}</Code></Error>");
        client.write_all(response.as_bytes()).await?;
    } else {
        let mut server = TcpStream::connect(server).await?;
        server.write_all(format!("{}\r\nconnection: close\r\n\r\n", head.trim_end()).as_bytes()).await?;
        server.write_all(&body).await?;
        tokio::io::copy(&mut server, &mut client).await?;
    }
    Ok(client.shutdown().await?)
}
