//! A world that continues after a lost quorum ([`crate::faults::lost_quorum`]). Survivors that were left
//! behind return with their old data and flags. Another process starts on a copy of the chosen survivor's old
//! data. None of them may get a connection to a member of the new cluster, and a member that was left behind
//! must stop.

use crate::checks::invariants::Checker;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::event::Event;
use crate::engine::randomness::Rng;
use crate::engine::world::World;
use crate::faults::schedule::FaultClass;
use crate::member::connections::Connections;
use quorate_core::cluster::feature_level::FeatureLevel;
use quorate_core::command::{Command, decode_with_header};
use quorate_core::types::{LogIndex, Revision};

/// Pause before the copy tries again to connect.
const COPY_PAUSE: Nanos = 2 * SECOND;

#[derive(Debug)]
pub(crate) struct Continued {
    /// The feature level of the release that all members run.
    pub(crate) release: FeatureLevel,
    /// The newest revision that a client may have seen before the loss.
    newest: Revision,
    survivor: usize,
    /// The end of the survivor's log before and after the operator has changed it.
    ends: (LogIndex, LogIndex),
    has_begun: bool,
    /// A process on a copy of the survivor's data from before the change.
    copy: Option<Connections>,
}

impl Continued {
    pub(crate) const fn new(release: FeatureLevel, newest: Revision) -> Self {
        let ends = (LogIndex(0), LogIndex(0));
        Self { release, newest, survivor: usize::MAX, ends, has_begun: false, copy: None }
    }
}

impl World {
    /// Plans the start of the survivor and of the copy.
    pub(crate) fn begin_continued(
        &mut self,
        survivor: usize,
        ends: (LogIndex, LogIndex),
        copy: Connections,
        rng: &mut Rng,
    ) {
        let continued = self.continued.as_mut().expect("this world continues another");
        (continued.survivor, continued.ends, continued.copy) = (survivor, ends, Some(copy));
        let incarnation = self.members[survivor].incarnation;
        let start = rng.between(100 * MILLISECOND, 2 * SECOND);
        self.after(start, Event::Restart { member: survivor, incarnation });
        self.after(start + rng.between(SECOND, 8 * SECOND), Event::Intrude);
    }

    /// At the first start of the survivor, everything in its old log counts as committed.
    pub(crate) fn inherit_log(&mut self, member: usize) {
        let continued = self.continued.as_mut().filter(|world| world.survivor == member && !world.has_begun);
        let Some(continued) = continued else { return };
        continued.has_begun = true;
        let end = continued.ends.0;
        self.checks.inherit(member, end);
        for index in (1..=end.0).map(LogIndex) {
            let Some((term, request, command)) = self.checks.committed_command(index) else { continue };
            let Ok((command, header)) = decode_with_header(command) else { continue };
            if !self.on_committed_for_auth(index, header.caller, &command) {
                continue;
            }
            self.leases.inherit(index, term, &command);
            if let Command::Compact(compact) = command
                && !self.sessions.proposed.contains_key(&request)
            {
                self.record_auto_compaction(request, compact.revision);
            }
        }
        self.leases.oracle.restarted(self.now);
        self.followed = end;
    }

    /// After the recovery, every revision must be newer than all that clients have seen. Otherwise, one
    /// revision would have two contents.
    pub(crate) fn check_raised_revision(&mut self, member: usize, revision: Revision, applied: LogIndex) {
        let Some(continued) = &self.continued else { return };
        let newest = continued.newest;
        if applied >= continued.ends.1 && revision <= newest && !self.members[member].left_behind {
            self.checks.report(Checker::RevisionMonotone, || {
                format!(
                    "member {member} is at revision {revision} after the recovery, but clients have seen \
                     revision {newest} of the lost cluster"
                )
            });
        }
    }

    /// A process has started on the old copy. Every member of the new cluster must reject it.
    pub(crate) fn on_intrusion(&mut self) {
        let Some(copy) = self.continued.as_mut().and_then(|continued| continued.copy.take()) else { return };
        for member in self.members.alive().collect::<Vec<_>>() {
            match self.check_hello(member, &copy) {
                Ok(()) => self.checks.report(Checker::Membership, || {
                    format!("member {member} accepts a process with the data from before the recovery")
                }),
                Err(error) => {
                    self.trace.log(self.now, || format!("member {member} rejects the old copy: {error}"));
                    self.fault_counters.mattered(FaultClass::LostQuorum);
                }
            }
        }
        self.continued.as_mut().expect("just seen").copy = Some(copy);
        self.after(COPY_PAUSE, Event::Intrude);
    }

    /// A member that was left behind and still runs, although it can reach a member of the new cluster.
    pub(crate) fn running_left_behind(&self) -> Option<String> {
        let reaches = |member: usize| self.members.alive().any(|other| self.knows_address(member, other));
        let is_left = |member: &usize| self.members[*member].left_behind;
        let runs = |member: &usize| self.members[*member].process.is_some();
        let member = (0..self.members.len()).filter(is_left).filter(runs).find(|member| reaches(*member))?;
        Some(format!("member {member} was left behind, but still runs beside the new cluster"))
    }
}
