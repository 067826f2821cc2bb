//! The plan of a run as data: the number of members, the faults with their times and, if wanted, every step
//! of the clients. A run only executes its schedule, so it can be saved as text, edited and shrunk.
//!
//! The text is JSON with one object per line: first the run, then its faults and client steps in order of
//! time. Lines that begin with `#` are comments.
//!
//! ```text
//! {"seed":7,"members":3,"chaos_end_ms":46000}
//! {"at_ms":5000,"fault":{"Kill":{"member":1,"down_ms":300,"at_write":true}}}
//! {"at_ns":600000,"client":2,"action":{"Call":{"member":0,"op":201,"request":{"LeaseRevoke":{"lease":5}}}}}
//! ```

use crate::clients::script::ScriptStep;
use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::hash::Hash128;
use crate::engine::network::MEMBERS_MAX;
use crate::engine::randomness::{Purpose, Rng};
use crate::faults::Fault;
use crate::faults::inject::Inject;
use crate::setting::machines::Machines;
use crate::setting::mix::Mix;
use crate::setting::outline::{Outline, Stories};
use crate::setting::parameters::Parameters;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::hash::Hasher as _;
use std::path::Path;

/// The maximum drift of a clock from true time, in millionths.
pub const DRIFT_PPM_MAX: u64 = 900_000;
/// No fault begins earlier.
pub const CHAOS_BEGIN_MS: u64 = 2_000;
/// The drift that checks must tolerate even if no clock drifts.
pub const DRIFT_PPM_MIN: u64 = 100_000;

impl Fault {
    /// The member that the fault names.
    fn member(&self) -> Option<usize> {
        ["member", "middle", "first", "target", "spared"]
            .into_iter()
            .find_map(|name| self.field(name))
            .map(|member| member as usize)
    }

    /// The number in a field of the fault.
    pub fn field(&self, name: &str) -> Option<u64> {
        serde_json::to_value(self).expect("plain data").as_object()?.values().next()?.get(name)?.as_u64()
    }

    /// Whether a member may lose its log or its state for good.
    pub fn may_lose_data(&self) -> bool {
        self.condemns().is_some()
            || matches!(self, Self::Reconfigure(_) | Self::Mislay(_) | Self::AutoJoin(_))
    }
}

/// A fault and its time.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScheduledFault {
    pub at_ms: u64,
    pub fault: Fault,
}

/// See [`Schedule::slow_return`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SlowReturn {
    pub member: usize,
    /// How long the transfer of a whole state takes.
    pub state_ms: u64,
    /// Latency in one direction, in addition to the time that the bytes take.
    pub delay_ms: u64,
}

