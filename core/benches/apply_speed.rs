//! Measures the CPU time and the memory of the state machine, with keys of 64 bytes and values of 256 bytes.
//! Each measurement runs in a process of its own. Arguments select measurements. Linux only.
//! `cargo bench -p quorate-core --bench apply_speed`

use bytes::Bytes;
use quorate_core::command::{Command, DeleteRange, LeaseGrant, LeaseRevoke, Put, Range, encode_command};
use quorate_core::consensus::{Entry, Payload};
use quorate_core::machine::{Machine, MachineEffect, MachineInput, MachineLimits, MachineSettings};
use quorate_core::types::{
    Incarnation, KeyRange, LeaseId, LogId, LogIndex, MemberId, RequestId, Revision, Term,
};
use quorate_testkit::MemoryStore;
use std::{env, fs, hint::black_box, process, sync::Arc, thread};

const KEYS: u64 = 1_000_000;
const DELETED_KEYS: u64 = 400_000;
/// Commands between two readings of the clock.
const TIMED_COMMANDS: usize = 4_096;

const MEASUREMENTS: [(&str, fn()); 12] = [
    ("memory", || memory(numbered_key)),
    ("memory-hashed", || memory(hashed_key)),
    ("put-few", || put(10_000)),
    ("put-many", || put(KEYS)),
    ("range", range),
    ("delete", delete),
    ("load", load),
    ("events-unleased", || events(KEYS, None)),
    ("events", || events(KEYS, Some(1_000))),
    ("events-own-leases", || events(KEYS, Some(1))),
    ("events-one-lease", || events(DELETED_KEYS, Some(DELETED_KEYS))),
    ("load-events", load_events),
];

fn main() {
    let names: Vec<String> = env::args().skip(1).filter(|argument| argument != "--bench").collect();
    for (name, measure) in MEASUREMENTS {
        if names == [name] {
            measure();
        } else if names.is_empty() || names.iter().any(|wanted| wanted == name) {
            let program = env::current_exe().expect("the path of this program");
            assert!(process::Command::new(program).arg(name).status().expect("a process").success());
        }
    }
}

/// No row stays in memory, so the process grows by the index.
fn memory(key: fn(u64) -> Bytes) {
    let mut host = Host::new(0);
    let before = status_bytes("VmRSS:");
    for (versions, step) in [(1, 1), (2, 2)] {
        host.put(shuffled(KEYS, step).map(key), 64);
        let bytes = (status_bytes("VmRSS:") - before) / KEYS;
        println!("memory, keys like {:?}, {versions} of each: {bytes} bytes a key, with the key", key(7));
    }
}

fn put(keys: u64) {
    let mut host = Host::new(MachineLimits::default().cached_bytes);
    let spent = host.put(shuffled(keys, 1).map(numbered_key), 64);
    println!("put, {keys} new keys, 64 a batch: {} ns", spent / keys);
    for (batch, seed) in [(1, 2), (4, 3), (64, 4)] {
        let puts = 200_000;
        let spent = host.put((0..puts).map(|at| numbered_key(mix(seed * KEYS + at) % keys)), batch);
        println!("put, {keys} existing keys, {batch} a batch: {} ns", spent / puts);
    }
}

fn range() {
    let mut host = Host::new(usize::MAX);
    host.put(shuffled(KEYS, 1).map(numbered_key), 64);
    let view = host.machine.view();
    let older = Revision(view.revision().0 - 1);
    for (name, keys, request) in [
        ("one key", 1, Range::default()),
        ("10 keys", 10, Range::default()),
        ("10,000 keys", 10_000, Range::default()),
        ("10,000 keys without values", 10_000, Range { keys_only: true, ..Range::default() }),
        (
            "count at an older revision",
            10_000,
            Range { count_only: true, revision: older, ..Range::default() },
        ),
    ] {
        let request = |at| {
            let first = mix(at) % (KEYS - keys);
            let end = if keys == 1 { Bytes::new() } else { numbered_key(first + keys) };
            Range { range: KeyRange { key: numbered_key(first), end }, ..request.clone() }
        };
        let requests: Vec<Range> = (0..(KEYS / keys).min(100_000)).map(request).collect();
        let spent = cpu_ns(|| {
            for request in &requests {
                black_box(view.range(request).expect("a range"));
            }
        });
        println!("range, {name}: {} ns a key", spent / keys / requests.len() as u64);
    }
}

