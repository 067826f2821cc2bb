//! Counts how often faults were injected, and how often they had an effect.

use crate::engine::situations::Situation;
use quorate_testkit::{BAD_CHECKSUM, READ_ERROR};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// A class in which faults are counted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, derive_more::Display)]
#[display("{name}")]
pub struct FaultClass {
    pub name: &'static str,
    /// The condition under which an injected fault of this class counts as having had an effect.
    pub mattered_means: &'static str,
}

macro_rules! shared_classes {
    ($($(#[$doc:meta])* $class:ident: $condition:literal,)*) => {
        #[expect(non_upper_case_globals, reason = "a class has the name of its fault")]
        impl FaultClass {
            $($(#[$doc])* pub const $class: Self = Self::new(stringify!($class), $condition);)*

            /// The classes that are counted outside the file of their fault. Other faults define their own.
            pub const SHARED: &[Self] = &[$(Self::$class),*];
        }
    };
}

shared_classes! {
    Kill: "the member led, or had writes that were not durable",
    /// A kill that left a torn or reordered tail in the log.
    Torn: "recovery truncated a torn tail",
    /// A kill during a write to the log.
    SplitWrite: "the torn write had entries, and the durable write before it their term and vote",
    KillAll: "a client was waiting for a response",
    Storm: "it killed two leaders in a row",
    /// A leader killed by a storm while a disk is slow.
    SlowStorm: "a new term or vote waited for a slow disk during the storm",
    Pause: "the member led, or significant messages waited for it",
    OneWay: "a significant message between running members was lost",
    Symmetric: "a significant message between running members was lost",
    Bridge: "a significant message between running members was lost",
    Star: "a significant message between running members was lost",
    Chain: "a significant message between running members was lost",
    Loss: "a significant message was lost",
    Duplicate: "a significant message was sent twice to a running member",
    Reorder: "a significant message overtook an earlier one",
    DelayTail: "a significant message was late by more than a heartbeat interval",
    SlowDisk: "a sync that messages waited for took longer than a heartbeat interval",
    FsyncError: "there were writes that were not synced",
    DiskFull: "a write was rejected",
    BitRot: "recovery found the flipped bit and refused to start",
    LogRot: "the member found the flipped bit and continued without that segment",
    ReadError: "a member stopped, did not start, or gave up a segment of its log",
    HubReadError: "the watch hub read from the state store",
    RowRot: "a member stopped, or rejected its state, because of it",
    MemoryRot: "the member noticed that its state has diverged",
    JournalRot: "the state store did not open, or lost batches that were not synced",
    LoseSync: "the state store fell back to its sync before the newest",
    ClockDrift: "the role or the leader changed at the drifting member",
    ClockOffset: "a member with this wall clock became leader and set the cluster time",
    ClockStep: "a member with this wall clock became leader and set the cluster time",
    Compaction: "a read or watch was rejected because of the compaction",
    Inspect: "the member ran with keys, and had no damage in rows or memory",
    Transfer: "the target was elected",
    Tiny: "a message or window was full, or the WAL began a new segment",
    /// The quota of the state store is small in this run.
    Quota: "a write was rejected because of the quota",
    /// A member was so far behind that it needed a snapshot.
    Snapshot: "the snapshot was installed",
    SnapshotCut: "a chunk was in flight",
    SnapshotFlip: "the receiver noticed the damage and started again",
    SenderKill: "a chunk was in flight",
    ReceiverKill: "the receiver reached that phase",
    LeaseDrift: "a lease expired by a drifting clock",
    ClockStrobe: "a member with this wall clock became leader and set the cluster time",
    SlowCpu: "the log half had more inputs than it processes in one turn",
    Stutter: "the process died between two effects of one flush",
    RivalChanges: "the second leader was cut off with its change",
    TwoVotes: "the second vote waited for the sync of the first",
    LateAcks: "the old leader was elected again and got them",
    LateForwards: "a forwarded request was kept",
    OldReplies: "a reply met a new request with its number",
    DeposedRead: "the old leader got the read after the new one was elected",
    KillTogether: "two of the members had writes that were not durable",
    Wipe: "the other members rejected it",
    Shortage: "a member refused to start and kept its data",
    Mislay: "the member refused to start, or asked for another state",
    OldCopy: "a receipt stopped a process on the copy",
    LoseStates: "all members without a state had a longer log than the spared one",
    Ill: "the other members were a healthy majority",
    /// A member missed the last writes and restarted after clients had stopped.
    LateReturn: "the missing entries were released everywhere, so the member received a snapshot",
    /// A member with a slow link caught up while clients continued to write.
    SlowReturn: "the member received a snapshot",
    /// Members were added, promoted or removed.
    Reconfigure: "a membership change was committed while a link between members was cut",
    Move: "the new address was committed",
    Swap: "the joint configuration was committed",
    Replace: "the lost member was removed",
    AutoJoin: "a new member became a voter by itself",
    /// A majority of the voters lost its disks for good, and the best survivor continued alone.
    LostQuorum: "the new cluster rejected a process with the data of the lost one",
}

impl FaultClass {
    pub const fn new(name: &'static str, mattered_means: &'static str) -> Self {
        Self { name, mattered_means }
    }

    pub fn is_cut(self) -> bool {
        [Self::OneWay, Self::Symmetric, Self::Bridge, Self::Star, Self::Chain, Self::SnapshotCut]
            .contains(&self)
    }

    /// The fault that explains a failed read with this reason, if any.
    pub fn of_failed_read(reason: &str) -> Option<Self> {
        let faults = [(READ_ERROR, Self::ReadError), (BAD_CHECKSUM, Self::RowRot)];
        faults.into_iter().find(|(text, _)| reason.contains(text)).map(|(_, class)| class)
    }
}

/// How often each class of fault was injected, and how often it had an effect.
#[derive(Clone, Debug, Default)]
pub struct FaultCounters {
    pub fired: BTreeMap<FaultClass, u64>,
    pub mattered: BTreeMap<FaultClass, u64>,
    /// The rare situations that the faults have led to.
    pub situations: BTreeSet<Situation>,
}

impl FaultCounters {
    pub fn add(&mut self, other: &Self) {
        self.situations.extend(&other.situations);
        for (sum, added) in [(&mut self.fired, &other.fired), (&mut self.mattered, &other.mattered)] {
            for (class, count) in added {
                *sum.entry(*class).or_default() += count;
            }
        }
    }
}

/// The counters during a run. Counting changes nothing in the run, so a reader of the world can count.
#[derive(Debug, Default)]
pub struct Counting(RefCell<FaultCounters>);

impl Counting {
    pub fn fired(&self, class: FaultClass) {
        *self.0.borrow_mut().fired.entry(class).or_default() += 1;
    }

    pub fn mattered(&self, class: FaultClass) {
        *self.0.borrow_mut().mattered.entry(class).or_default() += 1;
    }

    pub fn mattered_if(&self, class: FaultClass, has_mattered: bool) {
        if has_mattered {
            self.mattered(class);
        }
    }

    /// Counts and returns the fault that explains a failed read with this reason, if any.
    pub fn note_failed_read(&self, reason: &str) -> Option<FaultClass> {
        FaultClass::of_failed_read(reason).inspect(|class| self.mattered(*class))
    }

    pub fn reached(&self, situation: Situation) {
        self.0.borrow_mut().situations.insert(situation);
    }

    pub fn finish(self) -> FaultCounters {
        self.0.into_inner()
    }
}
