//! A machine: its flags, its disk, and the start of its process.

use super::bucket::{Bucket, restore};
use super::process::{End, Process, View};
use super::{Checked, ELECTION_TIMEOUT};
use crate::engine::checker::Checker;
use crate::engine::randomness::Rng;
use quorate_core::cluster::auto_join::{Applicant, Application, Plan, graduation, seat};
use quorate_core::cluster::joining::Place;
use quorate_core::cluster::start::first_members;
use quorate_core::cluster::survivors::continue_alone;
use quorate_core::command::{Command, MemberAttributes, Put, Range};
use quorate_core::machine::{Machine as State, MachineLimits, MachineSettings, stored_applied};
use quorate_core::member::Body;
use quorate_core::types::{ClusterId, KeyRange, LineageId, LogIndex, MemberId, Now};
use quorate_core::wal::{Identity, Planner, Recovered, Recovery, WalSettings, bootstrap_entries};
use quorate_testkit::MemoryStore;
use quorate_testkit::disk::SimDisk;
use rand_core::RngCore as _;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const WAL: WalSettings = WalSettings { segment_bytes: 16 << 10, spare_segments: 0 };
/// The revisions that a restore or a recovery skips.
pub(super) const BUMP: i64 = 1_000_000;

#[derive(Clone, derive_more::Display)]
#[display("{name} of {tenant} at {url}")]
pub(super) struct Flags {
    pub name: String,
    pub url: String,
    /// The names and URLs of `--initial-cluster`.
    pub listed: BTreeMap<String, String>,
    pub token: &'static str,
    pub auto_join: bool,
    pub backup_to: Option<usize>,
    pub restore_from: Option<usize>,
    /// The owner of the clients. No member knows it. A tenant may read the keys of each prefix of its name.
    pub tenant: &'static str,
}

impl Flags {
    pub fn founder(&self) -> MemberId {
        self.id_at(&self.url)
    }

    fn id_at(&self, url: &str) -> MemberId {
        MemberId(seat(self.token, url).into())
    }

    pub fn founders(&self) -> Vec<(MemberId, Vec<String>)> {
        self.listed.values().map(|url| (self.id_at(url), vec![url.clone()])).collect()
    }

    pub fn plan(&self) -> Plan {
        let cluster = ClusterId(seat(self.token, &String::from_iter(self.listed.values().cloned())).into());
        Plan { cluster, restores: self.restore_from.is_some() }
    }
}

#[derive(Clone, Default)]
pub(super) struct Disk {
    pub log: SimDisk,
    pub store: MemoryStore,
    /// Every key that a process on this disk has applied. No client deletes one.
    pub keys: BTreeSet<String>,
}

impl Disk {
    fn read_log(&self, rng: &mut Rng) -> Option<Recovered> {
        let applied = stored_applied(&self.store).expect("the disk works").unwrap_or_default();
        let log = self.log.recover(Recovery::new(applied.index, WAL, seed(rng))).ok();
        log.filter(|log| log.planner.end().index > LogIndex(0))
    }

    pub fn open_state(&self, log: &Recovered) -> State<MemoryStore> {
        let (member, limits) = (log.identity.member, MachineLimits::default());
        State::open(MachineSettings { member, incarnation: log.incarnation, limits }, self.store.clone())
            .expect("the disk works")
    }

    pub fn write(&mut self, log: &mut Recovered) {
        let (_, ops) = log.planner.seal().expect("there are new records");
        ops.iter().for_each(|op| self.log.apply(op).expect("the disk works"));
    }

    /// `quorate recover --yes`.
    pub fn recover(&mut self, rng: &mut Rng) {
        let mut log = self.read_log(rng).expect("the member has served");
        let state = self.open_state(&log);
        continue_alone(&mut log, &state, None, BUMP, rng.lineage()).expect("the member has its state");
        self.write(&mut log);
    }
}

pub(super) fn seed(rng: &mut Rng) -> [u8; 32] {
    let mut seed = [0; 32];
    rng.stream().fill_bytes(&mut seed);
    seed
}

pub(super) fn keys(view: &View) -> BTreeSet<String> {
    let all = Range { range: KeyRange { key: "\0".into(), end: "\0".into() }, ..Range::default() };
    let found = view.range(&all).map(|reply| reply.kvs).unwrap_or_default();
    found.iter().map(|kv| String::from_utf8_lossy(&kv.key()).into_owned()).collect()
}

pub(super) enum Run {
    Stopped,
    Applying(Applicant, Box<Application>),
    Member(Box<Process>),
}

pub(super) struct Machine {
    pub flags: Flags,
    pub disk: Disk,
    pub run: Run,
    /// Turns in which a put has succeeded. A story may reset this.
    pub acknowledged: u64,
}

impl Machine {
    pub fn process(&mut self) -> Option<&mut Process> {
        if let Run::Member(process) = &mut self.run { Some(process) } else { None }
    }

    pub fn answers_at(&self, urls: &[String]) -> bool {
        urls.contains(&self.flags.url) && !matches!(self.run, Run::Stopped)
    }

