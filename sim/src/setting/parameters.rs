//! The parameters of a run: timeouts, limits, and the load of clients.

use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::randomness::{Purpose, Rng};
use crate::setting::mix::WorkloadShape;
use crate::setting::outline::{Outline, SCALE, Stories};
use quorate_core::cluster::feature_level::FeatureLevel;
use quorate_core::consensus::Limits;
use quorate_core::kv::lease::LeaseLimits;
use quorate_core::kv::mvcc::CleaningLimits;
use quorate_core::machine::MachineLimits;
use quorate_core::member::{
    AgreementLimits, BatchLimits, INPUTS_PER_FLUSH, MemberLimits, MemberSettings, PaceLimits, Retention,
    SnapshotLimits, SyncLimits,
};
use quorate_core::wal::WalSettings;
use quorate_core::watch::HubLimits;
use std::time::Duration;

#[derive(Clone, Debug)]
pub struct Parameters {
    pub heartbeat: Nanos,
    pub election: Nanos,
    pub tiny: bool,
    pub limits: Limits,
    pub machine: MachineLimits,
    pub member: MemberSettings,
    pub wal: WalSettings,
    pub hub: HubLimits,
    pub workload: WorkloadShape,
    /// See [`crate::setting::machines::Machines::write_delay`].
    pub write_delay: Nanos,
    /// How long a client waits for a response.
    pub max_wait: Nanos,
    /// How many of a thousand requests have a deadline of their own, and how many are cancelled early.
    pub deadline_permille: u64,
    pub cancel_permille: u64,
    /// How many inputs a half processes before it flushes.
    pub inputs_per_flush: usize,
    /// The maximum delay between an input of the state half and its processing.
    pub apply_delay: Nanos,
    /// How long applying one entry takes.
    pub apply_cost: Nanos,
    /// The maximum extra time that applying some entries takes.
    pub apply_stall: Nanos,
    /// Members do not learn of their own removal before all faults are healed.
    pub hides_removals: bool,
    /// Members are upgraded at some of their restarts, one after the other.
    pub upgrades: bool,
    /// While there are faults, members purge their logs now and then, as `defrag` does.
    pub purges_logs: bool,
    /// While there are faults, some reads of the log end early, as they do at an unreadable sector.
    pub fails_log_reads: bool,
    /// If false, a leader accepts membership changes that would cost it its quorum.
    pub strict_reconfig: bool,
    /// The thresholds of the product that are small, see [`quorate_core::knob`].
    pub small_knobs: u64,
    /// The leader priorities of the first members. All others have the default.
    pub priorities: Vec<u8>,
}

