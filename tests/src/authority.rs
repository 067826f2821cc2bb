//! Creates certificates for a claim, in a folder that is deleted with them.

use anyhow::Result;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType, IsCa,
    KeyIdMethod, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, RevokedCertParams,
};
use std::{fs, path::PathBuf};
use tempfile::TempDir;

/// A certificate authority.
#[derive(Debug)]
pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    folder: TempDir,
}

/// Paths of a certificate and its key.
#[derive(Clone, Debug)]
pub struct Pair {
    pub cert: String,
    pub key: String,
}

impl Pair {
    /// Command-line flags for this pair.
    pub fn flags(&self, cert: &str, key: &str) -> Vec<String> {
        vec![format!("--{cert}={}", self.cert), format!("--{key}={}", self.key)]
    }
}

impl Authority {
    pub fn new() -> Result<Self> {
        Self::named("an authority")
    }

    /// Creates an authority with this common name. Several authorities may have the same name.
    pub fn named(name: &str) -> Result<Self> {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let authority = Self {
            issuer: CertifiedIssuer::self_signed(params, KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?)?,
            folder: tempfile::Builder::new().tempdir()?,
        };
        fs::write(authority.path("ca"), authority.issuer.pem())?;
        Ok(authority)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(format!("{name}.pem"))
    }

    /// Path of the authority's own certificate.
    pub fn ca(&self) -> String {
        self.path("ca").display().to_string()
    }

    /// Issues a certificate with this common name for the loopback address.
    pub fn issue(&self, name: &str) -> Result<Pair> {
        self.issue_with(name, |_| {})
    }

    /// Like [`Self::issue`], with changed parameters. An existing certificate with this name is replaced like
    /// by an operator: first the key, then the certificate.
    pub fn issue_with(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> Result<Pair> {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned(), "localhost".to_owned()])?;
        params.distinguished_name.push(DnType::CommonName, name);
        change(&mut params);
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let certificate = params.signed_by(&key, &self.issuer)?;
        let (cert_path, key_path) = (self.path(name), self.path(&format!("{name}-key")));
        fs::write(&key_path, key.serialize_pem())?;
        fs::write(&cert_path, certificate.pem())?;
        Ok(Pair { cert: cert_path.display().to_string(), key: key_path.display().to_string() })
    }

    /// Writes a revocation list with these serial numbers, in the format that etcd reads; returns its path.
    pub fn revoke(&self, serials: &[u64]) -> Result<String> {
        let revoked = |serial: &u64| RevokedCertParams {
            serial_number: (*serial).into(),
            revocation_time: rcgen::date_time_ymd(2025, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: rcgen::date_time_ymd(2025, 1, 1),
            next_update: rcgen::date_time_ymd(4000, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let path = self.folder.path().join("revoked.crl");
        fs::write(&path, list.signed_by(&self.issuer)?.der())?;
        Ok(path.display().to_string())
    }
}
