//! Parsers for the values that several flags have. They accept the notation of Go.

use quorate_options::url::Url;
use std::{convert::Infallible, time::Duration};

// With a plain `Vec`, clap would expect one flag for each item instead of one comma-separated value.
pub(super) type Urls = Vec<Url>;
pub(super) type List = Vec<String>;

/// An invalid value of one flag. The variant selects the message and the exit code of etcd.
#[derive(Debug, thiserror::Error)]
pub(super) enum ValueError {
    #[error("parse error")]
    Syntax,
    #[error("parse error")]
    Boolean,
    /// Printed as `invalid value VALUE for FLAG: REASON`. New flags use this variant.
    #[error("{0}")]
    Invalid(String),
    /// Printed as `REASON (FLAG)`, with exit code 1: etcd checks the value after parsing.
    #[error("{0}")]
    Unusable(String),
    /// Like `Unusable`, but the text already names the flag.
    #[error("{0}")]
    Verbatim(String),
}

pub(super) fn urls(text: &str) -> Result<Urls, ValueError> {
    let Ok(parts) = list(text);
    Url::list(parts).map_err(ValueError::Invalid)
}

pub(super) fn listen_urls(text: &str) -> Result<Urls, ValueError> {
    let urls = urls(text)?;
    urls.iter().try_for_each(Url::check_listen).map_err(ValueError::Unusable)?;
    Ok(urls)
}

/// Whether a list of URLs, or of members with their URLs, has one with TLS.
pub(super) fn has_secure_url(text: &str) -> bool {
    text.contains("https:") || text.contains("unixs:")
}

pub(super) fn list(text: &str) -> Result<List, Infallible> {
    Ok(text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned).collect())
}

pub(super) fn one_of(words: &'static [&'static str]) -> impl Fn(&str) -> Result<String, ValueError> + Clone {
    move |text| {
        let known = words.contains(&text).then(|| text.to_owned());
        known.ok_or_else(|| ValueError::Invalid(format!("invalid value {text:?}")))
    }
}

/// Bytes as a whole number with an optional unit: `1024`, `8GiB`, `2GB`.
pub(super) fn size<T: TryFrom<i128>>(text: &str) -> Result<T, ValueError> {
    let digits = text.trim_end_matches(char::is_alphabetic);
    let number: i128 = digits.parse().map_err(|_| ValueError::Syntax)?;
    let unit = match &text[digits.len()..] {
        "" | "B" => 1,
        "KiB" => 1 << 10,
        "MiB" => 1 << 20,
        "GiB" => 1 << 30,
        "TiB" => 1 << 40,
        "kB" | "KB" => 1_000,
        "MB" => 1_000_000,
        "GB" => 1_000_000_000,
        "TB" => 1_000_000_000_000,
        _ => return Err(ValueError::Invalid("the unit must be KiB, MiB, GiB, TiB, kB, MB, GB or TB".into())),
    };
    number.saturating_mul(unit).try_into().map_err(|_| ValueError::Syntax)
}

/// Bytes as a whole number with an optional unit, as in the flags.
#[must_use]
pub fn parse_size(text: &str) -> Option<u64> {
    size(text).ok()
}

pub(super) fn milliseconds(text: &str) -> Result<u64, ValueError> {
    count_of(Duration::from_millis(1), text)
}

pub(super) fn seconds(text: &str) -> Result<u64, ValueError> {
    count_of(Duration::from_secs(1), text)
}

/// A number of `unit`s, written as that number or as a duration.
fn count_of(unit: Duration, text: &str) -> Result<u64, ValueError> {
    text.parse().or_else(|_| {
        let nanos = duration(text)?.as_nanos();
        if !nanos.is_multiple_of(unit.as_nanos()) {
            return Err(ValueError::Invalid(format!("must be a multiple of {unit:?}")));
        }
        u64::try_from(nanos / unit.as_nanos()).map_err(|_| ValueError::Syntax)
    })
}

pub(super) fn duration(text: &str) -> Result<Duration, ValueError> {
    parse_duration(text).ok_or(ValueError::Syntax)
}

/// For a flag that only Quorate has, so that the error need not be that of etcd.
pub(super) fn own_duration(text: &str) -> Result<Duration, ValueError> {
    const EXPECTED: &str = "expected a duration with the unit h, m or s, such as 168h for 7 days";
    parse_duration(text).ok_or_else(|| ValueError::Invalid(EXPECTED.into()))
}

/// Go's `strconv.ParseBool`.
#[must_use]
pub fn parse_boolean(text: &str) -> Option<bool> {
    boolean(text).ok()
}

pub(super) fn boolean(text: &str) -> Result<bool, ValueError> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(ValueError::Boolean),
    }
}

/// Go's `time.ParseDuration` without signs: `1h30m`, `100ms`, `1.5s`, `0`.
#[must_use]
pub fn parse_duration(text: &str) -> Option<Duration> {
    if text == "0" {
        return Some(Duration::ZERO);
    }
    let mut rest = text;
    let mut nanos: u128 = 0;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let (number, tail) = rest.split_at(digits);
        let unit_end = tail.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(tail.len());
        let (unit, tail) = tail.split_at(unit_end);
        let unit: u128 = match unit {
            "ns" => 1,
            "us" | "µs" | "μs" => 1_000,
            "ms" => 1_000_000,
            "s" => 1_000_000_000,
            "m" => 60_000_000_000,
            "h" => 3_600_000_000_000,
            _ => return None,
        };
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if (whole.is_empty() && fraction.is_empty()) || fraction.contains('.') || fraction.len() > 12 {
            return None;
        }
        let whole: u128 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
        let part: u128 = if fraction.is_empty() { 0 } else { fraction.parse().ok()? };
        let scale = 10_u128.pow(u32::try_from(fraction.len()).ok()?);
        nanos = nanos.checked_add(whole.checked_mul(unit)?)?.checked_add(part * unit / scale)?;
        rest = tail;
    }
    (!text.is_empty()).then_some(())?;
    Some(Duration::from_nanos(u64::try_from(nanos).ok()?))
}
