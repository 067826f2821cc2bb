//! The outline of a schedule.

use crate::engine::clock::Nanos;
use crate::setting::machines::Machines;
use crate::setting::mix::Mix;
use std::collections::BTreeSet;

/// On small machines, a KiB stands for a MiB of a real machine.
pub(crate) const SCALE: u64 = 1 << 10;

/// The facts about a schedule that members, clients and checks need. They do not know its faults.
#[derive(Clone, Debug)]
pub struct Outline {
    pub seed: u64,
    /// The seed that draws the parameters.
    pub parameters_of: u64,
    /// The number of founders.
    pub members: usize,
    /// All faults end at this time.
    pub chaos_end: Nanos,
    pub mix: Mix,
    pub machines: Machines,
    pub authenticates: bool,
    /// The members change.
    pub reconfigures: bool,
    /// Windows, batches, segments and slices are tiny.
    pub tiny: bool,
    pub short_log: bool,
    pub has_standing_cut: bool,
    pub has_slow_return: bool,
    pub loses_quorum: bool,
    pub measures_latency: bool,
    /// The drift of clocks that checks must tolerate, in millionths.
    pub drift_ppm: u64,
    /// The members that a fault may put beyond repair.
    pub condemned: BTreeSet<usize>,
    pub stories: Option<Stories>,
}

/// The kinds of worlds for [`crate::faults::stories`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stories {
    Accidents,
    SmallMachines,
}
