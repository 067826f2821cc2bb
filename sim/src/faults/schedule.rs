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

use crate::clients::mix::Mix;
use crate::clients::script::ScriptStep;
use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::listed::listed;
use crate::engine::network::MEMBERS_MAX;
use crate::engine::randomness::Redraw;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::Path;

/// The maximum drift of a clock from true time, in millionths.
pub const DRIFT_PPM_MAX: u64 = 900_000;
const DRIFT_PPM_MIN: u64 = 100_000;

/// A fault. Members are counted from 0.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Fault {
    /// The process dies. Its disk keeps everything that was synced, and some of the other writes, in any
    /// order and possibly torn. `at_write`: not at once, but in the middle of the next write to its log.
    Kill { member: usize, down_ms: u64, at_write: bool },
    /// All processes die at the same moment.
    KillAll { down_ms: u64 },
    /// The next `times` leaders die at most `most_ms` after their election, and only their first few appends
    /// are sent. This produces the case of figure 8 in the Raft paper.
    Storm { times: u64, most_ms: u64 },
    /// The process stops while its clocks continue (SIGSTOP).
    Pause { member: usize, ms: u64 },
    /// All messages to the member are lost (`inbound`), or all messages from it.
    OneWay { member: usize, inbound: bool, ms: u64 },
    /// The members in `side` (one bit each) and all others cannot reach each other.
    Symmetric { side: u64, ms: u64 },
    /// Two halves of the cluster are connected only through one member.
    Bridge { middle: usize, ms: u64 },
    /// Every member reaches only the one in the middle.
    Star { middle: usize, ms: u64 },
    /// The members form a row that starts with `first`: each reaches only its neighbours.
    Chain { first: usize, ms: u64 },
    /// `permille` of a thousand messages are lost.
    Loss { permille: u64, ms: u64 },
    /// `permille` of a thousand messages arrive twice.
    Duplicate { permille: u64, ms: u64 },
    /// Some messages are up to `spread_ms` late, and later ones may overtake them.
    Reorder { permille: u64, spread_ms: u64, ms: u64 },
    /// Some messages are up to `most_ms` late, and hold up the later ones of their connection.
    DelayTail { permille: u64, most_ms: u64, ms: u64 },
    /// Syncs take up to `sync_ms`.
    SlowDisk { member: usize, sync_ms: u64, ms: u64 },
    /// The next sync fails and may lose what it should have synced. The process stops.
    FsyncError { member: usize, down_ms: u64 },
    /// Writes fail until there is space again. The process stops.
    DiskFull { member: usize, ms: u64 },
    /// The process dies, and a bit of its synced log flips.
    BitRot { member: usize, down_ms: u64 },
    /// A bit of the synced log flips while the process runs.
    LogRot { member: usize },
    /// One read of the state store fails, after `reads` successful ones.
    ReadError { member: usize, reads: u64 },
    /// One read of the state store fails that applying the next entries needs.
    ApplyReadError { member: usize },
    /// This many reads of the watch hub fail, at most one in each of its turns.
    HubReadError { member: usize, times: u64 },
    /// A row of the state store is damaged.
    RowRot { member: usize },
    /// A bit flips in memory: of a value, or of the index entry of a key.
    MemoryRot { member: usize, of_value: bool },
    /// The process dies, and a byte in the journal of its state store is damaged, synced or not.
    JournalRot { member: usize, down_ms: u64 },
    /// The process dies, and its state store falls back to the sync before the newest one. `at_release`: not
    /// at once, but directly after the next removal of a segment from its log.
    LoseSync { member: usize, down_ms: u64, at_release: bool },
    /// Both clocks of the member run fast or slow by `ppm` millionths.
    ClockDrift { member: usize, ppm: i64, ms: u64 },
    /// The wall clock is wrong by `wall_ms`.
    ClockOffset { member: usize, wall_ms: i64 },
    /// The wall clock jumps by `wall_ms`.
    ClockStep { member: usize, wall_ms: i64 },
    /// Clients compact to the newest revision while others read and watch around it.
    Compaction { times: u64 },
    /// An operator browses the member and restores a backup of it, see [`crate::checks::inspection`].
    Inspect { member: usize },
    /// Leadership is transferred. If `deaf_ms` is above 0, the old leader receives no messages for that long
    /// and may believe that it still leads.
    Transfer { target: usize, deaf_ms: u64 },
    /// During the next snapshot transfer, sender and receiver cannot reach each other for `ms`.
    SnapshotCut { ms: u64 },
    /// A bit flips in a chunk of the next snapshot transfer.
    SnapshotFlip,
    /// The sender of the next snapshot dies.
    SenderKill { down_ms: u64 },
    /// The receiver of the next snapshot dies in one phase: before it begins, stores rows, syncs, logs the
    /// installation, or switches to the received state, or after the switch.
    ReceiverKill { phase: u64, down_ms: u64 },
    /// An operator changes the members.
    Reconfigure(Change),
    /// Processes join by themselves. `voter` selects one of the current voters, modulo their number.
    AutoJoin { arrival: Arrival, voter: usize },
    /// Windows, batches, segments and slices are tiny in this run.
    Tiny,
    /// All clocks drift, alternately fast and slow, so that leases run at another rate under each new leader.
    LeaseDrift { ppm: u64, ms: u64 },
    /// The wall clock jumps ahead and back, again and again.
    ClockStrobe { member: usize, wall_ms: i64, period_ms: u64, ms: u64 },
    /// Every turn of the process takes `turn_us` longer.
    SlowCpu { member: usize, turn_us: u64, ms: u64 },
    /// Up to `gap_us` pass between the effects of each flush of the log half. Sometimes the process dies in
    /// such a gap.
    Stutter { member: usize, gap_us: u64, ms: u64 },
    /// A scenario, from the next moment at which there is a leader.
    Scenario(Scenario),
    /// The members in `side` (one bit each) die one after another within `within_ms`.
    KillTogether { side: u64, within_ms: u64, down_ms: u64 },
    /// The process dies, its disk is replaced by an empty one, and it restarts under its old id.
    Wipe { member: usize, down_ms: u64 },
    /// The process dies, and for `ms` after its restart some of its files cannot be opened.
    Shortage { member: usize, down_ms: u64, ms: u64 },
    /// The process dies, and an operator moves one of its directories away or replaces it.
    Mislay { member: usize, directory: Directory, down_ms: u64 },
    /// The process dies, and while it is down, an operator starts the member several times on a copy of its
    /// log from before its last start.
    OldCopy { member: usize, down_ms: u64 },
    /// One member receives no messages for `lag_ms`. Then all other members die and lose their state stores.
    LoseStates { spared: usize, lag_ms: u64, down_ms: u64 },
    /// The leader (`leads`) or a follower has lasting trouble. Only for [`Schedule::standing_cut`].
    Ill { illness: Illness, leads: bool },
}

