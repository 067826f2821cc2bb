//! The flags for TLS.

use super::{Config, Given, Invalid, flag, number};
use crate::net::tls::{Allowed, KeyPair, Protocol, TlsSettings, TlsVersion, cipher_suite};
use std::path::PathBuf;

pub(super) fn file(given: &Given, name: &str) -> Option<PathBuf> {
    Some(given.text(name)).filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// Rejects an empty value. It probably comes from an unset variable, and would turn encryption off.
pub(super) fn encryption_key_file(given: &Given) -> Result<Option<PathBuf>, Invalid> {
    const NAME: &str = "encryption-key-file";
    match file(given, NAME) {
        None if given.is_set(NAME) => Err(format!(
            "--{NAME} is empty: give the path of the file with the master keys, or remove the flag"
        )
        .into()),
        named => Ok(named),
    }
}

fn key_pair(given: &Given, cert: &str, key: &str) -> Result<Option<KeyPair>, Invalid> {
    match (file(given, cert), file(given, key)) {
        (Some(cert_file), Some(key_file)) => Ok(Some(KeyPair { cert_file, key_file })),
        (None, None) => Ok(None),
        _ => Err(format!("--{cert} and --{key} must both be present").into()),
    }
}

fn allowed(given: &Given, [names_flag, hosts_flag]: [&str; 2]) -> Result<Allowed, Invalid> {
    match (list(given, names_flag), list(given, hosts_flag)) {
        (names, hosts) if !names.is_empty() && !hosts.is_empty() => Err(format!(
            "AllowedCNs and AllowedHostnames are mutually exclusive (--{names_flag}={names:?}, \
             --{hosts_flag}={hosts:?})"
        )
        .into()),
        (names, _) if !names.is_empty() => Ok(Allowed::Names(names)),
        (_, hosts) if !hosts.is_empty() => Ok(Allowed::Hosts(hosts)),
        _ => Ok(Allowed::All),
    }
}

pub(super) fn client_tls(given: &Given) -> Result<TlsSettings, Invalid> {
    let trusted_ca_file = file(given, "trusted-ca-file");
    let allowed = allowed(given, ["client-cert-allowed-cn", "client-cert-allowed-hostname"])?;
    Ok(TlsSettings {
        own: key_pair(given, "cert-file", "key-file")?,
        own_as_client: key_pair(given, "client-cert-file", "client-key-file")?,
        // As in etcd, a trusted CA file makes client certificates mandatory, but only `--client-cert-auth`
        // authenticates a client as the user in its certificate.
        names_users: flag(given, "client-cert-auth")?,
        client_cert_auth: flag(given, "client-cert-auth")?
            || trusted_ca_file.is_some()
            || allowed != Allowed::All,
        trusted_ca_file,
        allowed,
        crl_file: file(given, "client-crl-file"),
        accepts_any_server: false,
        server_name: None,
        protocol: protocol(given)?,
    })
}

pub(super) fn peer_tls(given: &Given) -> Result<TlsSettings, Invalid> {
    let trusted_ca_file = file(given, "peer-trusted-ca-file");
    let allowed = allowed(given, ["peer-cert-allowed-cn", "peer-cert-allowed-hostname"])?;
    Ok(TlsSettings {
        own: key_pair(given, "peer-cert-file", "peer-key-file")?,
        own_as_client: key_pair(given, "peer-client-cert-file", "peer-client-key-file")?,
        names_users: false,
        client_cert_auth: flag(given, "peer-client-cert-auth")?
            || trusted_ca_file.is_some()
            || allowed != Allowed::All,
        // DNS can be forged. So without a trusted CA file, certificates must be valid for the discovery
        // domain, not for the host in an SRV record.
        server_name: Some(given.text("discovery-srv"))
            .filter(|domain| !domain.is_empty() && trusted_ca_file.is_none())
            .map(str::to_owned),
        trusted_ca_file,
        allowed,
        crl_file: file(given, "peer-crl-file"),
        accepts_any_server: false,
        protocol: protocol(given)?,
    })
}

/// The validity of generated certificates in years.
pub(super) fn self_signed_years(given: &Given) -> Result<u32, Invalid> {
    match number(given, "self-signed-cert-validity")? {
        0 => {
            Err("selfSignedCertValidity is invalid,it should be greater than 0 (--self-signed-cert-validity)"
                .to_owned()
                .into())
        }
        years => Ok(years),
    }
}

/// Suites that Go supports and rustls does not, because they lack forward secrecy or authenticated
/// encryption.
const UNSUPPORTED_CIPHER_SUITES: [&str; 16] = [
    "TLS_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
];
/// Suites of TLS 1.3, which are always enabled.
const TLS13_CIPHER_SUITES: [&str; 3] =
    ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"];

fn protocol(given: &Given) -> Result<Protocol, Invalid> {
    let version = |name, default| match given.text(name) {
        "" => Ok(default),
        "TLS1.2" => Ok(TlsVersion::Tls12),
        "TLS1.3" => Ok(TlsVersion::Tls13),
        other => Err(format!("unexpected TLS version {other:?} (must be one of: TLS1.2, TLS1.3) (--{name})")),
    };
    let (least, most) =
        (version("tls-min-version", TlsVersion::Tls12)?, version("tls-max-version", TlsVersion::Tls13)?);
    if least > most {
        return Err("min version (TLS1.3) is greater than max version (TLS1.2) (--tls-min-version, \
             --tls-max-version)"
            .to_owned()
            .into());
    }
    let names = list(given, "cipher-suites");
    if names.is_empty() {
        return Ok(Protocol { versions: least..=most, cipher_suites: None });
    }
    if least == TlsVersion::Tls13 {
        return Err("cipher suites cannot be configured when only TLS1.3 is enabled (--cipher-suites, \
             --tls-min-version)"
            .to_owned()
            .into());
    }
    let mut suites = Vec::new();
    for name in &names {
        // Go also accepts older names without the hash for two suites.
        let whole = if name.ends_with("_POLY1305") { format!("{name}_SHA256") } else { name.clone() };
        match cipher_suite(&whole) {
            Some(suite) => suites.push(suite),
            None if UNSUPPORTED_CIPHER_SUITES.contains(&name.as_str())
                || TLS13_CIPHER_SUITES.contains(&name.as_str()) => {}
            None => return Err(format!("unexpected TLS cipher suite {name:?} (--cipher-suites)").into()),
        }
    }
    if suites.is_empty() && most == TlsVersion::Tls12 {
        return Err(format!("--cipher-suites has no supported cipher suite: {}", names.join(", ")).into());
    }
    Ok(Protocol { versions: least..=most, cipher_suites: Some(suites) })
}

fn list(given: &Given, name: &str) -> Vec<String> {
    given.text(name).split(',').map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

/// Checks that URLs and certificates fit each other, and adds warnings about flags without effect.
pub(super) fn check(config: &mut Config) -> Result<(), Invalid> {
    let Config {
        listen_client_urls,
        listen_client_http_urls,
        listen_metrics_urls,
        listen_peer_urls,
        client_tls,
        peer_tls,
        client_auto_tls,
        peer_auto_tls,
        warnings,
        ..
    } = config;
    for (tls, is_auto, side) in
        [(&*client_tls, *client_auto_tls, "client"), (&*peer_tls, *peer_auto_tls, "peer")]
    {
        if is_auto && tls.own.is_some() {
            warnings.push(format!("ignoring {side} auto TLS since certs given"));
        }
    }
    let has_peer_certificate = peer_tls.own.is_some() || *peer_auto_tls;
    if let Some(url) = listen_peer_urls.iter().find(|url| url.is_secure()).filter(|_| !has_peer_certificate) {
        return Err(format!(
            "cannot listen on TLS for {url}: --peer-cert-file and --peer-key-file are not presented"
        )
        .into());
    }
    if client_tls.own.is_none() && !*client_auto_tls {
        if let Some(url) =
            listen_client_urls.iter().chain(&*listen_client_http_urls).find(|url| url.is_secure())
        {
            return Err(format!(
                "TLS key/cert (--cert-file, --key-file) must be provided for client url \
                 {url} with HTTPS scheme"
            )
            .into());
        }
        if listen_metrics_urls.iter().any(|url| url.is_secure()) {
            return Err(
                "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url"
                    .to_owned()
                    .into(),
            );
        }
    }
    let clients = listen_client_urls
        .iter()
        .chain(&*listen_client_http_urls)
        .map(|url| (url, "http or unix", &*client_tls, "client"));
    let peers = listen_peer_urls.iter().map(|url| (url, "HTTP", &*peer_tls, "peer-client"));
    for (url, scheme, tls, side) in clients.chain(peers).filter(|(url, ..)| !url.is_secure()) {
        if tls.own.is_some() {
            warnings.push(format!(
                "scheme is {scheme} while key and cert files are present; ignoring key \
                 and cert files for {url}"
            ));
        }
        if tls.client_cert_auth {
            warnings.push(format!(
                "scheme is {scheme} while --{side}-cert-auth is enabled; ignoring client cert auth for {url}"
            ));
        }
    }
    let asking = [
        (&*client_tls, "client-cert-auth", "trusted-ca-file"),
        (&*peer_tls, "peer-client-cert-auth", "peer-trusted-ca-file"),
    ];
    for (tls, flag, missing) in asking {
        if tls.own.is_some() && tls.client_cert_auth && tls.trusted_ca_file.is_none() {
            warnings.push(format!(
                "--{flag} without --{missing} accepts certificates signed by any CA that this system \
                 trusts; set --{missing}"
            ));
        }
    }
    let guards_clients = client_tls.client_cert_auth && listen_client_urls.iter().any(|url| url.is_secure());
    for url in listen_peer_urls
        .iter()
        .filter(|url| guards_clients && !(url.is_secure() && peer_tls.client_cert_auth))
    {
        warnings.push(format!(
            "clients need a certificate, but members do not: any process that can connect to {url} can act \
             as a member and change every key. Use an https:// URL with --peer-client-cert-auth and \
             --peer-trusted-ca-file"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::tests::{error, read};
    use super::*;

    const CLIENTS: [&str; 2] =
        ["--listen-client-urls=https://127.0.0.1:2379", "--advertise-client-urls=https://127.0.0.1:2379"];

    #[test]
    fn secure_urls_need_a_certificate_and_its_key() {
        assert_eq!(
            error(&CLIENTS),
            "TLS key/cert (--cert-file, --key-file) must be provided for client url https://127.0.0.1:2379 \
             with HTTPS scheme"
        );
        assert_eq!(
            error(&["--listen-metrics-urls=https://127.0.0.1:1"]),
            "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url"
        );
        assert_eq!(error(&["--cert-file=c"]), "--cert-file and --key-file must both be present");
        let config = read(&[&CLIENTS[..], &["--cert-file=c", "--key-file=k"]].concat()).unwrap();
        assert_eq!(config.client_tls.own, Some(KeyPair { cert_file: "c".into(), key_file: "k".into() }));
        assert!(!config.client_tls.client_cert_auth && config.warnings.is_empty(), "{:?}", config.warnings);
    }

    #[test]
    fn trusted_ca_file_makes_client_certificates_mandatory() {
        let given = ["--cert-file=c", "--key-file=k", "--trusted-ca-file=a"];
        assert!(read(&[&CLIENTS[..], &given].concat()).unwrap().client_tls.client_cert_auth);
        let warnings = read(&given).unwrap().warnings;
        assert!(
            warnings.len() == 2
                && warnings.iter().all(|warning| warning.starts_with("scheme is http or unix")),
            "{warnings:?}"
        );
    }

    #[test]
    fn open_peer_urls_cause_a_warning_if_clients_need_certificates() {
        let clients = [&CLIENTS[..], &["--cert-file=c", "--key-file=k", "--trusted-ca-file=a"]].concat();
        let peers =
            ["--listen-peer-urls=https://127.0.0.1:1", "--initial-advertise-peer-urls=https://127.0.0.1:1"];
        let encrypted = [&peers[..], &["--peer-cert-file=c", "--peer-key-file=k"]].concat();
        let warnings = |flags: &[&[&str]]| read(&flags.concat()).unwrap().warnings;
        for (open, url) in [(&encrypted[..], "https://127.0.0.1:1"), (&[], "http://localhost:2380")] {
            let warnings = warnings(&[&clients, open]);
            assert!(
                warnings.len() == 1
                    && warnings[0].contains(&format!("any process that can connect to {url} can act")),
                "{warnings:?}"
            );
        }
        assert!(warnings(&[&clients, &encrypted, &["--peer-trusted-ca-file=a"]]).is_empty());
        assert!(warnings(&[&encrypted]).is_empty(), "clients need no certificate either");
    }

    #[test]
    fn peers_have_their_own_tls_flags() {
        let urls =
            ["--listen-peer-urls=https://127.0.0.1:1", "--initial-advertise-peer-urls=https://127.0.0.1:1"];
        let error = error(&urls);
        assert!(
            error.starts_with("cannot listen on TLS for https://127.0.0.1:1: --peer-cert-file"),
            "{error}"
        );
        let own = [
            "--peer-cert-file=c",
            "--peer-key-file=k",
            "--peer-client-cert-file=d",
            "--peer-client-key-file=l",
        ];
        let config = read(
            &[&urls[..], &own, &["--peer-cert-allowed-cn=a,b", "--peer-skip-client-san-verification"]]
                .concat(),
        )
        .unwrap();
        assert_eq!(config.peer_tls.allowed, Allowed::Names(vec!["a".into(), "b".into()]));
        assert_eq!(config.peer_tls.own_as_client.as_ref().map(|pair| &pair.key_file), Some(&"l".into()));
        assert!(
            config.peer_tls.client_cert_auth && !config.checks_peer_addresses && config.uses_tls_with_peers()
        );
        let warning = "--peer-client-cert-auth without --peer-trusted-ca-file accepts certificates signed \
             by any CA that this system trusts; set --peer-trusted-ca-file";
        assert_eq!(config.warnings, [warning]);
        assert!(!read(&[]).unwrap().uses_tls_with_peers());
        for side in ["peer", "client"] {
            let both = [format!("--{side}-cert-allowed-cn=a"), format!("--{side}-cert-allowed-hostname=b")];
            let error = read(&both.each_ref().map(String::as_str)).unwrap_err();
            assert!(error.message.contains("mutually exclusive"), "{}", error.message);
        }
    }

    #[test]
    fn tls_versions_and_cipher_suites_have_the_names_of_go() {
        let protocol = |flags: &[&str]| read(flags).unwrap().client_tls.protocol;
        assert_eq!(protocol(&[]), Protocol::default());
        assert_eq!(protocol(&["--tls-min-version=TLS1.3"]).versions, TlsVersion::Tls13..=TlsVersion::Tls13);
        let named = protocol(&[
            "--cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305,\
             TLS_RSA_WITH_AES_128_CBC_SHA",
        ]);
        assert_eq!(
            named.cipher_suites.map(|suites| suites.len()),
            Some(2),
            "one suite is not supported by rustls"
        );
        for (flags, expected) in [
            (
                &["--tls-min-version=TLS1.1"][..],
                "unexpected TLS version \"TLS1.1\" (must be one of: TLS1.2, TLS1.3) (--tls-min-version)",
            ),
            (
                &["--tls-min-version=TLS1.3", "--tls-max-version=TLS1.2"],
                "min version (TLS1.3) is greater than max version (TLS1.2) (--tls-min-version, \
                 --tls-max-version)",
            ),
            (&["--cipher-suites=TLS_NONE"], "unexpected TLS cipher suite \"TLS_NONE\" (--cipher-suites)"),
            (
                &["--tls-min-version=TLS1.3", "--cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"],
                "cipher suites cannot be configured when only TLS1.3 is enabled (--cipher-suites, \
                 --tls-min-version)",
            ),
            (
                &["--tls-max-version=TLS1.2", "--cipher-suites=TLS_RSA_WITH_RC4_128_SHA"],
                "--cipher-suites has no supported cipher suite: TLS_RSA_WITH_RC4_128_SHA",
            ),
        ] {
            assert_eq!(error(flags), expected);
        }
    }

    #[test]
    fn auto_tls_needs_no_certificate_files() {
        let config =
            read(&[&CLIENTS[..], &["--auto-tls", "--self-signed-cert-validity=3"]].concat()).unwrap();
        assert!(config.client_auto_tls && !config.peer_auto_tls && config.self_signed_years == 3);
        assert!(error(&["--self-signed-cert-validity=0"]).contains("should be greater than 0"));
        let both = read(&[&CLIENTS[..], &["--auto-tls", "--cert-file=c", "--key-file=k"]].concat()).unwrap();
        assert_eq!(both.warnings, ["ignoring client auto TLS since certs given"]);
    }
}
