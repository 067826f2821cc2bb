//! The names of the objects. They describe the content, so a listing shows which objects a moment needs.
//!
//! ```text
//!  LINEAGE-BEGAN/snapshot-TIME-RUN-PARTS-REVISION-..         the end of a snapshot in etcd's format, written last
//!                part-TIME-RUN-NUMBER                        the earlier bytes of a large snapshot
//!                changes-FROM-UNTIL-RUN-AFTER-LAST-SAMPLED   the revisions after AFTER, up to LAST
//!                samples-FROM-UNTIL-RUN-AFTER-LAST-0         the samples after the time AFTER, up to LAST
//!                key-ID-MASTER-COPY                          an encrypted data key
//!                verified-SNAPSHOT-TIME, disputed-STAMP      marks without content
//! ```
//!
//! Each session draws its own RUN, so two writers never replace each other's data. Other names are ignored.

use quorate_core::types::{LineageId, Revision, WallMs};
use quorate_etcd::{Base, Confirmation};
use std::fmt;

/// A lineage has a second folder only if its data may not continue the first one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Folder {
    /// See [`quorate_core::cluster::backup::Branch::began`].
    pub began: u64,
    pub lineage: LineageId,
}

/// Consecutive records of one run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Segment {
    /// If so, `after` and `last` are times of samples. Otherwise, they are revisions.
    pub has_samples: bool,
    pub run: u64,
    pub from: WallMs,
    pub until: WallMs,
    pub after: u64,
    pub last: u64,
    /// The time of the last sample before the end of these changes. It reveals a missing sample.
    pub sampled: WallMs,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Snapshot {
    pub run: u64,
    /// The number of objects before the last one.
    pub parts: u64,
    pub base: Base,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Name {
    Segment(Segment),
    Snapshot(Snapshot),
    Part {
        time: WallMs,
        run: u64,
        number: u64,
    },
    Key {
        id: u64,
        master: u64,
        copy: u64,
    },
    Verified {
        snapshot: WallMs,
        time: WallMs,
    },
    Disputed(WallMs),
    /// A file that is being written.
    Unfinished(WallMs, u64),
}

impl Folder {
    pub fn parse(text: &str) -> Option<Self> {
        let (lineage, began) = text.split_once('-')?;
        let folder =
            Self { lineage: LineageId(u64::from_str_radix(lineage, 16).ok()?), began: began.parse().ok()? };
        (folder.to_string() == text).then_some(folder)
    }
}

impl fmt::Display for Folder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.lineage, self.began)
    }
}

impl Segment {
    pub const fn after_revision(&self) -> Revision {
        Revision(self.after.cast_signed())
    }

    pub const fn last_revision(&self) -> Revision {
        Revision(self.last.cast_signed())
    }

    pub fn is_same_run(&self, other: &Self) -> bool {
        (self.has_samples, self.run) == (other.has_samples, other.run)
    }

    /// Whether `other` was merged into this segment.
    pub fn covers(&self, other: &Self) -> bool {
        self != other && self.is_same_run(other) && self.from <= other.from && other.until <= self.until
    }
}

impl Snapshot {
    /// The object with a number from 0 to `parts`.
    pub const fn object(self, number: u64) -> Name {
        if number == self.parts {
            Name::Snapshot(self)
        } else {
            Name::Part { time: self.base.time, run: self.run, number }
        }
    }
}

impl Name {
    pub fn parse(text: &str) -> Option<Self> {
        let (kind, numbers) = text.split_once('-')?;
        let numbers: Vec<u64> =
            numbers.split('-').map(|number| number.parse().ok()).collect::<Option<_>>()?;
        let name = match (kind, &numbers[..]) {
            ("changes" | "samples", &[from, until, run, after, last, sampled]) => {
                let [from, until, sampled] = [from, until, sampled].map(WallMs);
                Self::Segment(Segment {
                    has_samples: kind == "samples",
                    run,
                    from,
                    until,
                    after,
                    last,
                    sampled,
                })
            }
            ("snapshot", &[time, run, parts, revision, first, status, unversioned, until, reached]) => {
                let [revision, compact_revision, reached] =
                    [revision, first, reached].map(|number| Revision(number.cast_signed()));
                let time = WallMs(time);
                let previous_until = Confirmation { time: WallMs(until), revision: reached };
                let base = Base {
                    revision,
                    compact_revision,
                    time,
                    verified: None,
                    status,
                    unversioned,
                    previous_until,
                };
                Self::Snapshot(Snapshot { run, parts, base })
            }
            ("part", &[time, run, number]) => Self::Part { time: WallMs(time), run, number },
            ("key", &[id, master, copy]) => Self::Key { id, master, copy },
            ("verified", &[snapshot, time]) => {
                Self::Verified { snapshot: WallMs(snapshot), time: WallMs(time) }
            }
            ("disputed", &[stamp]) => Self::Disputed(WallMs(stamp)),
            ("unfinished", &[time, id]) => Self::Unfinished(WallMs(time), id),
            _ => return None,
        };
        (name.to_string() == text).then_some(name)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Segment(Segment { has_samples, run, from, until, after, last, sampled }) => {
                let kind = if has_samples { "samples" } else { "changes" };
                write!(f, "{kind}-{}-{}-{run}-{after}-{last}-{}", from.0, until.0, sampled.0)
            }
            Self::Snapshot(Snapshot { run, parts, base }) => {
                let Base { time, revision, status, unversioned, previous_until: until, .. } = base;
                write!(f, "snapshot-{}-{run}-{parts}-{revision}-{}", time.0, base.first())?;
                write!(f, "-{status}-{unversioned}-{}-{}", until.time.0, until.revision)
            }
            Self::Part { time, run, number } => write!(f, "part-{}-{run}-{number}", time.0),
            Self::Key { id, master, copy } => write!(f, "key-{id}-{master}-{copy}"),
            Self::Verified { snapshot, time } => write!(f, "verified-{}-{}", snapshot.0, time.0),
            Self::Disputed(stamp) => write!(f, "disputed-{}", stamp.0),
            Self::Unfinished(time, id) => write!(f, "unfinished-{}-{id}", time.0),
        }
    }
}