fn delete() {
    let mut host = Host::new(MachineLimits::default().cached_bytes);
    host.put(shuffled(DELETED_KEYS, 1).map(numbered_key), 64);
    let range = KeyRange { key: numbered_key(0), end: numbered_key(DELETED_KEYS) };
    let entry = host.entry(&Command::DeleteRange(DeleteRange { range, prev_kv: false }));
    let before = status_bytes("VmRSS:");
    let mut out = Vec::new();
    let spent = cpu_ns(|| {
        host.machine.step(MachineInput::Apply([entry].into()), &mut out);
        host.machine.flush(&mut out);
    });
    assert_eq!(host.machine.view().key_count(), 0);
    let grown = status_bytes("VmHWM:") - before;
    println!("delete of {DELETED_KEYS} keys: {} ms, peak {} MiB", spent / 1_000_000, grown >> 20);
}

/// Keys like the events of Kubernetes, of which `per_lease` successive ones share a lease.
fn events(keys: u64, per_lease: Option<u64>) {
    let mut host = Host::new(0);
    let leases = per_lease.map_or(0, |per_lease| keys / per_lease);
    host.grant(leases);
    let before = status_bytes("VmRSS:");
    let spent = host.run((0..keys).map(|number| event(number, per_lease)), 64);
    let tenths = (status_bytes("VmRSS:") - before) * 10 / keys;
    print!(
        "{keys} events, {leases} leases: {}.{} bytes a key, put {} ns",
        tenths / 10,
        tenths % 10,
        spent / keys
    );
    if leases > 0 {
        let revokes = (0..leases).map(|number| Command::LeaseRevoke(LeaseRevoke { lease: lease(number) }));
        print!(", revoke {} ns a key", host.run(revokes, 1) / keys);
        assert_eq!(host.machine.view().key_count(), 0);
    }
    println!();
}

fn load() {
    load_after(|host| host.put(shuffled(KEYS, 1).map(numbered_key), 1_024));
}

fn load_events() {
    load_after(|host| {
        host.grant(KEYS / 1_000);
        host.run((0..KEYS).map(|number| event(number, Some(1_000))), 1_024)
    });
}

fn load_after(fill: impl FnOnce(&mut Host) -> u64) {
    let mut host = Host::new(0);
    host.stored = Some(MemoryStore::default());
    fill(&mut host);
    let stored = host.stored.take().expect("the rows were stored");
    // Resets the peak. The first machine stays, so that the second one cannot reuse its memory.
    fs::write("/proc/self/clear_refs", "5").expect("Linux");
    let before = status_bytes("VmRSS:");
    let mut loaded = None;
    let spent = cpu_ns(|| loaded = Some(open(0, stored)));
    let peak = (status_bytes("VmHWM:") - before) / KEYS;
    println!("load of {KEYS} keys: {} ms, peak {peak} bytes a key", spent / 1_000_000);
}

/// Applies commands, and confirms each batch for the state store at once.
struct Host {
    machine: Machine<MemoryStore>,
    index: u64,
    /// `None` drops the rows.
    stored: Option<MemoryStore>,
    empty: MemoryStore,
}

impl Host {
    fn new(cached_bytes: usize) -> Self {
        let empty = MemoryStore::default();
        Self { machine: open(cached_bytes, empty.clone()), index: 0, stored: None, empty }
    }

    fn put(&mut self, keys: impl Iterator<Item = Bytes>, batch: usize) -> u64 {
        self.run(keys.map(|key| put_of(key, LeaseId(0))), batch)
    }

    fn grant(&mut self, leases: u64) {
        self.run(
            (0..leases).map(|number| Command::LeaseGrant(LeaseGrant { lease: lease(number), ttl_s: 3_600 })),
            64,
        );
    }

