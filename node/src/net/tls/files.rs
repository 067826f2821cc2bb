//! Reads the files with certificates, keys and revocation lists.

use super::error::{TlsError, in_file};
use quorate_config::tls::KeyPair;
use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};
use tokio_rustls::rustls::pki_types::{
    CertificateDer, CertificateRevocationListDer, PrivateKeyDer, pem::PemObject,
};

/// Maximum size of a file. A bundle of all public authorities has 250 KB, and a list of a million revoked
/// certificates about 40 MB.
pub(crate) const FILE_BYTES_MAX: u64 = 64 << 20;

/// All formats of encrypted keys have this word in their first lines.
const ENCRYPTED: &[u8] = b"ENCRYPTED";

/// The content of files. It must not be logged, because it includes private keys.
#[derive(PartialEq, Eq)]
pub(super) struct Files(BTreeMap<PathBuf, Vec<u8>>);

impl Files {
    pub(super) fn read<'a>(paths: impl Iterator<Item = &'a PathBuf>) -> Result<Self, TlsError> {
        let read = |path: &PathBuf| match read(path) {
            Ok(bytes) => Ok((path.clone(), bytes)),
            Err(error) => Err(TlsError::Read(path.clone(), error)),
        };
        paths.map(read).collect::<Result<_, _>>().map(Self)
    }

    pub(super) fn bytes(&self, path: &Path) -> &[u8] {
        self.0.get(path).map_or(&[], Vec::as_slice)
    }

    /// Returns at least one certificate.
    pub(super) fn certificates(&self, path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(self.bytes(path)).collect();
        match certificates {
            Ok(certificates) if certificates.is_empty() => Err(TlsError::NoCertificate(path.into())),
            Ok(certificates) => Ok(certificates),
            Err(error) => Err(in_file(path, error)),
        }
    }

    /// Accepts DER, as etcd does, and PEM.
    pub(super) fn revoked(
        &self,
        path: &Path,
    ) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
        let lists: Result<Vec<_>, _> =
            CertificateRevocationListDer::pem_slice_iter(self.bytes(path)).collect();
        match lists {
            Ok(lists) if lists.is_empty() => Ok(vec![self.bytes(path).to_vec().into()]),
            Ok(lists) => Ok(lists),
            Err(error) => Err(in_file(path, error)),
        }
    }

    pub(super) fn key_pair(
        &self,
        pair: &KeyPair,
    ) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsError> {
        let path = pair.key_file.clone();
        let bytes = self.bytes(&pair.key_file);
        let key = PrivateKeyDer::from_pem_slice(bytes).map_err(|error| {
            if bytes.windows(ENCRYPTED.len()).any(|part| part == ENCRYPTED) {
                TlsError::EncryptedKey(path)
            } else {
                TlsError::NoKey(path, error)
            }
        })?;
        Ok((self.certificates(&pair.cert_file)?, key))
    }
}

/// Reads a chain of at least one certificate.
///
/// # Errors
/// The file cannot be read, or has no valid PEM section with a certificate.
pub fn chain(path: &PathBuf) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    Files::read([path].into_iter())?.certificates(path)
}

/// Reads a file of at most [`FILE_BYTES_MAX`].
///
/// # Errors
/// The file cannot be read, or is longer.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("the file is longer than {FILE_BYTES_MAX} bytes")));
    }
    Ok(bytes)
}