/// The schedule of a run. `seed` also seeds everything random that the schedule does not fix.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    pub seed: u64,
    /// The seed that draws the parameters (timeouts, limits, load), if it is not `seed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parameters_of: Option<u64>,
    pub members: usize,
    /// All faults end at this time.
    pub chaos_end_ms: u64,
    /// A network cut or an illness after the other faults have ended. The healthy and connected members must stay
    /// available until it is healed, too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standing_cut: Option<Fault>,
    /// A member that misses the last writes and restarts after clients have stopped, when the entries that it
    /// needs may be released everywhere.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub late_return: Option<usize>,
    /// A member with a slow link that is down for long and catches up while clients continue to write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slow_return: Option<SlowReturn>,
    /// When a majority of the voters loses its disks for good. See [`crate::run::recovery`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_quorum_ms: Option<u64>,
    /// Members keep so little of the log that a member needs a snapshot after any pause.
    #[serde(default, skip_serializing_if = "is_default")]
    pub short_log: bool,
    /// An operator changes users and roles, and enables and disables authentication, while clients continue.
    #[serde(default, skip_serializing_if = "is_default")]
    pub authenticates: bool,
    /// The run ends with a measurement of latencies and with maintenance. See [`crate::run::latency`] and
    /// [`crate::run::maintenance`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub measures_latency: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub mix: Mix,
    #[serde(default, skip_serializing_if = "is_default")]
    pub machines: Machines,
    /// The mutant that this schedule finds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mutant: Option<String>,

    /// The run ends at this time. Set only while a failing run is repeated many times.
    #[serde(skip)]
    pub horizon: Option<Nanos>,
    /// Set in the schedule of a world for stories, see [`Self::story_worlds`].
    #[serde(skip)]
    pub stories: Option<Stories>,
    /// Clients execute `steps` and nothing else.
    #[serde(default, skip_serializing_if = "is_default")]
    pub scripted: bool,
    #[serde(skip)]
    pub faults: Vec<ScheduledFault>,
    #[serde(skip)]
    pub steps: Vec<ScriptStep>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Schedule {
    /// Whether the members change.
    pub fn reconfigures(&self) -> bool {
        self.outline().reconfigures
    }

    /// Whether the run has no standing cut yet, and nothing that would excuse a failed write during one.
    pub fn can_have_standing_cut(&self) -> bool {
        self.standing_cut.is_none()
            && self.lost_quorum_ms.is_none()
            && !self.reconfigures()
            && self.parameters().member.quota_bytes.is_none()
    }

    pub fn outline(&self) -> Outline {
        let mut outline = Outline {
            seed: self.seed,
            parameters_of: self.parameters_of.unwrap_or(self.seed),
            members: self.members,
            chaos_end: self.chaos_end_ms * MILLISECOND,
            mix: self.mix,
            machines: self.machines,
            authenticates: self.authenticates,
            reconfigures: self.stories.is_some(),
            stories: self.stories,
            tiny: false,
            short_log: self.short_log,
            has_standing_cut: self.standing_cut.is_some(),
            has_slow_return: self.slow_return.is_some(),
            loses_quorum: self.lost_quorum_ms.is_some(),
            measures_latency: self.measures_latency,
            drift_ppm: DRIFT_PPM_MIN,
            condemned: self.faults.iter().filter_map(|item| item.fault.condemns()).collect(),
        };
        self.faults.iter().for_each(|item| item.fault.outline(&mut outline));
        outline
    }

    pub fn parameters(&self) -> Parameters {
        Parameters::draw(&self.outline())
    }

    /// Adds a fault of a random member to `permille` of a thousand runs. Each class of faults has its own
    /// random numbers, so a new fault does not change the others.
    pub(crate) fn add_to_some<F: Inject + Into<Fault>>(
        &mut self,
        permille: u64,
        fault: fn(usize, &mut Rng) -> F,
    ) {
        let mut stream = Hash128::default();
        stream.mix_bytes(F::CLASS.name.as_bytes());
        let mut rng = Rng::new(self.seed, Purpose::Schedule, stream.finish());
        if rng.permille(permille) {
            let at_ms = rng.between(CHAOS_BEGIN_MS, self.chaos_end_ms - 4_000);
            let member = rng.below(self.members as u64) as usize;
            self.faults.push(ScheduledFault { at_ms, fault: fault(member, &mut rng).into() });
        }
    }

    /// One line for the run, then one for each fault and client step.
    pub fn to_text(&self) -> String {
        let line = |value: Result<String, serde_json::Error>| value.expect("plain data");
        let faults =
            self.faults.iter().map(|item| (item.at_ms * MILLISECOND, line(serde_json::to_string(item))));
        let steps = self.steps.iter().map(|act| (act.at_ns, line(serde_json::to_string(act))));
        let mut lines: Vec<(Nanos, String)> = faults.chain(steps).collect();
        lines.sort_by_key(|(at, _)| *at);
        lines.insert(0, (0, line(serde_json::to_string(self))));
        lines.into_iter().map(|(_, line)| line + "\n").collect()
    }

    /// Parses the output of [`Self::to_text`]. Skips empty lines and lines that begin with `#`.
    pub fn from_text(text: &str) -> Result<Self, String> {
        let mut lines = text
            .lines()
            .enumerate()
            .map(|(at, line)| (at + 1, line.trim()))
            .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let bad = |at: usize, error: serde_json::Error| format!("line {at}: {error}");
        let (at, first) = lines.next().ok_or("the file is empty")?;
        let mut schedule: Self = serde_json::from_str(first).map_err(|error| bad(at, error))?;
        for (at, line) in lines {
            let value: Value = serde_json::from_str(line).map_err(|error| bad(at, error))?;
            if value.get("fault").is_some() {
                schedule.faults.push(serde_json::from_value(value).map_err(|error| bad(at, error))?);
            } else {
                schedule.steps.push(serde_json::from_value(value).map_err(|error| bad(at, error))?);
            }
        }
        schedule.check()?;
        Ok(schedule)
    }

    /// # Errors
    /// The file cannot be read, or is not a valid schedule.
    pub fn load(path: &Path) -> Result<Self, String> {
        let text = std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?;
        Self::from_text(&text).map_err(|error| format!("{}: {error}", path.display()))
    }

    /// A schedule written by hand may name members that do not exist.
    fn check(&self) -> Result<(), String> {
        if !matches!(self.members, 1..=5) {
            return Err(format!("members must be 1 to 5, not {}", self.members));
        }
        if !self.steps.is_empty() && !self.scripted {
            return Err("client steps need a run that is `scripted`".into());
        }
        if self.faults.iter().any(|item| matches!(item.fault, Fault::Ill(_))) {
            return Err("the fault `Ill` must be the `standing_cut` of the run".into());
        }
        let faults = || self.faults.iter().map(|item| &item.fault).chain(&self.standing_cut);
        let drift_ppm = self.outline().drift_ppm;
        if drift_ppm > DRIFT_PPM_MAX {
            return Err(format!("clocks can drift by at most {DRIFT_PPM_MAX} ppm, not by {drift_ppm}"));
        }
        let named = faults().filter_map(Fault::member);
        let named = named
            .chain(self.steps.iter().filter_map(ScriptStep::member))
            .chain(self.late_return)
            .chain(self.slow_return.map(|slow| slow.member));
        let most = if self.reconfigures() { MEMBERS_MAX } else { self.members };
        match named.max() {
            Some(member) if member >= most => {
                Err(format!("there is no member {member}: there are {most}, counted from 0"))
            }
            _ => Ok(()),
        }
    }
}
