//! Certificates that a member generates itself, for encryption without authentication.

use super::{
    error::{Cause, TlsError},
    files,
};
use crate::url::{Address, Url};
use quorate_config::tls::{KeyPair, TlsSettings};
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose};
use std::{
    fs::{DirBuilder, File},
    io::Write,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::Path,
    time::SystemTime,
};
use x509_parser::{parse_x509_certificate, time::ASN1Time};

const DAYS_OF_YEAR: i64 = 365;

/// Adds a certificate for the hosts of `urls`, valid for `years`, to the settings. It is stored in `folder`,
/// and reused until it expires.
///
/// # Errors
/// A certificate that cannot be generated or written.
pub fn with_own(
    settings: TlsSettings,
    folder: &Path,
    urls: &[Url],
    years: u32,
) -> Result<TlsSettings, TlsError> {
    let pair = KeyPair { cert_file: folder.join("cert.pem"), key_file: folder.join("key.pem") };
    // etcd generates its certificate in the same place, so clients can keep trusting it.
    if !(is_good(&pair.cert_file) && pair.key_file.is_file()) {
        make(folder, &pair, urls, years).map_err(|error| TlsError::Generate(folder.into(), error))?;
        tracing::info!(
            target: "quorate", path = %pair.cert_file.display(), years,
            "automatically generated a certificate"
        );
    }
    Ok(TlsSettings { own: Some(pair), accepts_any_server: settings.trusted_ca_file.is_none(), ..settings })
}

fn is_good(path: &Path) -> bool {
    files::chain(&path.to_owned()).is_ok_and(|chain| {
        parse_x509_certificate(&chain[0]).is_ok_and(|(_, found)| found.validity().not_after > ASN1Time::now())
    })
}

fn make(folder: &Path, pair: &KeyPair, urls: &[Url], years: u32) -> Result<(), Cause> {
    let hosts = urls.iter().filter_map(|url| match url.address() {
        Address::Tcp { host, .. } if !host.is_empty() => Some(host),
        _ => None,
    });
    let mut params = CertificateParams::new(hosts.collect::<Vec<_>>())?;
    params.distinguished_name.remove(DnType::CommonName);
    params.distinguished_name.push(DnType::OrganizationName, "quorate");
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.not_before = SystemTime::now().into();
    params.not_after = params.not_before + time::Duration::days(DAYS_OF_YEAR * i64::from(years));
    let key = rcgen::KeyPair::generate()?;
    let certificate = params.self_signed(&key)?;
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    for (path, text) in [(&pair.key_file, key.serialize_pem()), (&pair.cert_file, certificate.pem())] {
        let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
        file.write_all(text.as_bytes())?;
    }
    Ok(())
}
