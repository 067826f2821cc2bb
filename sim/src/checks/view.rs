//! The view that a check has of the world.

use crate::checks::counters::Counters;
use crate::checks::invariants::Checks;
use crate::engine::clock::Nanos;
use crate::engine::event::Phase;
use crate::engine::parameters::Parameters;
use crate::engine::trace::Trace;
use crate::faults::schedule::Schedule;
use crate::member::host::FaultCounters;
use crate::member::members::Members;
use quorate_core::types::{LogIndex, Revision};

/// With this view, a check can report. It cannot change a member, plan an event or draw from the world.
pub(crate) struct ClusterView<'a> {
    pub now: Nanos,
    pub phase: Phase,
    pub alive_since: Option<Nanos>,
    pub members: &'a Members,
    pub schedule: &'a Schedule,
    pub parameters: &'a Parameters,
    pub trace: &'a Trace,
    pub checks: &'a mut Checks,
    pub fault_counters: &'a mut FaultCounters,
}

/// A member has published a new state.
#[derive(Clone, Copy)]
pub(crate) struct Published {
    pub member: usize,
    pub revision: Revision,
    pub applied: LogIndex,
    pub counters: Counters,
}
