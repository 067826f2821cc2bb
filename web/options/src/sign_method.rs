//! The signature algorithm of JSON web tokens (`sign-method` in `--auth-token`).

use jsonwebtoken::Algorithm;
use std::{fmt, str::FromStr};

const ES512: &str = "ES512";

/// Signature algorithm (RFC 7518, section 3.1).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SignMethod {
    /// An algorithm that `jsonwebtoken` implements.
    Library(Algorithm),
    /// ECDSA with P-521, which etcd has and `jsonwebtoken` lacks.
    Es512,
}

impl FromStr for SignMethod {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        match name.parse() {
            Ok(algorithm) => Ok(Self::Library(algorithm)),
            Err(_) if name == ES512 => Ok(Self::Es512),
            Err(_) => Err(format!(
                "invalid auth signature method {name:?}: sign-method must be one of RS256, RS384, RS512, \
                 PS256, PS384, PS512, ES256, ES384, ES512, EdDSA, HS256, HS384 or HS512"
            )),
        }
    }
}

impl fmt::Display for SignMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Library(algorithm) => write!(f, "{algorithm:?}"),
            Self::Es512 => f.write_str(ES512),
        }
    }
}
