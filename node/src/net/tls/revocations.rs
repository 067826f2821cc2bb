//! Revocation of certificates during a connection.

use super::error::{TlsError, in_file};
use super::files::Files;
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
    time::Duration,
};
use tokio::sync::watch;
use tokio_rustls::rustls::pki_types::CertificateDer;
use x509_parser::{parse_x509_certificate, parse_x509_crl};

/// Interval at which the file is read again.
const READ_INTERVAL: Duration = Duration::from_secs(2);

/// The reason for which such a connection is closed.
pub const REVOKED: &str = "the certificate has been revoked";

/// The serial number of a certificate, as encoded. As in etcd, a list revokes it for every authority: tools encode
/// the issuer's name in a list differently than in its certificates.
pub(super) type Serial = Vec<u8>;

/// A file of revocation lists (`--client-crl-file`, `--peer-crl-file`), which is read again until the last
/// clone is dropped.
#[derive(Clone, Debug, Default)]
pub struct Revocations(Option<watch::Receiver<Arc<BTreeSet<Serial>>>>);

impl Revocations {
    /// `None`: no certificate is ever revoked.
    ///
    /// # Errors
    /// A file that cannot be read, or a thread that cannot be started.
    pub fn follow(file: Option<&PathBuf>) -> Result<Self, TlsError> {
        Self::follow_at(READ_INTERVAL, file)
    }

    pub(super) fn follow_at(interval: Duration, file: Option<&PathBuf>) -> Result<Self, TlsError> {
        let Some(file) = file.cloned() else { return Ok(Self(None)) };
        let mut previous = Files::read([&file].into_iter())?;
        let (sender, receiver) = watch::channel(Arc::new(serials(&previous, &file)?));
        let read = move || {
            while !sender.is_closed() {
                thread::sleep(interval);
                // The next handshake logs why the file cannot be used.
                let Ok(files) = Files::read([&file].into_iter()) else { continue };
                if files != previous {
                    if let Ok(revoked) = serials(&files, &file) {
                        sender.send_replace(Arc::new(revoked));
                    }
                    previous = files;
                }
            }
        };
        thread::Builder::new().name("revocations".into()).spawn(read)?;
        Ok(Self(Some(receiver)))
    }

    /// Completes when one of the presented certificates is revoked.
    pub fn until_revoked(
        &self,
        presented: Option<&[CertificateDer<'_>]>,
    ) -> impl Future<Output = ()> + Send + use<> {
        let revocations = self.0.clone();
        let presented: Vec<Serial> = match &revocations {
            Some(_) => presented.into_iter().flatten().filter_map(serial).collect(),
            None => Vec::new(),
        };
        async move {
            if let Some(mut revocations) = revocations.filter(|_| !presented.is_empty())
                && revocations
                    .wait_for(|revoked| presented.iter().any(|certificate| revoked.contains(certificate)))
                    .await
                    .is_ok()
            {
                return;
            }
            std::future::pending().await
        }
    }
}

fn serial(certificate: &CertificateDer<'_>) -> Option<Serial> {
    Some(parse_x509_certificate(certificate).ok()?.1.raw_serial().to_vec())
}

pub(super) fn serials(files: &Files, file: &Path) -> Result<BTreeSet<Serial>, TlsError> {
    let mut revoked = BTreeSet::new();
    for list in files.revocation_lists(file)? {
        let unreadable =
            |error| in_file(file, format!("this is no revocation list in DER or PEM format: {error}"));
        let (_, list) = parse_x509_crl(&list).map_err(unreadable)?;
        revoked.extend(list.iter_revoked_certificates().map(|one| one.raw_serial().to_vec()));
    }
    Ok(revoked)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use rcgen::{
        BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType, IsCa,
        KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, date_time_ymd,
    };
    use std::fs;

    type Authority = CertifiedIssuer<'static, KeyPair>;

    fn authority(name: &str) -> Authority {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    fn certificate(authority: &Authority, number: u64) -> [CertificateDer<'static>; 1] {
        let mut params = CertificateParams::default();
        params.serial_number = Some(number.into());
        [params.signed_by(&KeyPair::generate().unwrap(), authority).unwrap().der().clone()]
    }

    fn list(authority: &Authority, numbers: &[u64]) -> Vec<u8> {
        let date = date_time_ymd(2025, 1, 1);
        let revoked = |number: &u64| RevokedCertParams {
            serial_number: (*number).into(),
            revocation_time: date,
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: date,
            next_update: date_time_ymd(4000, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: numbers.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(authority).unwrap().der().to_vec()
    }

    #[tokio::test]
    async fn only_the_connections_of_a_revoked_certificate_end() {
        let one = authority("one");
        let other = authority("other");
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, list(&one, &[1])).unwrap();
        let revocations =
            Revocations::follow_at(Duration::from_millis(1), Some(&file.path().to_owned())).unwrap();
        let until_revoked =
            |authority, number| revocations.until_revoked(Some(&certificate(authority, number)));
        until_revoked(&one, 1).await;
        let seventh = until_revoked(&one, 7);
        let mut eighth = Box::pin(until_revoked(&one, 8));
        let mut of_other = Box::pin(until_revoked(&other, 9));
        // An invalid file changes nothing.
        fs::write(&file, "nonsense").unwrap();
        fs::write(&file, list(&one, &[1, 7])).unwrap();
        seventh.await;
        assert!((&mut eighth).now_or_never().is_none() && (&mut of_other).now_or_never().is_none());
        assert!(revocations.until_revoked(None).now_or_never().is_none());
        fs::write(&file, list(&other, &[8, 9])).unwrap();
        of_other.await;
        eighth.await;
    }
}
