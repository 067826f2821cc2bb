use super::*;
use crate::net::tls::{Acceptor, Connector, settings::cryptography, trust::Verifier};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use quorate_config::tls::{KeyPair, Protocol, TlsSettings, TlsVersion};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, PublicKeyData,
    SigningKey, date_time_ymd,
};
use std::{fs, path::Path, sync::Arc};
use tokio::io::duplex;
use tokio_rustls::{
    TlsConnector,
    rustls::{
        ClientConfig,
        pki_types::{PrivateKeyDer, pem::PemObject},
        sign::{CertifiedKey, SingleCertAndKey},
        version,
    },
};

/// Start and end of the validity of a certificate.
const NOW: [&str; 2] = ["250101000000Z", "490101000000Z"];
const LONG_AGO: [&str; 2] = ["010101000000Z", "020101000000Z"];

struct Authority {
    params: CertificateParams,
    key: rcgen::KeyPair,
}

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "an authority");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self { params, key: rcgen::KeyPair::generate().unwrap() }
    }

    fn certificate(&self) -> Vec<u8> {
        self.params.self_signed(&self.key).unwrap().der().to_vec()
    }

    fn sign(&self, key: &rcgen::KeyPair, change: impl FnOnce(&mut CertificateParams)) -> Vec<u8> {
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        change(&mut params);
        params.signed_by(key, &Issuer::from_params(&self.params, &self.key)).unwrap().der().to_vec()
    }

    /// A certificate as `openssl x509 -req` creates it.
    fn sign_version_1(&self, key: &impl PublicKeyData, validity: [&str; 2]) -> Vec<u8> {
        self.sign_key(&key.subject_public_key_info(), validity)
    }

    fn sign_key(&self, key: &[u8], [from, to]: [&str; 2]) -> Vec<u8> {
        /// `ecdsa-with-SHA256`.
        const ALGORITHM: [u8; 10] = [0x06, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2];
        let own = self.certificate();
        let (_, issuer) = parse_x509_certificate(&own).unwrap();
        let name = issuer.subject().as_raw();
        let algorithm = der(0x30, &[&ALGORITHM]);
        let validity = der(0x30, &[&der(0x17, &[from.as_bytes()]), &der(0x17, &[to.as_bytes()])]);
        let signed = der(0x30, &[&der(2, &[&[7]]), &algorithm, name, &validity, name, key]);
        let signature = self.key.sign(&signed).unwrap();
        der(0x30, &[&signed, &algorithm, &der(3, &[&[0], &signature])])
    }
}

fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let bytes = parts.concat();
    let head = match u16::try_from(bytes.len()).unwrap().to_be_bytes() {
        [0, short @ ..0x80] => vec![tag, short],
        [0, long] => vec![tag, 0x81, long],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [head, bytes].concat()
}

fn pem(certificates: &[&[u8]]) -> String {
    let armour = |der: &&[u8]| {
        format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(der))
    };
    certificates.iter().map(armour).collect()
}

/// Settings with a certificate and trusted authorities.
fn settings(
    folder: &Path,
    name: &str,
    certificate: &[u8],
    key: &rcgen::KeyPair,
    trusted: &[&[u8]],
) -> TlsSettings {
    let path = |kind: &str| folder.join(format!("{name}-{kind}"));
    fs::write(path("cert"), pem(&[certificate])).unwrap();
    fs::write(path("key"), key.serialize_pem()).unwrap();
    fs::write(path("ca"), pem(trusted)).unwrap();
    TlsSettings {
        own: Some(KeyPair { cert_file: path("cert"), key_file: path("key") }),
        trusted_ca_file: Some(path("ca")),
        client_cert_auth: true,
        ..TlsSettings::default()
    }
}

