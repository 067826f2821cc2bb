//! Reads the files with certificates, keys and revocation lists.

use super::error::{TlsError, in_file};
use quorate_config::{text_file, tls::KeyPair};
use quorate_web::pem_file::PemFile;
use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Maximum size of a file. A bundle of all public authorities has 250 KB, and a list of a million revoked
/// certificates about 40 MB.
pub(crate) const FILE_BYTES_MAX: u64 = 64 << 20;

/// The content of files. It must not be logged, because it includes private keys.
#[derive(PartialEq, Eq)]
pub(super) struct Files(BTreeMap<PathBuf, Vec<u8>>);

impl Files {
    pub(super) fn read<'a>(paths: impl Iterator<Item = &'a PathBuf>) -> Result<Self, TlsError> {
        let read = |path: &PathBuf| match read(path) {
            Ok(bytes) => Ok((path.clone(), text_file::to_utf8(&bytes))),
            Err(error) => Err(TlsError::Read(path.clone(), error)),
        };
        paths.map(read).collect::<Result<_, _>>().map(Self)
    }

    pub(super) fn bytes(&self, path: &Path) -> &[u8] {
        self.0.get(path).map_or(&[], Vec::as_slice)
    }

    /// Returns at least one certificate. As in etcd, sections that are cut off do not count.
    pub(super) fn certificates(&self, path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let file = PemFile::new(self.bytes(path));
        let found: Vec<_> =
            file.labelled(&["CERTIFICATE", "X509 CERTIFICATE"]).map(|der| der.to_vec().into()).collect();
        if found.is_empty() {
            Err(TlsError::Missing(path.into(), "certificate", file.explain()))
        } else {
            Ok(found)
        }
    }

    /// Accepts DER, as etcd does, and PEM. Skipping a list would admit its certificates again.
    pub(super) fn revocation_lists(&self, path: &Path) -> Result<Vec<Vec<u8>>, TlsError> {
        let file = PemFile::new(self.bytes(path));
        let lists: Vec<Vec<u8>> = file.labelled(&["X509 CRL"]).map(Vec::from).collect();
        if file.skipped > 0 {
            return Err(in_file(path, file.explain()));
        }
        Ok(if lists.is_empty() { vec![self.bytes(path).into()] } else { lists })
    }

    pub(super) fn key_pair(
        &self,
        pair: &KeyPair,
    ) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsError> {
        let path = &pair.key_file;
        let file = PemFile::new(self.bytes(path));
        let key = file
            .private_key()
            .ok_or_else(|| TlsError::Missing(path.clone(), "private key", file.explain()))?;
        let key = PrivateKeyDer::try_from(key).map_err(|_| {
            in_file(
                path,
                "the private key is not in PKCS #1, PKCS #8 or SEC 1; a key of OpenSSH cannot be used",
            )
        })?;
        Ok((self.certificates(&pair.cert_file)?, key.clone_key()))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pem_file_may_have_a_byte_order_mark() {
        let text = "\u{feff}-----BEGIN CERTIFICATE-----\r\nAQID\r\n-----END CERTIFICATE-----\r\n";
        let file = tempfile::NamedTempFile::new().unwrap();
        for bytes in [text.as_bytes().to_vec(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
            std::fs::write(&file, bytes).unwrap();
            assert_eq!(chain(&file.path().to_owned()).unwrap(), [CertificateDer::from(vec![1, 2, 3])]);
        }
    }
}
