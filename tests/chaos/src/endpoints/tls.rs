//! The TLS options of etcdctl.

use crate::options::Options;
use anyhow::{Context as _, Result, ensure};
use harness::client::Client;
use std::{fs::File, io::Read as _, path::Path, sync::Arc};
use tokio_rustls::rustls::{
    DigitallySignedStruct, Error, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

const PEM_BYTES_MAX: u64 = 64 << 20;

pub fn connect(address: &str, options: &Options) -> Result<Client> {
    let read = |option, file: &Path| {
        read_pem(file).with_context(|| format!("cannot read {option} {}", file.display()))
    };
    let mut tls = ClientTlsConfig::new();
    if let Some((cert, key)) = options.cert.as_ref().zip(options.key.as_ref()) {
        tls = tls.identity(Identity::from_pem(read("--cert", cert)?, read("--key", key)?));
    }
    let trusted = options.cacert.as_ref().map(|file| read("--cacert", file)).transpose()?;
    let client = Client::secured(address, |endpoint| match trusted {
        _ if options.insecure_skip_tls_verify => {
            endpoint.tls_config_with_verifier(tls, Arc::new(AnyCertificate))
        }
        Some(pem) => endpoint.tls_config(tls.ca_certificate(Certificate::from_pem(pem))),
        None => endpoint.tls_config(tls.with_native_roots()),
    });
    client.context("cannot use TLS; check that --cacert, --cert and --key name PEM files")
}

fn read_pem(file: &Path) -> Result<Vec<u8>> {
    let mut pem = Vec::new();
    let length = File::open(file)?.take(PEM_BYTES_MAX + 1).read_to_end(&mut pem)?;
    ensure!(length as u64 <= PEM_BYTES_MAX, "the file is longer than {} MiB", PEM_BYTES_MAX >> 20);
    Ok(pem)
}

/// For `--insecure-skip-tls-verify`.
#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        aws_lc_rs::default_provider().signature_verification_algorithms.supported_schemes()
    }
}