/// The results of connecting a client to a member, for each version of TLS.
async fn verdicts(client: &TlsSettings, member: &TlsSettings) -> [Result<(), String>; 2] {
    let mut verdicts = Vec::new();
    for version in [TlsVersion::Tls12, TlsVersion::Tls13] {
        let protocol = Protocol { versions: version..=version, ..Protocol::default() };
        let connector = Connector::new(&TlsSettings { protocol, ..client.clone() });
        let acceptor = Acceptor::new(member);
        let (near, far) = duplex(1 << 16);
        let connector = connector.unwrap();
        let acceptor = acceptor.unwrap();
        let (connected, accepted) = tokio::join!(connector.connect("localhost", near), acceptor.accept(far));
        verdicts.push(accepted.and(connected.map(drop)).map_err(|error| error.to_string()));
    }
    verdicts.try_into().unwrap()
}

#[tokio::test]
async fn certificates_of_openssl_are_accepted_if_valid() {
    let authority = Authority::new();
    let impostor = Authority::new();
    let folder = tempfile::tempdir().unwrap();
    let ca = authority.certificate();
    let key = rcgen::KeyPair::generate().unwrap();
    let other_key = rcgen::KeyPair::generate().unwrap();
    let marked = |params: &mut CertificateParams| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let shown = |name: &str, certificate: &[u8]| settings(folder.path(), name, certificate, &key, &[&ca]);
    let member = settings(folder.path(), "member", &authority.sign(&other_key, marked), &other_key, &[&ca]);

    for (name, certificate) in
        [("version-1", authority.sign_version_1(&key, NOW)), ("marked", authority.sign(&key, marked))]
    {
        assert_eq!(verdicts(&shown(name, &certificate), &member).await, [Ok(()), Ok(())], "{name}");
    }
    let for_servers = |params: &mut CertificateParams| {
        marked(params);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    };
    let long_ago = |params: &mut CertificateParams| {
        marked(params);
        params.not_before = date_time_ymd(2001, 1, 1);
        params.not_after = date_time_ymd(2002, 1, 1);
    };
    for (name, certificate, expected) in [
        ("forged-1", impostor.sign_version_1(&key, NOW), "certificate signed by unknown authority"),
        ("forged", impostor.sign(&key, marked), "certificate signed by unknown authority"),
        ("old-1", authority.sign_version_1(&key, LONG_AGO), "expired"),
        ("old", authority.sign(&key, long_ago), "expired"),
        ("for-servers", authority.sign(&key, for_servers), "lacks clientAuth"),
    ] {
        for verdict in verdicts(&shown(name, &certificate), &member).await {
            let why = verdict.unwrap_err();
            assert!(why.contains(expected), "{name}: {why}");
        }
    }
}

#[tokio::test]
async fn a_certificate_in_the_trusted_file_is_accepted() {
    let folder = tempfile::tempdir().unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let own = params.self_signed(&key).unwrap().der().to_vec();
    let own = settings(folder.path(), "own", &own, &key, &[&own]);
    assert_eq!(verdicts(&own, &own).await, [Ok(()), Ok(())]);
}

#[tokio::test]
async fn a_trusted_certificate_vouches_only_if_it_is_a_valid_authority() {
    let folder = tempfile::tempdir().unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    let good = Authority::new();
    type Change = fn(&mut CertificateParams);
    let changes: [(Change, &str); 5] = [
        (|params| params.is_ca = IsCa::ExplicitNoCa, "lack CA:TRUE"),
        (|params| params.is_ca = IsCa::NoCa, "lack CA:TRUE"),
        (|params| params.key_usages = vec![rcgen::KeyUsagePurpose::DigitalSignature], "lacks keyCertSign"),
        (|params| params.not_after = date_time_ymd(2002, 1, 1), "has expired"),
        (|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::CodeSigning], "usage lacks"),
    ];
    for (change, expected) in changes {
        let mut bad = Authority::new();
        change(&mut bad.params);
        let trusted: [&[u8]; 2] = [&bad.certificate(), &good.certificate()];
        let shown = |name, certificate: Vec<u8>| settings(folder.path(), name, &certificate, &key, &trusted);
        let valid = shown("valid", good.sign(&key, |_| {}));
        assert_eq!(verdicts(&valid, &valid).await, [Ok(()), Ok(())]);
        let invalid = shown("invalid", bad.sign(&key, |_| {}));
        let old = shown("version-1", bad.sign_version_1(&key, NOW));
        for why in [verdicts(&invalid, &valid).await, verdicts(&old, &valid).await].concat() {
            assert!(why.as_ref().is_err_and(|why| why.contains(expected)), "{expected}: {why:?}");
        }
        assert!(verdicts(&valid, &invalid).await.iter().all(Result::is_err), "a server: {expected}");
    }
}