impl Parameters {
    pub fn draw(outline: &Outline) -> Self {
        let seed = outline.parameters_of;
        let mut rng = Rng::new(seed, Purpose::Parameters, 0);
        // Parameters that only some schedules need have their own random streams, so that removing one does
        // not shift the others.
        let apart = |part| Rng::new(seed, Purpose::Parameters, part);
        let mut state_rng = apart(6);
        let mut link_rng = apart(8);
        // Shorter than the transfer of some states over a slow link.
        let stall_max = if outline.has_slow_return { link_rng.between(2_000, 3_000) } else { u64::MAX };
        let (heartbeat, election) = *rng.pick(&[(100, 1_000), (100, 1_000), (50, 500), (40, 400)]);
        let tiny = outline.tiny;
        let mut limits = consensus_limits(&mut rng, &mut state_rng);
        let mut hub = hub_limits(&mut rng, apart(45));
        let mut machine = machine_limits(&mut rng, &mut state_rng, apart(30));
        let wal = WalSettings {
            segment_bytes: rng.between(32 << 10, 256 << 10),
            spare_segments: rng.below(4) as usize,
        };
        let batch = batch_limits(&mut rng, apart(1));
        let mut member = MemberSettings {
            quota_bytes: None,
            index_bytes: u64::MAX,
            // Sometimes shorter than a client waits, never shorter than an apply may take.
            request_timeout: Duration::from_millis(rng.between(4_000, 7_000)),
            disk_failure_grace: Duration::from_millis(rng.between(0, 20)),
            retention: retention(&mut apart(7)),
            limits: MemberLimits {
                waiting_requests: MemberLimits::default().waiting_requests,
                read_retry: Duration::from_millis(rng.between(50, 500)),
                read_pause: Duration::from_millis(rng.between(1, 20)),
            },
            sync: SyncLimits {
                entries: rng.between(20, 300),
                bytes: rng.between(4 << 10, 256 << 10) as usize,
            },
            batch,
            pace: PaceLimits {
                pause: Duration::from_nanos(apart(8).long_tail(500_000, 20 * MILLISECOND)),
                pause_turns: PaceLimits::default().pause_turns,
                idle_after: match apart(20).below(6) {
                    0 => Duration::from_millis(apart(21).long_tail(5, 200)),
                    // An idle member compacts at once, which would leave few compactions for faults to hit.
                    _ => Duration::from_secs(3_600),
                },
            },
            leases: LeaseLimits {
                checkpoint_above: Duration::from_secs(3),
                checkpoint_interval: Duration::from_secs(2),
                checkpoint_leases: rng.between(1, 4) as usize,
                pending_expiries: rng.between(1, 4) as usize,
                loaded_at_once: rng.between(1, 4) as usize,
                calls: LeaseLimits::default().calls,
            },
            snapshot: SnapshotLimits {
                chunk_bytes: rng.between(200, 8 << 10) as usize,
                pause: Duration::from_millis(rng.below(6)),
                retry: Duration::from_millis(rng.between(50, 500)),
                idle: Duration::from_millis(rng.between(2_000, 8_000)),
                stall: Duration::from_millis(rng.between(4_000, 20_000).min(stall_max)),
                window_bytes: link_rng.between(8 << 10, 64 << 10) as usize,
            },
            agreement: AgreementLimits {
                repeat: Duration::from_millis(state_rng.between(300, 2_000)),
                scrub: Duration::from_millis(state_rng.between(1_000, 4_000)),
                scrub_versions: state_rng.between(1, 200) as usize,
                scrub_pause: Duration::from_millis(state_rng.below(10)),
            },
        };
        if outline.short_log {
            let mut rng = apart(2);
            limits.retained_entries = rng.between(0, 10);
            member.sync.entries = rng.between(1, 30);
        }
        // A full store rejects writes until an operator makes room. The checks under a standing cut do not
        // wait that long, so runs with such a cut get no small quota.
        let mut of_quota = apart(3);
        if !outline.has_standing_cut && of_quota.permille(150) {
            member.quota_bytes = Some(of_quota.between(4 << 10, 16 << 10));
        }
        if rng.permille(500) {
            let mut rng = apart(4);
            machine.cached_bytes = rng.between(0, 8 << 10) as usize;
            limits.tail_bytes = rng.between(0, 16 << 10) as usize;
            hub.slice_events = rng.between(1, 20) as usize;
            hub.catch_up_revisions = rng.between(1, 20) as usize;
        }
        if outline.mix.is_large() {
            // Work on the whole state must take no more steps than usual, because the checks have deadlines.
            member.snapshot.chunk_bytes += 8 << 10;
            member.snapshot.window_bytes *= 4;
            machine.checkpoint_bytes *= 8;
            machine.slice_leaves += outline.mix.bulk_keys.min(8) as usize;
            member.agreement.scrub_versions += outline.mix.bulk_keys.min(100) as usize;
        }
        let workload = WorkloadShape {
            pause: rng.between(600, 1_000) * MILLISECOND,
            write_permille: rng.between(350, 750),
            // Values are larger in runs with a slow link, so that the transfer of a state takes a while.
            value_bytes: rng.between(50, 900) * if outline.has_slow_return { 4 } else { 1 },
            mix: outline.mix,
        };
        let mut parameters = Self {
            heartbeat: heartbeat * MILLISECOND,
            election: election * MILLISECOND,
            tiny,
            limits,
            machine,
            member,
            wal,
            hub,
            workload,
            write_delay: outline.machines.write_delay(),
            max_wait: 5_000 * MILLISECOND,
            deadline_permille: rng.between(0, 200),
            cancel_permille: rng.between(0, 60),
            inputs_per_flush: *rng.pick(&[1, 2, INPUTS_PER_FLUSH, INPUTS_PER_FLUSH]),
            apply_delay: rng.long_tail(100_000, 5 * MILLISECOND),
            apply_cost: rng.long_tail(2_000, MILLISECOND),
            hides_removals: seed.is_multiple_of(3),
            // Runs with membership changes have no upgrade, because a member that joins after it would need
            // the newer release, too.
            upgrades: seed % 28 >= 25 && !outline.reconfigures,
            purges_logs: seed % 11 == 10,
            fails_log_reads: matches!(seed % 28, 23 | 24),
            strict_reconfig: seed.is_multiple_of(2),
            small_knobs: small_knobs(apart(46)),
            priorities: priorities(outline, apart(44)),
            apply_stall: if rng.permille(200) {
                rng.long_tail(50 * MILLISECOND, 1_500 * MILLISECOND)
            } else {
                0
            },
        };
        if let Some(stories) = outline.stories {
            return parameters.for_stories(stories);
        }
        if tiny {
            parameters.tighten(apart(5));
        }
        if parameters.write_delay > 0 {
            parameters.slow_down();
        }
        parameters
    }

