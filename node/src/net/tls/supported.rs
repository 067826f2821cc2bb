//! Names the keys and signatures that the library for cryptography cannot verify, or that etcd rejects.

use std::ops::RangeInclusive;
use x509_parser::{
    certificate::X509Certificate,
    num_bigint::BigUint,
    objects::{oid_registry, oid2sn},
    oid_registry::{
        OID_EC_P256, OID_NIST_EC_P384, OID_NIST_EC_P521, OID_PKCS1_RSASSAPSS, OID_PKCS1_SHA256WITHRSA,
        OID_PKCS1_SHA384WITHRSA, OID_PKCS1_SHA512WITHRSA, OID_SIG_ECDSA_WITH_SHA256,
        OID_SIG_ECDSA_WITH_SHA384, OID_SIG_ECDSA_WITH_SHA512, OID_SIG_ED25519, Oid,
    },
    public_key::PublicKey,
};

const RSA_BITS: RangeInclusive<u64> = 2_048..=8_192;
const CURVES: [Oid<'static>; 3] = [OID_EC_P256, OID_NIST_EC_P384, OID_NIST_EC_P521];
/// The first byte of a point with both coordinates (SEC 1, section 2.3.3).
const UNCOMPRESSED: u8 = 4;
const SIGNATURES: [Oid<'static>; 8] = [
    OID_PKCS1_RSASSAPSS,
    OID_PKCS1_SHA256WITHRSA,
    OID_PKCS1_SHA384WITHRSA,
    OID_PKCS1_SHA512WITHRSA,
    OID_SIG_ECDSA_WITH_SHA256,
    OID_SIG_ECDSA_WITH_SHA384,
    OID_SIG_ECDSA_WITH_SHA512,
    OID_SIG_ED25519,
];

/// If the key is not supported, returns a sentence about the certificate, without its subject.
pub(super) fn unsupported_key(certificate: &X509Certificate<'_>) -> Option<String> {
    let algorithm = &certificate.public_key().algorithm;
    let key = match certificate.public_key().parsed() {
        Ok(PublicKey::RSA(key)) => {
            let bits = BigUint::from_bytes_be(key.modulus).bits();
            (!RSA_BITS.contains(&bits)).then(|| format!("an RSA key of {bits} bits"))?
        }
        Ok(PublicKey::EC(point)) => match algorithm.parameters.as_ref().and_then(|curve| curve.as_oid().ok())
        {
            None => "an EC key with explicit parameters".into(),
            Some(curve) if !CURVES.contains(&curve) => format!("an EC key on the curve {}", name(&curve)),
            Some(_) => (point.data().first() != Some(&UNCOMPRESSED)).then(|| "a compressed EC key".into())?,
        },
        _ if algorithm.algorithm == OID_SIG_ED25519 => return None,
        _ => format!("a key of the type {}", name(&algorithm.algorithm)),
    };
    Some(format!(
        "has {key}, which is not supported: use EC on P-256, P-384 or P-521, Ed25519, or RSA with 2048 to 8192 bits"
    ))
}

/// As [`unsupported_key`], for the signature of the authority.
pub(super) fn unsupported_signature(certificate: &X509Certificate<'_>) -> Option<String> {
    let algorithm = &certificate.signature_algorithm.algorithm;
    (!SIGNATURES.contains(algorithm)).then(|| {
        format!("is signed with {}, which is not supported: use SHA-256, SHA-384 or SHA-512", name(algorithm))
    })
}

fn name(id: &Oid<'_>) -> String {
    oid2sn(id, oid_registry()).map_or_else(|_| id.to_id_string(), str::to_owned)
}