/// The trouble of [`Fault::Ill`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, derive_more::Display)]
pub enum Illness {
    #[display("another program has filled its disk")]
    FullDisk,
    #[display("its state half hangs")]
    StalledApply,
    #[display("its connections for entries are dead, while heartbeats pass")]
    DeadConnection,
    #[display("all messages to it are lost")]
    Deaf,
    #[display("all messages from it are lost")]
    Mute,
}

/// The processes of [`Fault::AutoJoin`]. A disk is lost only if a quorum remains.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Arrival {
    Wiped,
    TwoWiped,
    Damaged,
    /// Their flags list only themselves and the voter.
    TwoNew,
    /// An empty process has the flags of the voter, which keeps running.
    Twin,
}

/// A directory that an operator moves by mistake.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Directory {
    Log,
    /// The log is replaced by a bad copy: a segment is cut short, or two have swapped their names.
    BadLogCopy,
    State,
    /// The state is replaced by its copy from the last start.
    EarlierState,
    /// The state is replaced by that of another member.
    OtherState,
}

/// An order for the operator. `voter` selects one of the current voters, modulo their number.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Change {
    /// Adds a member; `learner`: as a learner, to be promoted later.
    Grow { learner: bool },
    /// Removes a voter.
    Shrink { voter: u64 },
    /// Removes the leader.
    Depose,
    /// Moves a member to another address.
    Move { voter: u64 },
    /// Replaces two voters by two new ones in one change.
    Swap { voter: u64 },
    /// A member loses its disk for good and is replaced by a new member.
    Replace { voter: u64 },
}

