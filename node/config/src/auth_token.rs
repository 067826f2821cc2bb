//! The flags for authentication.

use super::notation::{ValueError, parse_duration, seconds};
use clap::Args;
use quorate_options::SignMethod;
use std::{collections::BTreeMap, path::PathBuf, time::Duration};

/// The validity of a JSON web token without the option `ttl`.
const TTL: Duration = Duration::from_secs(300);

#[derive(Args)]
pub(super) struct AuthFlags {
    /// Token type: "simple", or "jwt" with sign-method=, priv-key=, pub-key= and ttl=, comma separated
    #[arg(long, default_value = "simple", value_parser = auth_token, value_name = super::flags::SECRET)]
    pub auth_token: AuthToken,
    /// Seconds after its last use until a token of type "simple" expires
    #[arg(long, default_value = "300", value_parser = seconds)]
    pub auth_token_ttl: u64,
    /// Cost of hashing a password, from 4 to 31. Each step doubles the time
    #[arg(long, default_value = "10")]
    pub bcrypt_cost: u32,
    /// Users and roles as for `quorate auth apply`. If authentication is off at the start, create them and enable it
    /// before serving any client
    #[arg(long, value_name = "FILE")]
    pub users_file: Option<PathBuf>,
}

#[derive(Clone, Default)]
pub(super) struct AuthToken {
    /// `None`: tokens of type "simple".
    pub settings: Option<TokenSettings>,
    pub warning: Option<String>,
}

/// The options of `--auth-token=jwt`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TokenSettings {
    /// `sign-method`: the algorithm of the signatures.
    pub method: SignMethod,
    /// How long a token is valid after the login.
    pub ttl: Duration,
    /// `priv-key`: the file with the key that signs tokens.
    pub private: Option<PathBuf>,
    /// `pub-key`: the file with the key that verifies tokens.
    pub public: Option<PathBuf>,
}

impl TokenSettings {
    /// Whether `private` has the raw bytes of a shared secret for HMAC, instead of a key in PEM format.
    #[must_use]
    pub fn uses_secret(&self) -> bool {
        self.method.to_string().starts_with("HS")
    }
}

/// Parses the token type, followed by options as `name=value`. Unknown options cause a warning.
fn auth_token(text: &str) -> Result<AuthToken, ValueError> {
    let wrong =
        |why: &str| ValueError::Verbatim(format!("invalid auth options: {why} (--auth-token={text})"));
    let (kind, rest) = text.split_once(',').map_or((text, None), |(kind, rest)| (kind, Some(rest)));
    let mut options = BTreeMap::new();
    for option in rest.into_iter().flat_map(|rest| rest.split(',')) {
        let (name, value) = option
            .split_once('=')
            .filter(|(_, value)| !value.contains('='))
            .ok_or_else(|| wrong("options must have the form NAME=VALUE"))?;
        if options.insert(name, value).is_some() {
            return Err(wrong(&format!("{name} is given twice")));
        }
    }
    match kind {
        "simple" => return Ok(AuthToken::default()),
        "jwt" => {}
        _ => return Err(wrong("the token type must be \"simple\" or \"jwt\"")),
    }
    let mut take = |name| options.remove(name).filter(|value| !value.is_empty());
    let method = take("sign-method").unwrap_or_default().parse().map_err(|why: String| wrong(&why))?;
    let ttl = take("ttl")
        .map_or(Some(TTL), parse_duration)
        .filter(|ttl| !ttl.is_zero())
        .ok_or_else(|| wrong("ttl must be a duration such as 10m"))?;
    let [private, public] = ["priv-key", "pub-key"].map(|name| take(name).map(PathBuf::from));
    let unknown: Vec<&str> = options.into_keys().collect();
    let warning =
        (!unknown.is_empty()).then(|| format!("unknown JWT options: {} (--auth-token)", unknown.join(", ")));
    Ok(AuthToken { settings: Some(TokenSettings { method, ttl, private, public }), warning })
}

#[cfg(test)]
mod tests {
    use super::super::tests::{error, read};
    use super::*;

    #[test]
    fn token_options_are_those_of_etcd() {
        let config =
            read(&["--auth-token=jwt,pub-key=p,priv-key=q,sign-method=PS384,ttl=1h30m,kind=new"]).unwrap();
        let settings = TokenSettings {
            method: "PS384".parse().unwrap(),
            ttl: Duration::from_secs(5_400),
            private: Some("q".into()),
            public: Some("p".into()),
        };
        assert_eq!(config.token_settings, Some(settings));
        assert_eq!(config.warnings, ["unknown JWT options: kind (--auth-token)"]);
        assert_eq!(
            read(&["--auth-token=jwt,sign-method=HS256"])
                .unwrap()
                .token_settings
                .map(|settings| settings.ttl),
            Some(TTL)
        );
        assert_eq!(read(&["--auth-token=simple,a=b"]).unwrap().token_settings, None);
    }

    #[test]
    fn invalid_token_options_have_distinct_errors() {
        for (flag, why) in [
            ("jwt", "invalid auth signature method \"\""),
            ("jwt,sign-method=RS1", "invalid auth signature method \"RS1\""),
            ("jwt,sign-method=none", "invalid auth signature method \"none\""),
            ("jwt,sign-method=RS256,ttl=soon", "ttl must be a duration"),
            ("jwt,sign-method=RS256,ttl", "options must have the form NAME=VALUE"),
            ("jwt,sign-method=RS256,ttl=1m=2m", "options must have the form NAME=VALUE"),
            ("jwt,ttl=1m,ttl=2m", "ttl is given twice"),
            ("other", "the token type must be"),
            ("", "the token type must be"),
        ] {
            let message = error(&[&format!("--auth-token={flag}")]);
            assert!(
                message.starts_with("invalid auth options: ")
                    && message.contains(why)
                    && message.contains("--auth-token="),
                "{message}"
            );
        }
    }
}
