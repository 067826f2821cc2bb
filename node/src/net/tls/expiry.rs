//! Finds the certificates of this member that expire soon, for the verdict on the cluster.

use super::files;
use quorate_config::tls::TlsSettings;
use quorate_web::{ExpiringCertificate, Observations};
use std::{path::PathBuf, time::Duration};
use tokio::{task::spawn_blocking, time::sleep};
use x509_parser::{parse_x509_certificate, time::ASN1Time};

/// Interval at which the files are read, because they can be replaced at any time.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
const DAY_S: i64 = 86_400;
/// A certificate is reported for this time before it expires.
const NOTICE_S: i64 = 14 * DAY_S;
/// A certificate with a shorter life is renewed by a program, and is reported only in the last fifth of it.
const SHORT_LIFE_S: i64 = 2 * DAY_S;

/// Keeps the observations up to date. Returns at once if the member has no certificates.
pub(crate) async fn follow(settings: Vec<TlsSettings>, observations: Observations) {
    if settings.is_empty() {
        return;
    }
    loop {
        let settings = settings.clone();
        let now_s = ASN1Time::now().timestamp();
        let check = move || settings.iter().filter_map(|side| first_expiring(side, now_s)).min();
        if let Ok(first) = spawn_blocking(check).await {
            observations.set_expiring(first);
        }
        sleep(CHECK_INTERVAL).await;
    }
}

fn first_expiring(settings: &TlsSettings, now_s: i64) -> Option<ExpiringCertificate> {
    let own = settings.own.iter().chain(&settings.own_as_client).map(|pair| &pair.cert_file);
    let own = own.flat_map(|file| validities(file).into_iter().map(move |validity| (file, validity)));
    // After a rotation, the old authority may stay in the file.
    let trusted =
        settings.trusted_ca_file.iter().filter_map(|file| Some((file, validities(file).into_iter().max()?)));
    let expiring = own.chain(trusted).filter_map(|(file, (end_s, life_s))| {
        let left_s = end_s - now_s;
        let notice_s = if life_s < SHORT_LIFE_S { life_s / 5 } else { NOTICE_S };
        (left_s < notice_s).then(|| ExpiringCertificate { left_s, file: file.display().to_string() })
    });
    expiring.min()
}

/// The end and the length of each certificate's life, in seconds. The next handshake logs an invalid file.
fn validities(file: &PathBuf) -> Vec<(i64, i64)> {
    let chain = files::chain(file).unwrap_or_default();
    let validities = chain.iter().filter_map(|bytes| {
        let (_, certificate) = parse_x509_certificate(bytes).ok()?;
        let end_s = certificate.validity().not_after.timestamp();
        Some((end_s, end_s - certificate.validity().not_before.timestamp()))
    });
    validities.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::tls::self_signed;

    #[test]
    fn a_certificate_is_reported_in_its_last_two_weeks() {
        let folder = tempfile::tempdir().unwrap();
        let settings =
            self_signed::with_own(TlsSettings::default(), &folder.path().join("own"), &[], 1).unwrap();
        let is_valid_after = |days: i64| {
            first_expiring(&settings, ASN1Time::now().timestamp() + days * DAY_S)
                .map(|found| found.left_s > 0)
        };
        assert_eq!([340, 360, 370].map(is_valid_after), [None, Some(true), Some(false)]);
    }
}
