//! The moments that a restore accepts.

use anyhow::{Context as _, Result};
use quorate_config::flags::parse_duration;
use quorate_core::types::{Revision, WallMs};
use quorate_node::clock::Clock;
use std::fmt;
use time::{OffsetDateTime, format_description::well_known::Rfc3339, macros::format_description};

/// The moment to restore.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Moment {
    Newest,
    Revision(Revision),
    Time(WallMs),
    Point(Point),
}

/// A restore point: a revision, and the time of the snapshot or sample that has the rest of the content.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Point {
    pub revision: Revision,
    pub snapshot: WallMs,
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.revision, self.snapshot.0)
    }
}

impl Moment {
    /// Parses a revision, a restore point, a time in the format of RFC 3339, or a duration before now such as
    /// `5m ago`.
    ///
    /// # Errors
    /// The text has none of these forms.
    pub fn parse(text: &str) -> Result<Self> {
        if let Ok(revision) = text.parse::<i64>()
            && revision > 0
        {
            return Ok(Self::Revision(Revision(revision)));
        }
        if let Some((Ok(revision), Ok(time))) =
            text.split_once('@').map(|(at, time)| (at.parse(), time.parse()))
        {
            return Ok(Self::Point(Point { revision: Revision(revision), snapshot: WallMs(time) }));
        }
        let ago = text.strip_suffix("ago").and_then(|text| parse_duration(text.trim()));
        let time = match ago {
            Some(ago) => Clock.now().wall.0.checked_sub(u64::try_from(ago.as_millis()).unwrap_or(u64::MAX)),
            None => OffsetDateTime::parse(text, &Rfc3339)
                .ok()
                .and_then(|time| u64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok()),
        };
        time.map(|time| Self::Time(WallMs(time)))
            .context(r#"expected a revision, a restore point, a time like 2026-12-24T14:30:00Z, or "5m ago""#)
    }
}

/// Formats a time for people, in UTC.
#[must_use]
pub fn show_time(time: WallMs) -> String {
    let format = format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:3]Z");
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(time.0) * 1_000_000).ok();
    time.and_then(|time| time.format(format).ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_is_a_revision_a_time_or_a_duration() {
        assert_eq!(Moment::parse("4711").unwrap(), Moment::Revision(Revision(4711)));
        assert_eq!(Moment::parse("1970-01-01T01:00:01.5+01:00").unwrap(), Moment::Time(WallMs(1_500)));
        assert!(matches!(Moment::parse("1h30m ago"), Ok(Moment::Time(_))));
        for text in ["", "0", "-1", "yesterday", "ago", "2026-12-24"] {
            assert!(Moment::parse(text).is_err(), "{text}");
        }
    }
}
