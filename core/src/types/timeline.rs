//! The times at which a client's request reached each step inside a member.

use crate::types::Monotonic;
use core::time::Duration;

/// Times on the member's clock, as its host passed them in. They show where a slow request waited: in the
/// queue of the log half until `accepted`, for the log until `decided`, and for the state half after that.
/// `None`: the request has not come so far.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Timeline {
    /// The log half took the request out of its queue.
    pub accepted: Option<Monotonic>,
    /// This member learned that a write is committed, or at which index a read may be served.
    pub decided: Option<Monotonic>,
}

impl Timeline {
    /// Begins the timeline of a request that has just left the queue.
    #[must_use]
    pub const fn accepted(at: Monotonic) -> Self {
        Self { accepted: Some(at), decided: None }
    }

    /// Adds the time of the log's decision.
    #[must_use]
    pub const fn decided(self, at: Monotonic) -> Self {
        Self { decided: Some(at), ..self }
    }
}

/// How long a request spent in each phase.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Phases {
    /// In the queue of the log half.
    pub queue: Duration,
    /// A write: until it was replicated to a majority and synced there. A read: until the leader had
    /// confirmed its index.
    pub log: Duration,
    /// A write: until it was applied and its client had the response. A read: until the data was read.
    pub state: Duration,
}

impl Timeline {
    /// The phases of a request that began and ended at these times. Together they last as long as the
    /// request.
    #[must_use]
    pub fn phases(self, begun: Monotonic, ended: Monotonic) -> Phases {
        let accepted = self.accepted.unwrap_or(ended).clamp(begun, ended.max(begun));
        let decided = self.decided.unwrap_or(ended).clamp(accepted, ended.max(accepted));
        Phases { queue: accepted.since(begun), log: decided.since(accepted), state: ended.since(decided) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(ms: u64) -> Monotonic {
        Monotonic(Duration::from_millis(ms))
    }

    fn phases(timeline: Timeline) -> [u128; 3] {
        let Phases { queue, log, state } = timeline.phases(at(100), at(1_000));
        [queue, log, state].map(|phase| phase.as_millis())
    }

    #[test]
    fn phases_add_up_to_the_duration_of_the_request() {
        let accepted = Timeline::accepted(at(110));
        assert_eq!(phases(accepted.decided(at(400))), [10, 290, 600]);
        assert_eq!(phases(accepted), [10, 890, 0], "the log never decided");
        assert_eq!(phases(Timeline::default()), [900, 0, 0], "the request never left the queue");
    }

    #[test]
    fn times_outside_of_the_request_count_as_its_ends() {
        assert_eq!(phases(Timeline::accepted(at(90)).decided(at(2_000))), [0, 900, 0]);
    }
}