    /// The time for work that takes this many election timeouts on fast machines, such as a start, an election,
    /// a snapshot and a write in a row.
    pub const fn patience(&self, timeouts: Nanos) -> Nanos {
        timeouts * self.election + 4 * self.write_delay
    }

    /// How much later than usual an entry may be applied that the leader appends by itself.
    pub const fn lateness(&self) -> Nanos {
        2 * (self.apply_stall + self.write_delay)
    }

    /// Stories have short timeouts, and keep so little of the log that an absent member soon needs a snapshot. Most
    /// other limits are those of the product, because the advice in its errors must work with them.
    fn for_stories(self, stories: Stories) -> Self {
        let election = Duration::from_millis(200);
        // The reserve of a disk covers the entries that are on their way, so both shrink together.
        let scale = if stories == Stories::SmallMachines { SCALE as usize } else { 1 };
        let roomy = Limits::default();
        Self {
            heartbeat: 40 * MILLISECOND,
            election: election.as_nanos() as Nanos,
            limits: Limits {
                retained_entries: 0,
                absent_after: election,
                append_bytes: roomy.append_bytes / scale,
                inflight_bytes: roomy.inflight_bytes / scale,
                ..roomy
            },
            machine: MachineLimits::default(),
            member: MemberSettings {
                sync: SyncLimits { entries: 100, ..SyncLimits::default() },
                snapshot: SnapshotLimits { retry: election / 2, ..SnapshotLimits::default() },
                ..MemberSettings::default()
            },
            wal: WalSettings { segment_bytes: 16 << 10, spare_segments: 0 },
            inputs_per_flush: INPUTS_PER_FLUSH,
            apply_stall: 0,
            hides_removals: false,
            upgrades: false,
            purges_logs: false,
            fails_log_reads: false,
            strict_reconfig: true,
            small_knobs: 0,
            priorities: Vec::new(),
            ..self
        }
    }

    /// Gives requests the time that slow machines need, and lifts the limits that would overload them.
    fn slow_down(&mut self) {
        let (roomy, delay) = (LeaseLimits::default(), Duration::from_nanos(self.write_delay));
        self.max_wait += 2 * self.write_delay;
        self.member.request_timeout += 2 * delay;
        self.member.leases.checkpoint_interval += delay;
        self.member.leases.checkpoint_leases = roomy.checkpoint_leases;
        self.member.leases.pending_expiries = roomy.pending_expiries;
        self.limits.forward_window = Limits::default().forward_window;
    }

    /// Makes windows, batches, segments and slices tiny, so that every limit is reached.
    fn tighten(&mut self, mut rng: Rng) {
        self.limits.append_entries = if rng.permille(500) { 1 } else { rng.between(2, 4) as usize };
        self.limits.append_bytes = rng.between(100, 600) as usize;
        self.limits.inflight_appends = if rng.permille(500) { 1 } else { rng.between(2, 3) as usize };
        self.limits.inflight_bytes = rng.between(200, 4_000) as usize;
        // In half of the runs the limit is so low that uncommitted entries reach it.
        let most = if rng.permille(500) { 4_000 } else { 40_000 };
        self.limits.unapplied_bytes = rng.between(1_000, most) as usize;
        self.limits.unapplied_entries = rng.between(8, 60);
        self.limits.pending_proposals = rng.between(4, 16) as usize;
        self.limits.pending_reads = rng.between(4, 16) as usize;
        self.machine.unpersisted_bytes = rng.between(500, 8_000) as usize;
        self.hub.stream_bytes = rng.between(100, 2_000) as usize;
        self.hub.hub_bytes = rng.between(400, 8_000) as usize;
        self.hub.slice_bytes = rng.between(200, 4_000) as usize;
        self.hub.fragment_bytes = rng.between(200, 2_000) as usize;
        self.hub.stream_watches = rng.between(1, 2) as usize;
        self.hub.hub_watches = rng.between(2, 6) as usize;
        self.member.leases.calls = rng.between(2, 16) as usize;
        self.member.limits.waiting_requests = rng.between(16, 64) as usize;
        self.wal.segment_bytes = rng.between(4 << 10, 16 << 10);
        self.wal.spare_segments = rng.below(3) as usize;
        self.limits.kept_bytes = rng.between(4 << 10, 64 << 10);
    }
}

// No `..Default::default()` in these limits: a new one must be drawn, too.

