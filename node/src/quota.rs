//! The limits of a prefix as people write them, in `quorate quota set` and in a file with users.

use anyhow::{Context as _, Result, anyhow, ensure};
use quorate_config::{flags::parse_duration, parse_size};
use quorate_core::{command::SizeLimit, kv::quota::PERIOD_MAX_S};
use quorate_web::proto::quoratepb::Quota;

/// A limit that is missing does not apply.
#[derive(Debug, Default)]
pub struct Limits {
    /// Such as `100MiB`.
    pub bytes: Option<String>,
    /// The number of keys.
    pub keys: Option<u64>,
    /// Bytes for a period, such as `10MiB/1m`.
    pub written: Option<String>,
}

impl Limits {
    /// The request that sets these limits.
    ///
    /// # Errors
    /// The first invalid value, with an example of a valid one.
    pub fn of_prefix(&self, prefix: &[u8]) -> Result<Quota> {
        let most = SizeLimit::QUOTA_PREFIX.bytes;
        ensure!(prefix.len() as u64 <= most, "a prefix may have at most {most} bytes");
        let size = |text: &str| {
            parse_size(text)
                .ok_or_else(|| anyhow!("invalid size {text:?}: expected a whole number such as 100MiB"))
        };
        let rate = |text: &str| {
            let (bytes, period) = text.split_once('/').unwrap_or((text, ""));
            let period = parse_duration(period).filter(|period| period.subsec_nanos() == 0);
            let seconds = period.and_then(|period| u32::try_from(period.as_secs()).ok());
            let seconds =
                seconds.filter(|seconds| (1..=PERIOD_MAX_S).contains(seconds)).with_context(|| {
                    format!(
                        "invalid limit {text:?}: expected bytes and a period from 1s to 24h, such as 10MiB/1m"
                    )
                })?;
            anyhow::Ok((size(bytes)?, seconds))
        };
        let (max_written_bytes, period) = self.written.as_deref().map(rate).transpose()?.unzip();
        Ok(Quota {
            prefix: prefix.to_vec().into(),
            max_bytes: self.bytes.as_deref().map(size).transpose()?,
            max_keys: self.keys,
            max_written_bytes,
            period_seconds: period.unwrap_or(0),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(bytes: &str, written: &str) -> Result<Quota> {
        Limits { bytes: Some(bytes.into()), keys: Some(0), written: Some(written.into()) }.of_prefix(b"a/")
    }

    #[test]
    fn sizes_may_have_units_and_a_rate_needs_a_period() {
        let quota = parse("4096", "2MiB/1m30s").unwrap();
        assert_eq!((quota.max_bytes, quota.max_keys), (Some(4_096), Some(0)));
        assert_eq!((quota.max_written_bytes, quota.period_seconds), (Some(2 << 20), 90));
        for wrong in ["-1", "1.5GiB"] {
            assert!(parse(wrong, "1/1s").is_err(), "{wrong}");
        }
        for wrong in ["1MiB", "1MiB/25h", "1/0", "1/1500ms"] {
            assert!(parse("1", wrong).is_err(), "{wrong}");
        }
    }
}
