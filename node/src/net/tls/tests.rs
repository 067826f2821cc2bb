use super::{settings::cryptography, *};
use quorate_config::tls::KeyPair;
use std::{
    fs,
    path::{Path, PathBuf},
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio_rustls::{
    TlsConnector,
    rustls::{ClientConfig, RootCertStore, pki_types::CertificateDer},
};

/// A folder with a key and a self-signed certificate for `localhost`.
struct Own {
    folder: tempfile::TempDir,
    certificate: CertificateDer<'static>,
}

impl Own {
    fn new() -> Self {
        let mut own = Self { folder: tempfile::tempdir().unwrap(), certificate: Vec::new().into() };
        own.renew();
        own
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn renew(&mut self) {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        fs::write(self.path("cert"), made.cert.pem()).unwrap();
        fs::write(self.path("key"), made.signing_key.serialize_pem()).unwrap();
        self.certificate = made.cert.der().clone();
    }

    fn settings(&self) -> TlsSettings {
        let own = KeyPair { cert_file: self.path("cert"), key_file: self.path("key") };
        TlsSettings { own: Some(own), ..TlsSettings::default() }
    }
}

/// Connects as a client that trusts only this certificate.
async fn connect(
    trusted: &CertificateDer<'static>,
    io: DuplexStream,
) -> io::Result<tokio_rustls::client::TlsStream<DuplexStream>> {
    let mut roots = RootCertStore::empty();
    roots.add(trusted.clone()).unwrap();
    let builder =
        ClientConfig::builder_with_provider(Arc::new(cryptography())).with_safe_default_protocol_versions();
    let config = builder.unwrap().with_root_certificates(roots).with_no_client_auth();
    TlsConnector::from(Arc::new(config)).connect("localhost".try_into().unwrap(), io).await
}

async fn handshake_succeeds(acceptor: &Acceptor, trusted: &CertificateDer<'static>) -> bool {
    let (client, server) = duplex(1 << 16);
    let (client, server) = tokio::join!(connect(trusted, client), acceptor.accept(server));
    client.is_ok() && server.is_ok()
}

#[tokio::test]
async fn changed_certificates_apply_to_new_connections() {
    let mut own = Own::new();
    let acceptor = Acceptor::new(&own.settings()).unwrap();
    let (client, server) = duplex(1 << 16);
    let (client, server) = tokio::join!(connect(&own.certificate, client), acceptor.accept(server));
    let mut client = client.unwrap();
    let mut server = server.unwrap();
    let before = own.certificate.clone();
    own.renew();
    assert!(!handshake_succeeds(&acceptor, &before).await);
    assert!(handshake_succeeds(&acceptor, &own.certificate).await);
    client.write_all(b"still here").await.unwrap();
    client.flush().await.unwrap();
    let mut read = [0; 10];
    server.read_exact(&mut read).await.unwrap();
    assert_eq!(&read, b"still here");
}

#[tokio::test]
async fn invalid_files_leave_the_previous_certificate_in_use() {
    let mut own = Own::new();
    let acceptor = Acceptor::new(&own.settings()).unwrap();
    let first = own.certificate.clone();
    let cert = fs::read(own.path("cert")).unwrap();
    let key = fs::read(own.path("key")).unwrap();
    own.renew();
    let second = own.certificate.clone();
    let new_cert = fs::read(own.path("cert")).unwrap();
    let write = |name: &str, bytes: &[u8]| fs::write(own.path(name), bytes).unwrap();
    // A key with another certificate, an incomplete certificate, and a missing file.
    write("cert", &cert);
    assert!(handshake_succeeds(&acceptor, &first).await);
    write("cert", &new_cert[..new_cert.len() / 2]);
    assert!(handshake_succeeds(&acceptor, &first).await);
    fs::remove_file(own.path("cert")).unwrap();
    assert!(handshake_succeeds(&acceptor, &first).await);
    write("cert", &new_cert);
    assert!(handshake_succeeds(&acceptor, &second).await);
    write("cert", &cert);
    write("key", &key);
    assert!(handshake_succeeds(&acceptor, &first).await);
}

#[tokio::test]
async fn a_rejected_certificate_is_described_briefly() {
    let own = Own::new();
    let settings =
        TlsSettings { client_cert_auth: true, trusted_ca_file: Some(own.path("cert")), ..own.settings() };
    let acceptor = Acceptor::new(&settings).unwrap();
    let mut client_params = rcgen::CertificateParams::default();
    client_params
        .distinguished_name
        .push(rcgen::DnType::CommonName, format!("stranger {}", "x".repeat(10_000)));
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = client_params.self_signed(&key).unwrap().der().clone();
    let mut roots = RootCertStore::empty();
    roots.add(own.certificate.clone()).unwrap();
    let builder = ClientConfig::builder_with_provider(Arc::new(cryptography()))
        .with_safe_default_protocol_versions()
        .unwrap();
    let key = key.serialize_der().try_into().unwrap();
    let config = builder.with_root_certificates(roots).with_client_auth_cert(vec![certificate], key).unwrap();
    let (client, server) = duplex(1 << 16);
    let connector = TlsConnector::from(Arc::new(config));
    let (_, rejected) =
        tokio::join!(connector.connect("localhost".try_into().unwrap(), client), acceptor.accept(server));
    let why = rejected.unwrap_err().to_string();
    assert!(
        why.starts_with("certificate signed by unknown authority: certificate ")
            && why.contains("CN=stranger x"),
        "{why}"
    );
    assert!(why.len() < 4 * names::DESCRIBED_CHARS_MAX, "{why}");
}

#[test]
fn errors_about_certificates_name_the_file() {
    let own = Own::new();
    let rejected = |settings: TlsSettings| crate::full_text(&Acceptor::new(&settings).unwrap_err());
    let key = own.path("key").display().to_string();
    let pair = |cert: &str, key: &str| Some(KeyPair { cert_file: own.path(cert), key_file: own.path(key) });
    assert!(
        rejected(TlsSettings { own: pair("none", "key"), ..own.settings() }).contains("/none: No such file")
    );
    assert!(
        rejected(TlsSettings { own: pair("key", "key"), ..own.settings() })
            .contains(&format!("{key} contains no certificate in PEM format"))
    );
    assert!(
        rejected(TlsSettings { own: pair("cert", "cert"), ..own.settings() })
            .contains("contains no private key in PEM format")
    );
    let other = Own::new();
    let stolen = KeyPair { cert_file: own.path("cert"), key_file: other.path("key") };
    assert!(rejected(TlsSettings { own: Some(stolen), ..own.settings() }).contains("do not match"));
    let large = own.path("large");
    fs::File::create(&large).unwrap().set_len(files::FILE_BYTES_MAX + 1).unwrap();
    assert!(
        rejected(TlsSettings { trusted_ca_file: Some(large), ..own.settings() })
            .contains("longer than 67108864 bytes")
    );
    assert!(Path::new(&key).is_file());
}

#[tokio::test]
async fn a_handshake_above_the_limit_cancels_the_oldest() {
    let own = Own::new();
    let acceptor = Acceptor::with_limit(1, &own.settings()).unwrap();
    let (_silent, server) = duplex(1 << 16);
    let mut endless = Box::pin(acceptor.accept(server));
    assert!(futures::poll!(&mut endless).is_pending());
    assert!(handshake_succeeds(&acceptor, &own.certificate).await);
    assert!(endless.await.unwrap_err().to_string().contains("closed the oldest"));
}
