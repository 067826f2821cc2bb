//! Parses v2 requests from their query and form, with etcd's checks in etcd's order.

use crate::api::http::query::parameters;
use actix_web::{
    http::{Method, header::HeaderValue},
    mime::{self, Mime},
};
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use quorate_core::v2::{
    Change, Compare, Condition, Delete, Error, ErrorCode, NodePath, Request, WatchPoint, Write,
};
use std::{borrow::Cow, collections::BTreeMap};

/// Parameters by name. Of several values the first counts, and the body comes before the query. Values may
/// contain any bytes.
#[derive(Debug, Default)]
pub(super) struct Form(BTreeMap<&'static str, Bytes>);

/// The form keeps only these.
const PARAMETERS: [&str; 14] = [
    "dir",
    "noValueOnSuccess",
    "prevExist",
    "prevIndex",
    "prevValue",
    "quorum",
    "recursive",
    "refresh",
    "sorted",
    "stream",
    "ttl",
    "value",
    "wait",
    "waitIndex",
];

/// Stands for a value that is not UTF-8, and is invalid in every field that expects text.
const NO_TEXT: &str = "\u{fffd}";

#[derive(Debug)]
pub(super) struct Read {
    pub recursive: bool,
    pub quorum: bool,
}

#[derive(Debug)]
pub(super) enum Operation {
    Read(Read),
    Watch {
        point: WatchPoint,
        /// First index that matches; 0 means the next event.
        from: u64,
        stream: bool,
    },
    Change {
        request: Request,
        /// Whether the response contains only the action.
        without_node: bool,
    },
}

/// Decodes a path.
///
/// # Errors
/// [`ErrorCode::InvalidForm`] for an invalid escape or a path that is not UTF-8, because lossy decoding could
/// make two paths equal.
pub(super) fn percent_decoded(text: &str) -> Result<String, Error> {
    check_escapes(text.as_bytes())?;
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(Cow::into_owned).map_err(|_| error(ErrorCode::InvalidForm, "keys must be valid UTF-8"))
}

/// Whether a body of this type is a form.
///
/// # Errors
/// [`ErrorCode::InvalidForm`] if the content type is malformed.
pub(super) fn is_form(kind: Option<&HeaderValue>) -> Result<bool, Error> {
    let kind = kind.map(HeaderValue::as_bytes).map(String::from_utf8_lossy).unwrap_or_default();
    if kind.is_empty() {
        return Ok(false);
    }
    let (essence, _) = kind.split_once(';').unwrap_or((&kind, ""));
    // As in etcd, a type without a subtype is accepted, too.
    let whole = if essence.contains('/') { kind.parse::<Mime>() } else { format!("any/{kind}").parse() };
    if whole.is_err() {
        return Err(Error::of_request(ErrorCode::InvalidForm, format!("invalid media type {kind:?}")));
    }
    Ok(essence.trim().eq_ignore_ascii_case(mime::APPLICATION_WWW_FORM_URLENCODED.as_ref()))
}

/// Size of the parts of a request that the client controls.
pub(super) fn request_bytes(request: &Request) -> usize {
    let value = match &request.change {
        Change::Write(write) => write.value.len(),
        Change::Delete(_) | Change::Expire => 0,
    };
    request.path.as_str().len() + value
}

/// Returns the first invalid escape: `%` without two hexadecimal digits.
fn bad_escape(encoded: &[u8]) -> Option<String> {
    const CHARS: usize = 3;
    let is_bad = |at: &usize| {
        !encoded.get(at + 1..at + CHARS).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    };
    let rest = &encoded[memchr::memchr_iter(b'%', encoded).find(is_bad)?..];
    Some(
        String::from_utf8_lossy(&rest[..rest.len().min(CHARS * size_of::<char>())])
            .chars()
            .take(CHARS)
            .collect(),
    )
}

fn check_escapes(encoded: &[u8]) -> Result<(), Error> {
    let reject = |escape| Error::of_request(ErrorCode::InvalidForm, format!("invalid URL escape {escape:?}"));
    bad_escape(encoded).map_or(Ok(()), |escape| Err(reject(escape)))
}

impl Form {
    /// # Errors
    /// [`ErrorCode::InvalidForm`] for an invalid escape, and for a semicolon, which some programs treat like
    /// `&`.
    pub(super) fn read(query: &str, body: &[u8]) -> Result<Self, Error> {
        let mut values = BTreeMap::new();
        for encoded in [body, query.as_bytes()] {
            if encoded.contains(&b';') {
                return Err(error(ErrorCode::InvalidForm, "invalid semicolon separator in query"));
            }
            check_escapes(encoded)?;
            for (name, value) in parameters(encoded, &PARAMETERS) {
                values.entry(name).or_insert(value);
            }
        }
        Ok(Self(values))
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|value| str::from_utf8(value).unwrap_or(NO_TEXT))
    }

    fn bytes(&self, name: &str) -> Bytes {
        self.0.get(name).cloned().unwrap_or_default()
    }

    fn flag(&self, name: &str, reject: impl FnOnce() -> Error) -> Result<Option<bool>, Error> {
        match self.get(name) {
            None => Ok(None),
            Some("1" | "t" | "T" | "TRUE" | "true" | "True") => Ok(Some(true)),
            Some("0" | "f" | "F" | "FALSE" | "false" | "False") => Ok(Some(false)),
            Some(_) => Err(reject()),
        }
    }

    fn quoted_flag(&self, name: &str) -> Result<bool, Error> {
        self.flag(name, || invalid(format!("invalid value for {name:?}"))).map(Option::unwrap_or_default)
    }

    fn number(&self, name: &str, code: ErrorCode) -> Result<Option<u64>, Error> {
        let digits = |text: &&str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        let parsed = self.get(name).map(|text| Some(text).filter(digits).and_then(|text| text.parse().ok()));
        match parsed {
            Some(None) => Err(Error::of_request(code, format!("invalid value for {name:?}"))),
            number => Ok(number.flatten()),
        }
    }

    /// Any request may set this parameter, even if it has no effect.
    pub(super) fn recursive(&self) -> Result<bool, Error> {
        self.quoted_flag("recursive")
    }

    /// # Errors
    /// The first error that etcd would return.
    pub(super) fn parse(&self, method: &Method, path: NodePath) -> Result<Operation, Error> {
        let prev_index = self.number("prevIndex", ErrorCode::IndexNotANumber)?;
        let wait_index = self.number("waitIndex", ErrorCode::IndexNotANumber)?;
        let recursive = self.recursive()?;
        self.quoted_flag("sorted")?;
        let wait = self.quoted_flag("wait")?;
        let is_directory = self.quoted_flag("dir")?;
        let quorum = self.quoted_flag("quorum")?;
        let stream = self.quoted_flag("stream")?;
        if wait && method != Method::GET {
            return Err(invalid(r#""wait" can only be used with GET requests"#.into()));
        }
        if self.get("prevValue") == Some("") {
            return Err(error(ErrorCode::PrevValueRequired, r#""prevValue" cannot be empty"#));
        }
        let without_node = self.quoted_flag("noValueOnSuccess")?;
        let ttl_s =
            if self.get("ttl") == Some("") { None } else { self.number("ttl", ErrorCode::TtlNotANumber)? };
        let prev_exist = self.flag("prevExist", || invalid("invalid value for prevExist".into()))?;
        let refresh =
            self.flag("refresh", || invalid("invalid value for refresh".into()))?.unwrap_or_default();
        if refresh && self.get("value").is_some_and(|value| !value.is_empty()) {
            return Err(error(ErrorCode::RefreshValue, "A value was provided on a refresh"));
        }
        if refresh && ttl_s.is_none() {
            return Err(error(ErrorCode::RefreshTtlRequired, "No TTL value set"));
        }
        let compare = || {
            let value = self.0.get("prevValue").cloned();
            let modified = prev_index.filter(|index| *index > 0);
            (value.is_some() || modified.is_some()).then_some(Compare { value, modified })
        };
        let write = |condition| {
            Change::Write(Write { value: self.bytes("value"), is_directory, ttl_s, refresh, condition })
        };
        let change = match *method {
            Method::PUT => write(match (prev_exist, compare()) {
                (Some(false), _) => Condition::Create,
                (_, Some(compare)) => Condition::CompareAndSwap(compare),
                (Some(true), None) => Condition::Update,
                (None, None) => Condition::Set,
            }),
            Method::POST => write(Condition::CreateInOrder),
            Method::DELETE => {
                Change::Delete(Delete { directory: is_directory, recursive, compare: compare() })
            }
            _ if wait && !quorum => {
                return Ok(Operation::Watch {
                    point: WatchPoint { path, recursive },
                    from: wait_index.unwrap_or_default(),
                    stream,
                });
            }
            _ => return Ok(Operation::Read(Read { recursive, quorum })),
        };
        let without_node = without_node && method != Method::DELETE;
        Ok(Operation::Change { request: Request { path, change }, without_node })
    }
}

fn invalid(cause: String) -> Error {
    Error::of_request(ErrorCode::InvalidField, cause)
}

fn error(code: ErrorCode, cause: &str) -> Error {
    Error::of_request(code, cause.into())
}
