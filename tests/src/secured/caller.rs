//! Connections that send arbitrary bytes, with or without TLS.

use crate::{
    authority::{Authority, Pair},
    wait::PATIENCE,
};
use anyhow::{Context as _, Result};
use std::sync::Arc;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        ClientConfig, RootCertStore,
        crypto::aws_lc_rs,
        pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _},
    },
};

/// An incomplete TLS record.
pub const HALF_A_HELLO: &[u8] = &[0x16, 3, 1, 1, 0, 1, 0];

/// A TLS client with a certificate.
#[derive(Clone, Debug)]
pub struct Caller(Arc<ClientConfig>);

impl Caller {
    /// `protocol` is the name that the client offers by ALPN.
    pub fn new(trusted: &Authority, Pair { cert, key }: &Pair, protocol: &str) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(trusted.ca())?)?;
        let mut config = ClientConfig::builder_with_provider(aws_lc_rs::default_provider().into())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_client_auth_cert(
                vec![CertificateDer::from_pem_file(cert)?],
                PrivateKeyDer::from_pem_file(key)?,
            )?;
        config.alpn_protocols = vec![protocol.into()];
        Ok(Self(Arc::new(config)))
    }

    /// Opens a connection and sends bytes.
    pub async fn send(&self, address: &str, bytes: &[u8]) -> Result<TlsStream<TcpStream>> {
        let mut stream = self.handshake(TcpStream::connect(address).await?).await?;
        stream.write_all(bytes).await?;
        stream.flush().await?;
        Ok(stream)
    }

    /// Starts TLS on a connection to the loopback address.
    pub async fn handshake(&self, socket: TcpStream) -> std::io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from("localhost").expect("a valid name");
        TlsConnector::from(Arc::clone(&self.0)).connect(name, socket).await
    }
}

/// Opens a connection without TLS and sends bytes.
pub async fn send_plain(address: &str, bytes: &[u8]) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(bytes).await?;
    Ok(stream)
}

/// Returns all that the server sends until it closes the connection.
pub async fn read_until_closed(mut stream: impl AsyncRead + Unpin) -> Result<String> {
    let mut response = Vec::new();
    // A reset or a TLS alert also closes the connection.
    let _ = timeout(PATIENCE, stream.read_to_end(&mut response)).await.context("a connection stays open")?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}