/// A class `in Fault` counts the variant of [`Fault`] with the same name.
macro_rules! fault_classes {
    ($($(#[$doc:meta])* $class:ident $(in $fault:ident)?: $condition:literal,)*) => {
        listed! {
            /// Classes in which faults are counted.
            #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, derive_more::Display)]
            pub enum FaultClass { $($(#[$doc])* $class,)* }
        }

        impl FaultClass {
            const fn named_after(fault: &Fault) -> Option<Self> {
                match fault {
                    $($($fault::$class { .. } => Some(Self::$class),)?)*
                    _ => None,
                }
            }

            /// The condition under which an injected fault of this class counts as having had an effect.
            pub const fn mattered_means(self) -> &'static str {
                match self { $(Self::$class => $condition,)* }
            }
        }
    };
}

fault_classes! {
    Kill in Fault: "the member led, or had writes that were not durable",
    /// A kill that left a torn or reordered tail in the log.
    Torn: "recovery truncated a torn tail",
    /// A kill during a write to the log.
    SplitWrite: "the torn write had entries, and the durable write before it their term and vote",
    KillAll in Fault: "a client was waiting for a response",
    Storm in Fault: "it killed two leaders in a row",
    /// A leader killed by a storm while a disk is slow.
    SlowStorm: "a new term or vote waited for a slow disk during the storm",
    Pause in Fault: "the member led, or significant messages waited for it",
    OneWay in Fault: "a significant message between running members was lost",
    Symmetric in Fault: "a significant message between running members was lost",
    Bridge in Fault: "a significant message between running members was lost",
    Star in Fault: "a significant message between running members was lost",
    Chain in Fault: "a significant message between running members was lost",
    Loss in Fault: "a significant message was lost",
    Duplicate in Fault: "a significant message was sent twice to a running member",
    Reorder in Fault: "a significant message overtook an earlier one",
    DelayTail in Fault: "a significant message was late by more than a heartbeat interval",
    SlowDisk in Fault: "a sync that messages waited for took longer than a heartbeat interval",
    FsyncError in Fault: "there were writes that were not synced",
    DiskFull in Fault: "a write was rejected",
    BitRot in Fault: "recovery found the flipped bit and refused to start",
    LogRot in Fault: "the member found the flipped bit and continued without that segment",
    ReadError in Fault: "a member stopped, did not start, or gave up a segment of its log",
    HubReadError in Fault: "the watch hub read from the state store",
    RowRot in Fault: "a member stopped, or rejected its state, because of it",
    MemoryRot in Fault: "the member noticed that its state has diverged",
    JournalRot in Fault: "the state store did not open, or lost batches that were not synced",
    LoseSync in Fault: "the state store fell back to its sync before the newest",
    ClockDrift in Fault: "the role or the leader changed at the drifting member",
    ClockOffset in Fault: "a member with this wall clock became leader and set the cluster time",
    ClockStep in Fault: "a member with this wall clock became leader and set the cluster time",
    Compaction in Fault: "a read or watch was rejected because of the compaction",
    Inspect in Fault: "the member ran with keys, and no fault of the run damages rows or memory",
    Transfer in Fault: "the target was elected",
    Tiny in Fault: "a message or window was full, or the WAL began a new segment",
    /// The quota of the state store is small in this run.
    Quota: "a write was rejected because of the quota",
    /// A member was so far behind that it needed a snapshot.
    Snapshot: "the snapshot was installed",
    SnapshotCut in Fault: "a chunk was in flight",
    SnapshotFlip in Fault: "the receiver noticed the damage and started again",
    SenderKill in Fault: "a chunk was in flight",
    ReceiverKill in Fault: "the receiver reached that phase",
    LeaseDrift in Fault: "a lease expired by a drifting clock",
    ClockStrobe in Fault: "a member with this wall clock became leader and set the cluster time",
    SlowCpu in Fault: "the log half had more inputs than it processes in one turn",
    Stutter in Fault: "the process died between two effects of one flush",
    RivalChanges: "the second leader was cut off with its change",
    TwoVotes: "the second vote waited for the sync of the first",
    LateAcks: "the old leader was elected again and got them",
    LateForwards: "a forwarded request was kept",
    OldReplies: "a reply met a new request with its number",
    DeposedRead: "the old leader got the read after the new one was elected",
    KillTogether in Fault: "two of the members had writes that were not durable",
    Wipe in Fault: "the other members rejected it",
    Shortage in Fault: "a member refused to start and kept its data",
    Mislay in Fault: "the member refused to start, or asked for another state",
    OldCopy in Fault: "the other members rejected a process on the copy",
    LoseStates in Fault: "all members without a state had a longer log than the spared one",
    Ill in Fault: "the other members were a healthy majority",
    /// A member missed the last writes and restarted after clients had stopped.
    LateReturn: "the missing entries were released everywhere, so the member received a snapshot",
    /// A member with a slow link caught up while clients continued to write.
    SlowReturn: "the member received a snapshot",
    /// Members were added, promoted or removed.
    Reconfigure in Fault: "a membership change was committed while a link between members was cut",
    Move: "the new address was committed",
    Swap: "the joint configuration was committed",
    Replace: "the lost member was removed",
    AutoJoin in Fault: "a new member became a voter by itself",
    /// A majority of the voters lost its disks for good, and the best survivor continued alone.
    LostQuorum: "the new cluster rejected a process with the data of the lost one",
}

impl FaultClass {
    pub const fn is_cut(self) -> bool {
        matches!(
            self,
            Self::OneWay | Self::Symmetric | Self::Bridge | Self::Star | Self::Chain | Self::SnapshotCut
        )
    }

    pub const fn is_of_snapshots(self) -> bool {
        matches!(self, Self::SnapshotCut | Self::SnapshotFlip | Self::SenderKill | Self::ReceiverKill)
    }
}

impl Fault {
    pub const fn class(&self) -> FaultClass {
        match self {
            Self::ApplyReadError { .. } => FaultClass::ReadError,
            Self::Reconfigure(Change::Move { .. }) => FaultClass::Move,
            Self::Reconfigure(Change::Swap { .. }) => FaultClass::Swap,
            Self::Reconfigure(Change::Replace { .. }) => FaultClass::Replace,
            Self::Scenario(scenario) => scenario.class(),
            _ => FaultClass::named_after(self).expect("each other fault has a class with its name"),
        }
    }

    /// The member that the fault names.
    fn member(&self) -> Option<usize> {
        let value = serde_json::to_value(self).expect("plain data");
        let fields = value.as_object()?.values().next()?;
        let names = ["member", "middle", "first", "target", "spared"];
        names.into_iter().find_map(|name| fields.get(name)?.as_u64()).map(|member| member as usize)
    }

    /// The drift of clocks that the fault causes, in millionths.
    pub const fn drift_ppm(&self) -> u64 {
        match *self {
            Self::ClockDrift { ppm, .. } => ppm.unsigned_abs(),
            Self::LeaseDrift { ppm, .. } => ppm,
            _ => 0,
        }
    }

    /// Whether a member may lose its log or its state for good.
    pub const fn may_lose_data(&self) -> bool {
        self.condemns().is_some()
            || matches!(self, Self::Reconfigure(_) | Self::Mislay { .. } | Self::AutoJoin { .. })
    }

    /// The member that the fault may put beyond repair.
    pub const fn condemns(&self) -> Option<usize> {
        match *self {
            // The operator moves the directory back.
            Self::Mislay { directory: Directory::Log | Directory::BadLogCopy, .. } => None,
            Self::BitRot { member, .. }
            | Self::Mislay { member, .. }
            | Self::LogRot { member }
            | Self::RowRot { member }
            | Self::MemoryRot { member, .. }
            | Self::JournalRot { member, .. }
            | Self::Wipe { member, .. } => Some(member),
            _ => None,
        }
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
    /// When a majority of the voters loses its disks for good. See [`crate::faults::lost_quorum`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_quorum_ms: Option<u64>,
    /// Members keep so little of the log that a member needs a snapshot after any pause.
    #[serde(default, skip_serializing_if = "is_default")]
    pub short_log: bool,
    /// An operator changes users and roles, and enables and disables authentication, while clients continue.
    #[serde(default, skip_serializing_if = "is_default")]
    pub authenticates: bool,
    /// The run ends with a measurement of latencies and with maintenance. See [`crate::checks::latency`] and
    /// [`crate::checks::maintenance`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub measures_latency: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub mix: Mix,
    /// The mutant that this schedule finds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mutant: Option<String>,
    /// Set only while [`crate::report::odds`] repeats a run.
    #[serde(skip)]
    pub redraw: Option<Redraw>,
    /// The run ends at this time. Set only while a failing run is repeated many times.
    #[serde(skip)]
    pub horizon: Option<Nanos>,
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
        self.faults.iter().any(|item| matches!(item.fault, Fault::Reconfigure(_) | Fault::AutoJoin { .. }))
    }

    /// The drift that checks must tolerate, in millionths, also if no clock drifts in this run.
    pub fn drift_ppm(&self) -> u64 {
        let drifts = self.faults.iter().map(|item| item.fault.drift_ppm());
        drifts.max().unwrap_or(0).max(DRIFT_PPM_MIN)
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
        if self.faults.iter().any(|item| matches!(item.fault, Fault::Ill { .. })) {
            return Err("the fault `Ill` must be the `standing_cut` of the run".into());
        }
        let faults = || self.faults.iter().map(|item| &item.fault).chain(&self.standing_cut);
        if let Some(fault) = faults().find(|fault| fault.drift_ppm() > DRIFT_PPM_MAX) {
            return Err(format!("clocks can drift by at most {DRIFT_PPM_MAX} ppm: {fault:?}"));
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

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Scenario {
    /// Two leaders in a row are each cut off and asked to remove a member. With four voters, the quorums of
    /// the two results do not overlap. `removes_itself`: the first leader is asked to remove itself.
    RivalChanges { removes_itself: bool },
    /// A member votes again while the sync of its first vote stalls, and dies before the second is durable.
    TwoVotes,
    /// A leader loses its uncommitted entries, leads again, and gets the acknowledgements of its earlier
    /// term.
    LateAcks,
    /// Copies of forwarded requests arrive seconds later.
    LateForwards,
    /// A follower restarts twice, and gets the replies to its earlier process when it uses their numbers
    /// again.
    OldReplies,
    /// A leader begins a round of reads and is replaced without knowing it. It gets another read, and then
    /// the responses to the round.
    DeposedRead,
}

impl Scenario {
    pub const fn class(self) -> FaultClass {
        match self {
            Self::RivalChanges { .. } => FaultClass::RivalChanges,
            Self::TwoVotes => FaultClass::TwoVotes,
            Self::LateAcks => FaultClass::LateAcks,
            Self::LateForwards => FaultClass::LateForwards,
            Self::OldReplies => FaultClass::OldReplies,
            Self::DeposedRead => FaultClass::DeposedRead,
        }
    }
}