    pub fn start(&mut self, now: Now, rng: &mut Rng) {
        match self.disk.read_log(rng) {
            Some(log) => self.run_on(log, None, now, rng),
            None if self.flags.auto_join => self.begin_application(None, now, rng),
            None => self.found_empty(now, rng),
        }
    }

    fn run_on(&mut self, log: Recovered, place: Option<Place>, now: Now, rng: &mut Rng) {
        let members =
            first_members(&log).cloned().or(place.map(|place| place.configuration)).unwrap_or_default();
        let state = self.disk.open_state(&log);
        self.run = Run::Member(Box::new(Process::open(log, state, members, &self.flags, now, rng)));
    }

    /// `lineage`: that of the data on the disk.
    pub fn begin_application(&mut self, lineage: Option<LineageId>, now: Now, rng: &mut Rng) {
        let Flags { name, url, listed, token, .. } = &self.flags;
        let others = || listed.iter().filter(|(other, _)| *other != name);
        let application = Application {
            member: MemberId(rng.stream().next_u64()),
            name: name.clone(),
            peer_urls: vec![url.clone()],
            token: (*token).into(),
            planned: self.flags.plan().cluster,
            listed: others().map(|(name, url)| seat(name, url)).collect(),
            lineage,
        };
        let plan = self.disk.log.segments().is_empty().then(|| self.flags.plan());
        let contacts = others().map(|(_, url)| vec![url.clone()]).collect();
        let applicant = Applicant::new(application.member, contacts, plan, ELECTION_TIMEOUT, now.monotonic);
        self.run = Run::Applying(applicant, Box::new(application));
    }

    pub fn join(&mut self, place: Place, now: Now, rng: &mut Rng) {
        self.disk = Disk::default();
        let mut log = Planner::bootstrap(place.identity.clone(), Vec::new(), WAL, seed(rng));
        log.learn_lineage(place.lineage);
        self.run_on(log, Some(place), now, rng);
    }

    /// Returns a line for the report.
    pub fn found(&mut self, buckets: &[Bucket], now: Now, rng: &mut Rng) -> &'static str {
        if self.flags.restore_from.is_none() {
            self.found_empty(now, rng);
            "founds a cluster"
        } else if let Some(disk) = restore(buckets, &self.flags, rng) {
            self.disk = disk;
            self.start(now, rng);
            "restores the backup"
        } else {
            self.run = Run::Stopped;
            "refuses to restore the backup"
        }
    }

    fn found_empty(&mut self, now: Now, rng: &mut Rng) {
        let identity = Identity { cluster: self.flags.plan().cluster, member: self.flags.founder() };
        let entries = bootstrap_entries(&self.flags.founders()).0;
        self.run_on(Planner::bootstrap(identity, entries, WAL, seed(rng)), None, now, rng);
    }

    /// A supervisor starts a removed member again.
    pub fn on_end(&mut self, end: &End, now: Now, rng: &mut Rng) {
        let lineage = self.process().and_then(|process| process.identity().lineage);
        self.run = Run::Stopped;
        if self.flags.auto_join && !matches!(end, End::Error(_)) {
            self.begin_application(lineage, now, rng);
        }
    }

    /// The next of the requests with which a member gets ready, and later confirms its log.
    pub fn do_chores(&mut self, now: Now, rng: &mut Rng) {
        let Run::Member(process) = &mut self.run else { return };
        let (view, own) = (process.view.clone(), process.identity());
        let (member, members) = (own.member, view.members());
        if !own.has_leader || own.fresh {
            return;
        }
        let is_named = members.iter().any(|known| known.id == member && !known.name.is_empty());
        let attributes = MemberAttributes { member, name: self.flags.name.clone(), client_urls: Vec::new() };
        let command = (view.import_check().map(|check| check.next_command(member, "key".into())))
            .or_else(|| view.lineage().draw(rng.lineage()))
            .or((!is_named).then_some(Command::Publish(attributes)));
        process.is_ready = command.is_none() && view.configuration().is_voter(member);
        let durable = process.log.status().durable;
        if let Some(command) = command.or_else(|| process.own_log.confirm(&view, durable, now.monotonic)) {
            process.propose(&command);
        } else if let Some(change) = graduation(member, &members, self.flags.listed.len()) {
            process.request(Body::Reconfigure(change));
        }
    }

    pub fn put(&mut self, number: u64) {
        let key = format!("{}/{number}", self.flags.tenant).into();
        if let Some(process) = self.process().filter(|process| process.is_ready) {
            process.propose(&Command::Put(Put { key, ..Put::default() }));
        }
    }

    /// A member that has acknowledged a put has every earlier key of its disk, and none of another tenant.
    pub fn check_served_keys(&self) -> Checked {
        let Run::Member(process) = &self.run else { return Ok(()) };
        let (served, flags) = (keys(&process.view), &self.flags);
        let is_own =
            |key: &str| key.split_once('/').is_some_and(|(tenant, _)| flags.tenant.starts_with(tenant));
        if let Some(key) = served.iter().find(|key| !is_own(key)) {
            return Err((Checker::Lineage, format!("{flags} serves the key {key} of another cluster")));
        }
        let lost = self.disk.keys.difference(&served).next();
        lost.map_or(Ok(()), |key| Err((Checker::LastCopy, format!("{flags} has dropped the key {key}"))))
    }
}
