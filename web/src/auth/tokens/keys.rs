//! Reads the keys of JSON web tokens from files in the formats that openssl writes and etcd accepts.

use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey};
use ring::{
    rand::SystemRandom,
    signature::{
        ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair,
        EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair as _, RsaKeyPair,
    },
};
use std::str::FromStr;
use x509_parser::{
    asn1_rs::Any,
    pem::Pem,
    prelude::{FromDer, X509Certificate},
    public_key::RSAPublicKey,
    x509::SubjectPublicKeyInfo,
};

/// Maximum number of public keys in a file. Each of them is tried for a token that is not remembered.
const PUBLIC_KEYS_MAX: usize = 8;
/// Minimum length of an RSA key in bits.
const RSA_BITS_MIN: usize = 2_048;

/// Algorithm identifiers in DER: the object id of the algorithm and, for elliptic curves, of the curve (RFC
/// 8017, RFC 5480, RFC 8410).
const RSA: &[u8] = &[0x30, 13, 6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 1, 5, 0];
const P256: &[u8] =
    &[0x30, 19, 6, 7, 0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1, 6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7];
const P384: &[u8] = &[0x30, 16, 6, 7, 0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1, 6, 5, 0x2b, 0x81, 4, 0, 0x22];
const ED25519: &[u8] = &[0x30, 5, 6, 3, 0x2b, 0x65, 0x70];
/// Version field before the algorithm in PKCS #8.
const PKCS8_VERSION: &[u8] = &[2, 1, 0];
const SEQUENCE: u8 = 0x30;
const OCTET_STRING: u8 = 4;

/// Signature algorithm (RFC 7518, section 3.1).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SignMethod(pub(super) Algorithm);

impl FromStr for SignMethod {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        match name.parse() {
            Ok(algorithm) => Ok(Self(algorithm)),
            Err(_) if name == "ES512" => Err("sign-method ES512 is not supported; use ES384 or EdDSA".into()),
            Err(_) => Err(format!(
                "invalid auth signature method {name:?}: sign-method must be one of RS256, RS384, RS512, \
                 PS256, PS384, PS512, ES256, ES384, EdDSA, HS256, HS384 or HS512"
            )),
        }
    }
}

/// The keys that tokens are signed and checked with.
pub(super) struct Keys {
    pub signing: Option<EncodingKey>,
    /// Contains at least one key.
    pub checking: Vec<DecodingKey>,
}

/// Type of key pair that a signature algorithm needs.
#[derive(Clone, Copy)]
enum Kind {
    Rsa,
    Curve(&'static [u8], &'static EcdsaSigningAlgorithm),
    Edwards,
}

/// Public key as `ring` returns it, without its algorithm identifier.
type Public = Vec<u8>;

/// `private` and `public` are the contents of the key files, or empty if there is no such file.
pub(super) fn read(SignMethod(method): SignMethod, private: &[u8], public: &[u8]) -> Result<Keys, String> {
    let kind = match method {
        Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512 => {
            let missing = |_| format!("missing key data: {method:?} needs a secret in priv-key");
            return Ok(Keys {
                signing: Some(EncodingKey::from_secret(private).map_err(missing)?),
                checking: vec![DecodingKey::from_secret(private).map_err(missing)?],
            });
        }
        Algorithm::ES256 => Kind::Curve(P256, &ECDSA_P256_SHA256_FIXED_SIGNING),
        Algorithm::ES384 => Kind::Curve(P384, &ECDSA_P384_SHA384_FIXED_SIGNING),
        Algorithm::EdDSA => Kind::Edwards,
        _ => Kind::Rsa,
    };
    let pair = if private.is_empty() {
        None
    } else {
        Some(kind.pair(private).map_err(|why| {
            format!("priv-key must contain a private key for {method:?} in PEM format: {why}")
        })?)
    };
    let mut publics = if public.is_empty() {
        Vec::new()
    } else {
        kind.publics(public).ok_or_else(|| {
            format!(
                "pub-key must contain 1 to {PUBLIC_KEYS_MAX} public keys for {method:?} in PEM format, \
                 and nothing else"
            )
        })?
    };
    let signing = match pair {
        Some((_, own)) if !publics.is_empty() && !publics.contains(&own) => {
            return Err("public and private keys don't match: pub-key does not contain the public key that \
                 belongs to priv-key"
                .into());
        }
        Some((signing, own)) => {
            if publics.is_empty() {
                publics.push(own);
            }
            Some(signing)
        }
        None if publics.is_empty() => {
            return Err(format!("missing key data: {method:?} needs priv-key, pub-key or both"));
        }
        None => None,
    };
    Ok(Keys { signing, checking: publics.iter().map(|public| kind.checking(public)).collect() })
}

