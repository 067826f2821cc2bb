use super::*;
use crate::net::tls::{Acceptor, Connector, settings::cryptography, trust::ServerVerifier};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use quorate_config::tls::{KeyPair, Protocol, TlsSettings, TlsVersion};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, PublicKeyData,
    SigningKey, date_time_ymd,
};
use std::{fs, path::Path};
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
    let length = u16::try_from(bytes.len()).unwrap().to_be_bytes();
    [&[tag, 0x82], &length[..], &bytes].concat()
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
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(ServerVerifier {
            strict: None,
            authorities: Authorities::none(&provider),
        }));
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
    let issuer = parse_x509_certificate(&ca).unwrap().1.subject().as_raw().to_vec();
    let judge = |revoked: BTreeSet<Identity>| {
        let authorities = Authorities::named(vec![ca.clone().into()], revoked, &cryptography()).unwrap();
        authorities.vouch_for(&certificate, Purpose::Client, UnixTime::now(), Error::DecryptError)
    };
    assert_eq!(judge(BTreeSet::new()), Ok(()));
    assert_eq!(judge([(issuer, vec![7])].into()), Err(CertificateError::Revoked.into()));
}

#[test]
fn the_error_of_an_unsupported_key_lists_supported_ones() {
    /// `rsaEncryption` without parameters, and `ecPublicKey` on `secp521r1`.
    const RSA: [u8; 13] = [0x06, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 1, 5, 0];
    const P521: [u8; 16] = [0x06, 7, 0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1, 0x06, 5, 0x2b, 0x81, 4, 0, 0x23];
    let rsa = |bits: usize| {
        let modulus = [&[0, 0x80][..], &vec![1; bits / 8 - 1]].concat();
        der(
            0x30,
            &[&der(0x30, &[&RSA]), &der(3, &[&[0], &der(0x30, &[&der(2, &[&modulus]), &der(2, &[&[3]])])])],
        )
    };
    let p521 = der(0x30, &[&der(0x30, &[&P521]), &der(3, &[&[0, 4], &[1; 132]])]);
    let authority = Authority::new();
    let unsupported = |key: &[u8]| unsupported_key(&authority.sign_key(key, NOW).into());
    assert_eq!(unsupported(&rsa(2_048)), None);
    assert_eq!(unsupported(&authority.key.subject_public_key_info()), None);
    for (key, expected) in
        [(rsa(1_024), "an RSA key of 1024 bits"), (p521, "an EC key on a curve other than P-256 and P-384")]
    {
        let why = unsupported(&key).unwrap();
        assert!(why.contains(expected) && why.contains("use EC on P-256"), "{why}");
    }
}