fn consensus_limits(rng: &mut Rng, state_rng: &mut Rng) -> Limits {
    let roomy = Limits::default();
    Limits {
        append_entries: roomy.append_entries,
        append_bytes: roomy.append_bytes,
        inflight_appends: roomy.inflight_appends,
        inflight_bytes: roomy.inflight_bytes,
        tail_bytes: roomy.tail_bytes,
        unapplied_entries: roomy.unapplied_entries,
        pending_proposals: roomy.pending_proposals,
        pending_reads: roomy.pending_reads,
        forward_window: *state_rng.pick(&[4, 16, roomy.forward_window]),
        unapplied_bytes: roomy.unapplied_bytes,
        retained_entries: rng.between(0, 200),
        retained_bytes: roomy.retained_bytes,
        kept_bytes: roomy.kept_bytes,
        kept_bytes_max: roomy.kept_bytes_max,
        absent_after: Duration::from_millis(rng.between(500, 6_000)),
        check_log_every: Duration::from_millis(state_rng.between(500, 4_000)),
    }
}

fn hub_limits(rng: &mut Rng, mut large_rng: Rng) -> HubLimits {
    let roomy = HubLimits::default();
    HubLimits {
        stream_bytes: roomy.stream_bytes,
        hub_bytes: roomy.hub_bytes,
        stream_watches: roomy.stream_watches,
        hub_watches: roomy.hub_watches,
        catch_up_revisions: roomy.catch_up_revisions,
        response_bytes: roomy.response_bytes,
        unmerged_events: 4,
        stalled_responses: roomy.stalled_responses,
        slice_events: roomy.slice_events,
        slice_bytes: roomy.slice_bytes,
        large_bytes: *large_rng.pick(&[100, 500, roomy.large_bytes]),
        slice_matches: roomy.slice_matches,
        fragment_bytes: roomy.fragment_bytes,
        progress_interval: Duration::from_millis(rng.between(1_000, 8_000)),
    }
}

fn machine_limits(rng: &mut Rng, state_rng: &mut Rng, mut store_rng: Rng) -> MachineLimits {
    let roomy = MachineLimits::default();
    MachineLimits {
        cached_bytes: roomy.cached_bytes,
        unpersisted_bytes: roomy.unpersisted_bytes,
        // The few keys of a run have only a few leaves.
        slice_leaves: rng.between(1, 100).div_ceil(40) as usize,
        checkpoint_bytes: store_rng.long_tail(100, 8_000),
        checked_bytes: *store_rng.pick(&[0, u64::MAX]),
        cleaning: CleaningLimits {
            garbage_bytes: *store_rng.pick(&[0, 0, 4 << 10]),
            garbage_percent: *store_rng.pick(&[0, 10, 40]),
            part_bytes: store_rng.between(1 << 10, 32 << 10),
        },
        reply_bytes: *store_rng.pick(&[0, 100, roomy.reply_bytes]),
        tombstone_bytes: *store_rng.pick(&[0, 300, roomy.tombstone_bytes]),
        earlier_bytes: roomy.earlier_bytes,
        digest_entries: state_rng.between(4, 64),
        feature_level: FeatureLevel::NEWEST,
    }
}

fn batch_limits(rng: &mut Rng, mut batch_rng: Rng) -> BatchLimits {
    let roomy = BatchLimits::default();
    let mut batch = BatchLimits {
        persist_bytes: roomy.persist_bytes,
        persist_delay: Duration::ZERO,
        report_entries: roomy.report_entries,
        report_bytes: roomy.report_bytes,
        report_delay: Duration::ZERO,
    };
    // Half of the runs batch their work. In the others, each flush passes on its results at once, which
    // interleaves the log half and the state half most finely.
    if rng.permille(500) {
        let rng = &mut batch_rng;
        let most = 20 * MILLISECOND;
        batch.persist_bytes = rng.between(500, 16 << 10) as usize;
        batch.persist_delay = Duration::from_nanos(rng.below(most));
        batch.report_entries = rng.between(1, 64);
        batch.report_bytes = rng.between(100, 16 << 10) as usize;
        batch.report_delay = Duration::from_nanos(rng.below(most));
    }
    batch
}

/// A third of the runs have no small knob, and the others about a quarter or a half of them.
fn small_knobs(mut rng: Rng) -> u64 {
    let half = rng.below(u64::MAX);
    let quarter = half & rng.below(u64::MAX);
    *rng.pick(&[0, quarter, half])
}

/// Runs that count terms or measure times after the faults have no priorities.
fn priorities(outline: &Outline, mut rng: Rng) -> Vec<u8> {
    let measures = outline.measures_latency || outline.has_standing_cut || outline.has_slow_return;
    let members = if !measures && rng.permille(300) { 7 } else { 0 };
    (0..members).map(|_| *rng.pick(&[0, 1, 2, 2, 3])).collect()
}

/// Most runs keep all history, so that clients can read old revisions.
fn retention(rng: &mut Rng) -> Retention {
    match rng.below(10) {
        0..=1 => Retention::Time(Duration::from_millis(rng.between(500, 6_000))),
        2 => Retention::Revisions {
            count: rng.between(5, 200),
            every: Duration::from_millis(rng.between(200, 3_000)),
        },
        _ => Retention::All,
    }
}
