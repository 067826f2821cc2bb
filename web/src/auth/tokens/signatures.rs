//! The signatures of JSON web tokens (RFC 7518, section 3), made and verified with `ring`.
//!
//! `jsonwebtoken` leaves them to a provider. Its own providers would add a second library for cryptography.

use jsonwebtoken::{
    Algorithm, DecodingKey, EncodingKey,
    crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils},
    signature::{Error, Signer, Verifier},
};
use ring::{
    hmac,
    rand::SystemRandom,
    signature::{self as schemes, EcdsaKeyPair, Ed25519KeyPair, RsaKeyPair, VerificationAlgorithm},
};

static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |method, key: &EncodingKey| Ok(Box::new(Key(*method, key.as_bytes().to_vec()))),
    verifier_factory: |method, key: &DecodingKey| {
        Ok(Box::new(Key(*method, key.try_get_as_bytes()?.to_vec())))
    },
    // Only keys in JSON need these.
    key_utils: KeyUtils::new_unimplemented(),
};

/// Must come before the first use of `jsonwebtoken`. Later calls have no effect.
pub(super) fn install() {
    let _ = PROVIDER.install_default();
}

/// A secret, a private key or a public key, in the form in which [`super::keys`] has read it.
struct Key(Algorithm, Vec<u8>);

enum Scheme {
    Hmac(hmac::Algorithm),
    Rsa(&'static dyn schemes::RsaEncoding, &'static dyn VerificationAlgorithm),
    Curve(&'static schemes::EcdsaSigningAlgorithm, &'static dyn VerificationAlgorithm),
    Edwards,
}

impl Scheme {
    fn of(method: Algorithm) -> Option<Self> {
        Some(match method {
            Algorithm::HS256 => Self::Hmac(hmac::HMAC_SHA256),
            Algorithm::HS384 => Self::Hmac(hmac::HMAC_SHA384),
            Algorithm::HS512 => Self::Hmac(hmac::HMAC_SHA512),
            Algorithm::RS256 => Self::Rsa(&schemes::RSA_PKCS1_SHA256, &schemes::RSA_PKCS1_2048_8192_SHA256),
            Algorithm::RS384 => Self::Rsa(&schemes::RSA_PKCS1_SHA384, &schemes::RSA_PKCS1_2048_8192_SHA384),
            Algorithm::RS512 => Self::Rsa(&schemes::RSA_PKCS1_SHA512, &schemes::RSA_PKCS1_2048_8192_SHA512),
            Algorithm::PS256 => Self::Rsa(&schemes::RSA_PSS_SHA256, &schemes::RSA_PSS_2048_8192_SHA256),
            Algorithm::PS384 => Self::Rsa(&schemes::RSA_PSS_SHA384, &schemes::RSA_PSS_2048_8192_SHA384),
            Algorithm::PS512 => Self::Rsa(&schemes::RSA_PSS_SHA512, &schemes::RSA_PSS_2048_8192_SHA512),
            Algorithm::ES256 => {
                Self::Curve(&schemes::ECDSA_P256_SHA256_FIXED_SIGNING, &schemes::ECDSA_P256_SHA256_FIXED)
            }
            Algorithm::ES384 => {
                Self::Curve(&schemes::ECDSA_P384_SHA384_FIXED_SIGNING, &schemes::ECDSA_P384_SHA384_FIXED)
            }
            Algorithm::EdDSA => Self::Edwards,
            _ => return None,
        })
    }

    fn sign(self, key: &[u8], message: &[u8]) -> Option<Vec<u8>> {
        let random = SystemRandom::new();
        Some(match self {
            Self::Hmac(hash) => hmac::sign(&hmac::Key::new(hash, key), message).as_ref().to_vec(),
            Self::Rsa(padding, _) => {
                let pair = RsaKeyPair::from_der(key).ok()?;
                let mut signature = vec![0; pair.public().modulus_len()];
                pair.sign(padding, &random, message, &mut signature).ok()?;
                signature
            }
            Self::Curve(curve, _) => {
                let pair = EcdsaKeyPair::from_pkcs8(curve, key, &random).ok()?;
                pair.sign(&random, message).ok()?.as_ref().to_vec()
            }
            Self::Edwards => {
                Ed25519KeyPair::from_pkcs8_maybe_unchecked(key).ok()?.sign(message).as_ref().to_vec()
            }
        })
    }

    fn verifies(self, key: &[u8], message: &[u8], signature: &[u8]) -> bool {
        let public = match self {
            Self::Hmac(hash) => return hmac::verify(&hmac::Key::new(hash, key), message, signature).is_ok(),
            Self::Rsa(_, public) | Self::Curve(_, public) => public,
            Self::Edwards => &schemes::ED25519,
        };
        schemes::UnparsedPublicKey::new(public, key).verify(message, signature).is_ok()
    }
}

impl Signer<Vec<u8>> for Key {
    fn try_sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        Scheme::of(self.0).and_then(|scheme| scheme.sign(&self.1, message)).ok_or_else(Error::new)
    }
}

impl Verifier<Vec<u8>> for Key {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), Error> {
        let is_valid = Scheme::of(self.0).is_some_and(|scheme| scheme.verifies(&self.1, message, signature));
        is_valid.then_some(()).ok_or_else(Error::new)
    }
}

impl JwtSigner for Key {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl JwtVerifier for Key {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}