#[tokio::test]
async fn a_version_1_certificate_requires_its_private_key() {
    let authority = Authority::new();
    let folder = tempfile::tempdir().unwrap();
    let ca = authority.certificate();
    let key = rcgen::KeyPair::generate().unwrap();
    let other_key = rcgen::KeyPair::generate().unwrap();
    let member =
        Acceptor::new(&settings(folder.path(), "member", &authority.sign(&key, |_| {}), &key, &[&ca]))
            .unwrap();
    let provider = Arc::new(cryptography());
    let stolen = authority.sign_version_1(&key, NOW);
    let own_key = PrivateKeyDer::from_pem_slice(other_key.serialize_pem().as_bytes()).unwrap();
    let shown =
        CertifiedKey::new(vec![stolen.into()], provider.key_provider.load_private_key(own_key).unwrap());
    let shown = Arc::new(SingleCertAndKey::from(shown));
    for version in [&version::TLS12, &version::TLS13] {
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[version])
            .unwrap();
        let builder =
            builder.dangerous().with_custom_certificate_verifier(Arc::new(Verifier::new(None, &provider)));
        let thief = TlsConnector::from(Arc::new(builder.with_client_cert_resolver(shown.clone())));
        let (near, far) = duplex(1 << 16);
        let (_, accepted) =
            tokio::join!(thief.connect("localhost".try_into().unwrap(), near), member.accept(far));
        assert!(accepted.is_err(), "{version:?}");
    }
}

#[test]
fn a_revoked_version_1_certificate_is_rejected() {
    let authority = Authority::new();
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate: CertificateDer<'_> = authority.sign_version_1(&key, NOW).into();
    let ca = authority.certificate();
    let judge = |revoked: BTreeSet<Serial>| {
        let authorities = Authorities::named(vec![ca.clone().into()], revoked, &cryptography()).unwrap();
        authorities.verify(&certificate, &[], Purpose::Client, UnixTime::now())
    };
    assert_eq!(judge(BTreeSet::new()), Ok(()));
    assert_eq!(judge([vec![7]].into()), Err(CertificateError::Revoked.into()));
}

#[test]
fn the_error_of_an_unsupported_key_lists_supported_ones() {
    /// `rsaEncryption` without parameters, and `ecPublicKey` on `secp224r1`.
    const RSA: [u8; 13] = [0x06, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 1, 5, 0];
    const P224: [u8; 16] = [0x06, 7, 0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1, 0x06, 5, 0x2b, 0x81, 4, 0, 0x21];
    let rsa = |bits: usize| {
        let modulus = [&[0, 0x80][..], &vec![1; bits / 8 - 1]].concat();
        der(
            0x30,
            &[&der(0x30, &[&RSA]), &der(3, &[&[0], &der(0x30, &[&der(2, &[&modulus]), &der(2, &[&[3]])])])],
        )
    };
    let p224 = der(0x30, &[&der(0x30, &[&P224]), &der(3, &[&[0, 4], &[1; 56]])]);
    let authority = Authority::new();
    let unsupported =
        |key: &[u8]| unsupported_key(&parse_x509_certificate(&authority.sign_key(key, NOW)).unwrap().1);
    assert_eq!(unsupported(&rsa(2_048)), None);
    assert_eq!(unsupported(&authority.key.subject_public_key_info()), None);
    for (key, expected) in
        [(rsa(1_024), "an RSA key of 1024 bits"), (p224, "an EC key on the curve 1.3.132.0.33")]
    {
        let why = unsupported(&key).unwrap();
        assert!(why.contains(expected) && why.contains("use EC on P-256"), "{why}");
    }
}