    /// Returns the CPU time in nanoseconds, without the time to encode the commands.
    fn run(&mut self, commands: impl Iterator<Item = Command>, batch: usize) -> u64 {
        let mut commands = commands.peekable();
        let mut spent = 0;
        while commands.peek().is_some() {
            let timed = commands.by_ref().take(TIMED_COMMANDS);
            let entries: Vec<Entry> = timed.map(|command| self.entry(&command)).collect();
            let batches: Vec<Arc<[Entry]>> = entries.chunks(batch).map(Arc::from).collect();
            spent += cpu_ns(|| batches.iter().for_each(|entries| self.apply(Arc::clone(entries))));
        }
        spent
    }

    fn entry(&mut self, command: &Command) -> Entry {
        self.index += 1;
        let request = RequestId { member: MemberId(1), incarnation: Incarnation(1), sequence: self.index };
        let payload = Payload::Command { request, command: encode_command(command) };
        Entry { id: LogId { term: Term(1), index: LogIndex(self.index) }, payload }
    }

    fn apply(&mut self, entries: Arc<[Entry]>) {
        let mut out = Vec::new();
        self.machine.step(MachineInput::Apply(entries), &mut out);
        self.machine.flush(&mut out);
        for effect in out {
            assert!(!matches!(effect, MachineEffect::Fatal(_)), "{effect}");
            if let MachineEffect::Persist { number, batch, .. } = effect {
                self.stored.iter_mut().for_each(|stored| stored.write(&batch));
                self.machine.step(MachineInput::Persisted(number, self.empty.clone()), &mut Vec::new());
            }
        }
    }
}

fn open(cached_bytes: usize, stored: MemoryStore) -> Machine<MemoryStore> {
    let limits = MachineLimits { cached_bytes, ..MachineLimits::default() };
    Machine::open(MachineSettings { member: MemberId(1), incarnation: Incarnation(1), limits }, stored)
        .expect("an intact store")
}

fn put_of(key: Bytes, lease: LeaseId) -> Command {
    Command::Put(Put { key, value: Bytes::from_static(&[7; 256]), lease, ..Put::default() })
}

/// Successive events are far apart in key order.
fn event(number: u64, per_lease: Option<u64>) -> Command {
    let pod = mix(number) % 100_000;
    let key =
        format!("/registry/events/team-{}/pod-{:010x}.{:016x}", pod % 500, mix(pod) >> 24, number << 20);
    put_of(key.into(), per_lease.map_or(LeaseId(0), |per_lease| lease(number / per_lease)))
}

/// An id of 63 bits, like those that a member generates.
fn lease(number: u64) -> LeaseId {
    LeaseId((1 << 62) + number.cast_signed())
}

/// Neighbours share most of their bytes.
fn numbered_key(number: u64) -> Bytes {
    format!("{number:064}").into()
}

/// Neighbours share almost nothing.
fn hashed_key(number: u64) -> Bytes {
    format!("{:016x}", mix(number)).repeat(4).into()
}

/// Each number below `count` once, in a random order. Needs no memory.
fn shuffled(count: u64, seed: u64) -> impl Iterator<Item = u64> {
    let bits = count.next_power_of_two().ilog2();
    let round = move |number: u64, _| {
        let number = (number + seed).wrapping_mul(0x5851_f42d_4c95_7f2d) % (1 << bits);
        number ^ (number >> (bits / 2))
    };
    (0..1 << bits).map(move |number| (0..3).fold(number, round)).filter(move |number| *number < count)
}

fn mix(number: u64) -> u64 {
    let number = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    number ^ (number >> 27)
}

/// The CPU time that this thread spends in `work`.
fn cpu_ns(work: impl FnOnce()) -> u64 {
    let now = || -> u64 {
        // The kernel updates the number when it schedules.
        thread::yield_now();
        let text = fs::read_to_string("/proc/thread-self/schedstat").expect("Linux");
        text.split(' ').next().and_then(|number| number.parse().ok()).expect("nanoseconds")
    };
    let begun = now();
    work();
    now() - begun
}

fn status_bytes(field: &str) -> u64 {
    let text = fs::read_to_string("/proc/self/status").expect("Linux");
    let value = text.lines().find_map(|line| line.strip_prefix(field)).expect("a field of the status");
    value.trim().trim_end_matches(" kB").parse::<u64>().expect("a number") << 10
}
