//! The keys of JSON web tokens, from files in the formats that openssl writes and etcd accepts.

use super::es512;
use crate::pem_file::PemFile;
use aws_lc_rs::{
    encoding::AsDer as _,
    rsa,
    signature::{
        ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, ECDSA_P521_SHA512_FIXED_SIGNING,
        ED25519, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair as _, ParsedPublicKey,
        RsaKeyPair, VerificationAlgorithm,
    },
};
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use pem::Pem;
use quorate_options::SignMethod;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::error::Error;
use x509_parser::{parse_x509_certificate, prelude::FromDer as _, x509::SubjectPublicKeyInfo};

/// Maximum number of public keys in a file. Each of them is tried for a token that is not remembered.
const PUBLIC_KEYS_MAX: usize = 8;
/// Minimum length of an RSA key.
const RSA_BYTES_MIN: usize = 2_048 / 8;

/// The keys that tokens are signed and checked with.
pub(super) struct Keys {
    pub method: SignMethod,
    signing: Option<EncodingKey>,
    /// Contains at least one key. A token is valid if it fits any of them.
    checking: Vec<DecodingKey>,
}

/// Type of key pair that a signature algorithm needs.
#[derive(Clone, Copy)]
enum Kind {
    Rsa,
    Curve(&'static EcdsaSigningAlgorithm),
    Edwards,
}

/// A public key without its algorithm identifier.
type Public = Vec<u8>;

impl Keys {
    /// `private` and `public` are the contents of the key files, or empty if there is no such file.
    pub fn read(method: SignMethod, private: &[u8], public: &[u8]) -> Result<Self, String> {
        let kind = match method {
            SignMethod::Library(Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512) => {
                let missing = |_| format!("missing key data: {method} needs a secret in priv-key");
                return Ok(Self {
                    method,
                    signing: Some(EncodingKey::from_secret(private).map_err(missing)?),
                    checking: vec![DecodingKey::from_secret(private).map_err(missing)?],
                });
            }
            SignMethod::Library(Algorithm::ES256) => Kind::Curve(&ECDSA_P256_SHA256_FIXED_SIGNING),
            SignMethod::Library(Algorithm::ES384) => Kind::Curve(&ECDSA_P384_SHA384_FIXED_SIGNING),
            SignMethod::Es512 => Kind::Curve(&ECDSA_P521_SHA512_FIXED_SIGNING),
            SignMethod::Library(Algorithm::EdDSA) => Kind::Edwards,
            SignMethod::Library(_) => Kind::Rsa,
        };
        let pair = (!private.is_empty()).then(|| kind.pair(private)).transpose().map_err(|why| {
            format!("priv-key must contain a private key for {method} in PEM format: {why}")
        })?;
        let publics = if public.is_empty() { Some(Vec::new()) } else { kind.publics(public) };
        let mut publics = publics.ok_or_else(|| {
            format!(
                "pub-key must contain 1 to {PUBLIC_KEYS_MAX} public keys for {method} in PEM format, and nothing \
                 else. An RSA key needs at least 2048 bits"
            )
        })?;
        let (signing, own) = pair.unzip();
        match own {
            Some(own) if publics.is_empty() => publics.push(own),
            Some(own) if !publics.contains(&own) => {
                return Err(
                    "public and private keys don't match: pub-key does not contain the public key that \
                     belongs to priv-key"
                        .into(),
                );
            }
            None if publics.is_empty() => {
                return Err(format!("missing key data: {method} needs priv-key, pub-key or both"));
            }
            _ => {}
        }
        Ok(Self { method, signing, checking: publics.iter().map(|public| kind.checking(public)).collect() })
    }

