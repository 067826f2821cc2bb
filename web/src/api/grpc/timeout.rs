//! Parses the header `grpc-timeout`: a number and a unit.

use crate::api_error::ApiError;
use std::{str, time::Duration};

pub(crate) const HEADER: &str = "grpc-timeout";
/// Maximum number of digits (gRPC over HTTP/2, "Timeout").
const DIGITS_MAX: usize = 8;

/// Parses the timeout of a gRPC request. The errors are those of gRPC's server in Go.
pub(crate) fn of_grpc(value: &[u8]) -> Result<Duration, ApiError> {
    let text = || String::from_utf8_lossy(value);
    let malformed = |why: &str| ApiError::MalformedTimeout(format!("transport: timeout {why}: {:?}", text()));
    let (digits, unit) = match value.split_last() {
        Some((unit, digits)) if !digits.is_empty() => (digits, unit),
        _ => return Err(malformed("string is too short")),
    };
    if digits.len() > DIGITS_MAX {
        return Err(malformed("string is too long"));
    }
    let unit = nanos(*unit).ok_or_else(|| malformed("unit is not recognized"))?;
    if !digits.iter().all(u8::is_ascii_digit) {
        let digits = String::from_utf8_lossy(digits);
        return Err(ApiError::MalformedTimeout(format!(
            "strconv.ParseUint: parsing {digits:?}: invalid syntax"
        )));
    }
    Ok(times(digits.iter().fold(0, |amount, digit| amount * 10 + u64::from(digit - b'0')), unit))
}

/// Parses the timeout of a request to the gateway, which accepts any number. 0 means no timeout, and a
/// negative timeout has already passed.
pub(crate) fn of_gateway(value: &[u8]) -> Result<Option<Duration>, ApiError> {
    let parsed = value.split_last().and_then(|(unit, number)| {
        let number: i64 = str::from_utf8(number).ok()?.parse().ok()?;
        Some((number, nanos(*unit)?))
    });
    let (number, unit) =
        parsed.ok_or_else(|| ApiError::InvalidTimeout(String::from_utf8_lossy(value).into_owned()))?;
    Ok((number != 0).then(|| times(u64::try_from(number).unwrap_or(0), unit)))
}

/// Length of a unit in nanoseconds.
const fn nanos(unit: u8) -> Option<u64> {
    Some(match unit {
        b'H' => 3_600_000_000_000,
        b'M' => 60_000_000_000,
        b'S' => 1_000_000_000,
        b'm' => 1_000_000,
        b'u' => 1_000,
        b'n' => 1,
        _ => return None,
    })
}

/// The result is at most 584 years.
const fn times(amount: u64, unit: u64) -> Duration {
    Duration::from_nanos(amount.saturating_mul(unit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grpc_timeouts_are_digits_and_a_unit() {
        assert_eq!(of_grpc(b"5S"), Ok(Duration::from_secs(5)));
        assert_eq!(of_grpc(b"250m"), Ok(Duration::from_millis(250)));
        assert_eq!(of_grpc(b"0n"), Ok(Duration::ZERO));
        assert_eq!(of_grpc(b"99999999H"), Ok(Duration::from_nanos(u64::MAX)));
        for wrong in [b"".as_slice(), b"S", b"5", b"5s", b"-5S", b"+5S", b"123456789S", b"\xffS", b"5\xff"] {
            assert!(matches!(of_grpc(wrong), Err(ApiError::MalformedTimeout(_))), "{wrong:?}");
        }
    }

    #[test]
    fn the_gateway_accepts_zero_and_negative_timeouts() {
        assert_eq!(of_gateway(b"123456789S"), Ok(Some(Duration::from_secs(123_456_789))));
        assert_eq!(of_gateway(b"0S"), Ok(None));
        assert_eq!(of_gateway(b"-5S"), Ok(Some(Duration::ZERO)));
        for wrong in [b"".as_slice(), b"S", b"5", b"5s", b"99999999999999999999S", b"\xffS"] {
            assert!(matches!(of_gateway(wrong), Err(ApiError::InvalidTimeout(_))), "{wrong:?}");
        }
    }
}