/// Returns the PEM blocks of a file, or `None` if one is malformed.
fn blocks(pem: &[u8]) -> Option<Vec<Pem>> {
    Pem::iter_from_buffer(pem).collect::<Result<_, _>>().ok()
}

/// Returns the contents of a DER value.
fn content(der: &[u8]) -> Option<&[u8]> {
    Some(Any::from_der(der).ok()?.1.data)
}

impl Kind {
    const fn name(self) -> &'static [u8] {
        match self {
            Self::Rsa => RSA,
            Self::Curve(name, _) => name,
            Self::Edwards => ED25519,
        }
    }

    fn checking(self, public: &[u8]) -> DecodingKey {
        match self {
            Self::Rsa => DecodingKey::from_rsa_der(public),
            Self::Curve(..) => DecodingKey::from_ec_der(public),
            Self::Edwards => DecodingKey::from_ed_der(public),
        }
    }

    /// Reads a private key in PKCS #8, or in the format of older tools without it.
    fn pair(self, pem: &[u8]) -> Result<(EncodingKey, Public), String> {
        let blocks = blocks(pem).ok_or("the file is not in PEM format")?;
        let private = blocks
            .iter()
            .find(|block| block.label.ends_with("PRIVATE KEY"))
            .ok_or("the file has no private key")?;
        let der = &private.contents[..];
        let pair = match self {
            Self::Rsa => {
                let inner =
                    content(der).and_then(|der| der.strip_prefix(PKCS8_VERSION)?.strip_prefix(self.name()));
                let inner = inner.and_then(content).unwrap_or(der);
                RsaKeyPair::from_der(inner)
                    .map(|pair| (EncodingKey::from_rsa_der(inner), pair.public_key().as_ref().to_vec()))
            }
            Self::Curve(name, algorithm) => {
                let whole = if private.label == "EC PRIVATE KEY" { pkcs8(name, der) } else { der.to_vec() };
                let pair = EcdsaKeyPair::from_pkcs8(algorithm, &whole, &SystemRandom::new());
                pair.map(|pair| (EncodingKey::from_ec_der(&whole), pair.public_key().as_ref().to_vec()))
            }
            Self::Edwards => {
                let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(der);
                pair.map(|pair| (EncodingKey::from_ed_der(der), pair.public_key().as_ref().to_vec()))
            }
        };
        pair.map_err(|error| error.to_string())
    }

    /// Reads all public keys of a file. Returns `None` if there is none, too many, or an invalid one.
    fn publics(self, pem: &[u8]) -> Option<Vec<Public>> {
        let blocks = blocks(pem).filter(|blocks| (1..=PUBLIC_KEYS_MAX).contains(&blocks.len()))?;
        blocks.iter().map(|block| self.public(&block.contents)).collect()
    }

    /// Also reads the public key of a certificate.
    fn public(self, der: &[u8]) -> Option<Public> {
        let named = |key: &SubjectPublicKeyInfo<'_>| {
            content(key.raw)
                .is_some_and(|key| key.starts_with(self.name()))
                .then(|| key.subject_public_key.data.to_vec())
        };
        let public = if let Ok((_, key)) = SubjectPublicKeyInfo::from_der(der) {
            named(&key)?
        } else if let Ok((_, certificate)) = X509Certificate::from_der(der) {
            named(certificate.public_key())?
        } else {
            der.to_vec()
        };
        match self {
            Self::Rsa => RSAPublicKey::from_der(&public)
                .is_ok_and(|(_, key)| key.key_size() >= RSA_BITS_MIN)
                .then_some(public),
            _ => Some(public),
        }
    }
}

/// Wraps the private key of a curve in PKCS #8.
fn pkcs8(curve: &[u8], key: &[u8]) -> Vec<u8> {
    let named = |tag: u8, parts: &[&[u8]]| {
        let content = parts.concat();
        let length = content.len();
        let head = match u8::try_from(length) {
            Ok(short @ ..0x80) => vec![tag, short],
            Ok(long) => vec![tag, 0x81, long],
            Err(_) => [&[tag, 0x82][..], &(length as u16).to_be_bytes()].concat(),
        };
        [head, content].concat()
    };
    named(SEQUENCE, &[PKCS8_VERSION, curve, &named(OCTET_STRING, &[key])])
}