    /// Returns a token, or `None` without a private key.
    pub fn sign(&self, claims: &Value) -> Option<String> {
        let key = self.signing.as_ref()?;
        let token = match self.method {
            SignMethod::Library(algorithm) => jsonwebtoken::encode(&Header::new(algorithm), claims, key).ok(),
            SignMethod::Es512 => EcdsaKeyPair::from_pkcs8(&ECDSA_P521_SHA512_FIXED_SIGNING, key.as_bytes())
                .ok()
                .and_then(|pair| es512::encode(claims, &pair)),
        };
        Some(token.expect("the key was validated"))
    }

    /// Returns the claims of a token with a valid signature. The caller checks them, also the expiry.
    pub fn verify<T: DeserializeOwned>(&self, token: &str) -> Option<T> {
        let mut keys = self.checking.iter();
        let SignMethod::Library(algorithm) = self.method else {
            return keys.find_map(|key| es512::decode(token, key.try_get_as_bytes().ok()?));
        };
        let mut validation = Validation::new(algorithm);
        validation.validate_exp = false;
        validation.validate_aud = false;
        validation.required_spec_claims.clear();
        keys.find_map(|key| Some(jsonwebtoken::decode(token, key, &validation).ok()?.claims))
    }
}

impl Kind {
    fn checking(self, public: &[u8]) -> DecodingKey {
        match self {
            Self::Rsa => DecodingKey::from_rsa_der(public),
            Self::Curve(_) => DecodingKey::from_ec_der(public),
            Self::Edwards => DecodingKey::from_ed_der(public),
        }
    }

    /// Reads a private key in PKCS #8, or in the format of older tools without it.
    fn pair(self, file: &[u8]) -> Result<(EncodingKey, Public), Box<dyn Error>> {
        let file = PemFile::new(file);
        let der =
            file.private_key().ok_or_else(|| format!("the file has no private key: {}", file.explain()))?;
        Ok(match self {
            Self::Rsa => {
                let pair = RsaKeyPair::from_pkcs8(der).or_else(|_| RsaKeyPair::from_der(der));
                let pair =
                    pair.map_err(|error| format!("it is no RSA key of 2048 to 8192 bits ({error})"))?;
                let whole = pem::encode(&Pem::new("PRIVATE KEY", pair.as_der()?.as_ref()));
                (EncodingKey::from_rsa_pem(whole.as_bytes())?, pair.public_key().as_ref().to_vec())
            }
            Self::Curve(curve) => {
                let pair = EcdsaKeyPair::from_private_key_der(curve, der)?;
                (EncodingKey::from_ec_der(pair.to_pkcs8v1()?.as_ref()), pair.public_key().as_ref().to_vec())
            }
            Self::Edwards => (
                EncodingKey::from_ed_der(der),
                Ed25519KeyPair::from_pkcs8(der)?.public_key().as_ref().to_vec(),
            ),
        })
    }

    /// Reads all public keys of a file. Returns `None` if there is none, too many, or an invalid one.
    fn publics(self, file: &[u8]) -> Option<Vec<Public>> {
        let file = PemFile::new(file);
        let is_whole = file.skipped == 0 && (1..=PUBLIC_KEYS_MAX).contains(&file.sections.len());
        is_whole.then(|| file.sections.iter().map(|section| self.public(section.contents())).collect())?
    }

    /// Also reads the public key of a certificate.
    fn public(self, der: &[u8]) -> Option<Public> {
        let der = parse_x509_certificate(der)
            .map_or(der, |(_, certificate)| certificate.tbs_certificate.subject_pki.raw);
        let algorithm: &'static dyn VerificationAlgorithm = match self {
            Self::Rsa => {
                let key = rsa::PublicKey::from_der(der).ok()?;
                return (key.modulus_len() >= RSA_BYTES_MIN).then(|| key.as_ref().to_vec());
            }
            Self::Curve(curve) => &**curve,
            Self::Edwards => &ED25519,
        };
        ParsedPublicKey::new(algorithm, der).ok()?;
        Some(SubjectPublicKeyInfo::from_der(der).ok()?.1.subject_public_key.data.to_vec())
    }
}
