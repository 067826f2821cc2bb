//! Turns the data directory of a stopped member into that of an etcd member with the same IDs.
//!
//! ```text
//!  log of Quorate   ── committed ──────────────────────┬── perhaps committed ──────────> end
//!  files of etcd    database, *.snap                   │   entries with the same effects
//! ```
//!
//! Each member keeps its term, its vote and the IDs of its entries. So the members may have stopped at different
//! entries: etcd's Raft decides about the last ones, as it would after a restart.

use crate::offline::settings_without_member;
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use nix::{
    fcntl::FlockArg,
    unistd::{Gid, Uid, geteuid, setgid, setgroups, setuid},
};
use quorate_config::memory::MemoryBudget;
use quorate_core::{
    command::{Alarm, LeaseGrant},
    consensus::Entry,
    kv::{lease::LeaseChange, mvcc::EventKind},
    machine::{Machine, MachineEffect, MachineInput, View},
    types::{LogIndex, Revision, Term},
    v2::NodePath,
    wal::{Identity, Recovered},
};
use quorate_etcd::{BackupWalk, EtcdLogFile, EtcdSnapshot, EtcdState, Versions};
use quorate_node::{
    import::{
        DatabaseFile,
        etcd_data::{Effect, Members, Places, with_only_members},
        exists,
    },
    startup::{
        own_backup,
        recover::{Found, Phases},
    },
    storage::{
        aside::{self, Reason},
        data_dir::{self, DataDir},
        durable, earlier_moves,
        moves::{self, Plan},
        state::FjallReader,
        wal,
    },
};
use quorate_web::proto::etcdserverpb::{self as pb, request_op::Request};
use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::{MetadataExt as _, fchown},
    path::{Path, PathBuf},
    sync::Arc,
};

/// A file of etcd before it has its name.
const UNFINISHED: &str = "quorate-leaving.new";
const FIRST_LOG: &str = "0000000000000000-0000000000000000.wal";
/// Bytes of the database that are in memory at a time.
const PIECE_BYTES: usize = 1 << 20;
/// etcd 3.4 reads no record of 10 MiB.
const ENTRY_BYTES_MAX: usize = 8 << 20;
/// The remedy if the files of this member are not enough.
const SETTLE: &str = "nothing was changed. Start the members of Quorate once more, wait until they are healthy, and \
     stop them with SIGTERM. If others have gone back already, start etcd there, and replace this member";

/// The directories of a member, and the choices of the operator.
#[derive(Debug)]
pub struct WayBack<'a> {
    /// `--data-dir`
    pub root: &'a Path,
    /// `--wal-dir`
    pub wal: Option<&'a Path>,
    /// The files of etcd are never encrypted.
    pub encryption_key_file: Option<&'a Path>,
    /// The release of etcd, such as `3.6`. `None`: the one whose data was imported.
    pub release: Option<&'a str>,
    /// Whether v2 keys and v2 users may stay behind.
    pub drops_v2: bool,
}

/// The new files of etcd.
#[derive(Debug)]
pub struct WentBack {
    /// The cluster and the member that etcd will start as.
    pub identity: Identity,
    /// The term in etcd's new log.
    pub term: Term,
    /// The revision after all entries, including those that may not be committed.
    pub revision: Revision,
    /// Such as `3.6.0`.
    pub cluster_version: String,
    /// The number of quotas, which etcd lacks.
    pub quotas: usize,
}

impl WayBack<'_> {
    /// Writes the files of etcd, and moves those of Quorate aside. Returns `None` if it has only completed an
    /// interrupted call. At any moment, either Quorate or etcd can start on the directory, with all data. A process of
    /// root continues as the owner of the log.
    ///
    /// # Errors
    /// The member runs, its data cannot be converted, or the disk fails. The text has the next step.
    pub fn go(&self) -> Result<Option<WentBack>> {
        let places = Places::of(self.root, self.wal);
        become_owner(&places)?;
        let pending = Plan::pending(self.root, &places.log)?.map(|plan| plan.reason());
        ensure!(
            pending.is_none_or(|reason| reason == Reason::Quorate),
            "a start of Quorate was interrupted while it moved files; {SETTLE}"
        );
        if data_dir::has_log_of_etcd(&places.log) {
            ensure!(
                pending.is_some() || exists(&places.member.join(earlier_moves::LEAVING))?,
                "{} has the data of etcd already; nothing was changed. If Quorate has run on a copy of this directory, \
                 only that copy has the later writes: run this command with the --data-dir of Quorate, which is \
                 /var/lib/quorate/default for its packages",
                self.root.display()
            );
            // A running etcd needs its spare log file, which looks like one of Quorate.
            let _lock = places.lock(FlockArg::LockExclusiveNonblock)?;
            moves::finish(self.root, &places.log)?;
            return self.switch(&places, None).map(|()| None);
        }
        ensure!(
            data_dir::has_own_data(self.root, &places.log) && wal::has_segments(&places.log),
            "{} has no log of Quorate; check the directory and --wal-dir",
            places.log.display()
        );
        let versions = self.versions(&places)?;
        // Its lock keeps the member from starting.
        let directory = DataDir::open_copy(self.root, self.wal, self.encryption_key_file)?;
        self.convert(&directory, &places, versions).map(Some)
    }

    fn versions(&self, places: &Places) -> Result<Versions> {
        let of_database = |path: &PathBuf| {
            let state = EtcdState::read(&DatabaseFile::database(path, None).ok()?).ok()?;
            Versions::of_release(state.cluster_version.strip_suffix(".0")?)
        };
        self.release
            .map_or_else(|| places.imported_databases().iter().find_map(of_database), Versions::of_release)
            .context("the release of etcd is unknown: add --etcd-version")
    }

    fn convert(&self, directory: &DataDir, places: &Places, versions: Versions) -> Result<WentBack> {
        let memory = MemoryBudget::of_process(None);
        let segments = wal::list(directory.wal())?.segments;
        let found = Found::read(directory, &segments, memory, LogIndex(0), &|_| {}, &mut Phases::default())?;
        let (Ok(log), Ok(state), true) = (&found.log, &found.state, found.state_found().is_usable()) else {
            bail!(
                "the log ({}) does not continue the state ({}); {SETTLE}",
                found.describe_log(),
                found.describe_state()
            );
        };
        let mut machine = Machine::open(settings_without_member(memory), state.store.reader())
            .map_err(|failed| anyhow!("{}; {SETTLE}", failed.reason()))?;
        let (committed, doubted) =
            log.entries.split_at(log.entries.partition_point(|entry| entry.id.index <= log.commit));
        apply(&mut machine, committed)?;
        let base = machine.view();
        let configuration = base.configuration();
        ensure!(
            base.check_not_diverged().is_ok()
                && !base.is_superseded()
                && configuration.contains(log.identity.member),
            "this member has no current data of its cluster; {SETTLE}"
        );
        ensure!(configuration.outgoing.is_empty(), "a change of the members is unfinished; {SETTLE}");
        let snapshot = EtcdSnapshot {
            last: base.applied(),
            voters: configuration.voters.clone(),
            learners: configuration.learners.clone(),
            v2_store: with_only_members(&Members::of_view(&base), &versions.cluster),
        };
        let log_file = encode_log(log, &snapshot, &mut machine, doubted)?;
        let end = machine.view();
        ensure!(
            self.drops_v2
                || end.v2_listing_bytes(&NodePath::default(), true) == 0 && end.v2_auth().users().is_empty(),
            "the data has v2 keys or v2 users, which etcd would lack; nothing was changed. To go back without them, \
             add --without-v2"
        );
        let cluster_version = versions.cluster.clone();
        write_database(&base.without_quotas(), versions, places)?;
        let name = format!("{:016x}-{:016x}.snap", snapshot.last.term.0, snapshot.last.index.0);
        write_file(places, &places.snap.join(name), |file| file.write_all(&snapshot.encode()))?;
        let _lock = places.lock(FlockArg::LockExclusiveNonblock)?;
        let unnamed = places.log.join(UNFINISHED);
        write_file(places, &unnamed, |file| file.write_all(&log_file))?;
        self.switch(places, Some(&unnamed))?;
        Ok(WentBack {
            identity: log.identity.clone(),
            term: log.term,
            revision: end.revision(),
            cluster_version,
            quotas: end.quotas().iter().len(),
        })
    }

    /// The size of etcd's database, once [`Self::go`] has succeeded.
    ///
    /// # Errors
    /// The disk fails.
    pub fn database_bytes(&self) -> Result<u64> {
        let path = Places::of(self.root, self.wal).database();
        Ok(fs::metadata(&path).with_context(|| format!("cannot read {}", path.display()))?.len())
    }

    /// Gives the log of etcd its name, unless it has that already, and moves the files of Quorate aside.
    fn switch(&self, places: &Places, unnamed_log: Option<&Path>) -> Result<()> {
        // It has only the rest of a trial restore, or a socket of an earlier release, which kubeadm cannot copy.
        let _ = fs::remove_dir_all(self.root.join(own_backup::FOLDER));
        let mut plan = Plan::new(self.root, &places.log, Reason::Quorate);
        if let Some(unnamed) = unnamed_log {
            // From here on, etcd starts on the directory, and Quorate only by an import.
            plan.install(unnamed, &places.log.join(FIRST_LOG));
        }
        let segments = wal::list(&places.log)?;
        segments.remove_unfinished()?;
        let stays = ["snap", "wal", aside::FOLDER, moves::PLAN, wal::LOST_AND_FOUND];
        plan.put_aside(
            segments.paths().chain(data_dir::files(&places.member, |name| !stays.contains(&name))?),
        );
        Ok(plan.run()?)
    }
}

/// The user of the member controls all names in its directories. With links, it could turn the work of root against
/// other files.
fn become_owner(places: &Places) -> Result<()> {
    let segments = wal::list(&places.log).map(|found| found.segments).unwrap_or_default();
    let log = segments.into_iter().map(|(_, path)| path).chain(data_dir::logs_of_etcd(&places.log)).next();
    let Some(log) = log.filter(|_| geteuid().is_root()) else { return Ok(()) };
    let owner = fs::symlink_metadata(&log).with_context(|| format!("cannot read {}", log.display()))?;
    let user = Uid::from_raw(owner.uid());
    let group = Gid::from_raw(owner.gid());
    if user.is_root() {
        return Ok(());
    }
    let changed = setgroups(&[group]).and_then(|()| setgid(group)).and_then(|()| setuid(user));
    changed.with_context(|| {
        format!("cannot become the user {user}, which owns {}; run this command as that user", log.display())
    })
}

/// Returns the changes of leases.
fn apply(machine: &mut Machine<FjallReader>, entries: &[Entry]) -> Result<Vec<LeaseChange>> {
    let mut effects = Vec::new();
    let mut leases = Vec::new();
    #[expect(clippy::disallowed_methods, reason = "the result stays in memory, and no member runs")]
    machine.step(MachineInput::Apply(Arc::from(entries)), &mut effects);
    machine.flush(&mut effects);
    for effect in effects {
        match effect {
            MachineEffect::Leases(changes) => leases = changes,
            MachineEffect::Fatal(reason) => bail!("{reason}; {SETTLE}"),
            _ => {}
        }
    }
    Ok(leases)
}

fn encode_log(
    log: &Recovered,
    snapshot: &EtcdSnapshot,
    machine: &mut Machine<FjallReader>,
    doubted: &[Entry],
) -> Result<Vec<u8>> {
    let mut file = EtcdLogFile::new(0);
    file.identity(log.identity.cluster, log.identity.member);
    file.snapshot(&EtcdSnapshot::default());
    file.snapshot(snapshot);
    for entry in doubted {
        let before = machine.view();
        let leases = apply(machine, std::slice::from_ref(entry))?;
        let request = effect(&before, &machine.view(), &leases).map_err(|error| {
            anyhow!("entry {} may not be committed, and {error}; {SETTLE}", entry.id.index)
        })?;
        file.entry(
            entry.id,
            &request.map(|request| request.encode(before.auth().revision())).unwrap_or_default(),
        );
    }
    file.hard_state(log.term, log.vote, snapshot.last.index);
    Ok(file.bytes)
}

/// A request that changes etcd as one entry has changed the state. It has no conditions, so that no difference
/// between the two programs can change its result.
fn effect(
    before: &View<FjallReader>,
    after: &View<FjallReader>,
    leases: &[LeaseChange],
) -> Result<Option<Effect>> {
    let rare = |view: &View<FjallReader>| {
        let alarms = view.alarms().iter().filter(|alarm| alarm.kind == alarm.kind.public());
        let users = (view.auth().is_enabled(), view.auth().revision());
        (
            view.configuration().clone(),
            users,
            alarms.copied().collect::<Vec<Alarm>>(),
            view.imported_through(),
        )
    };
    ensure!(rare(before) == rare(after), "changes the members, the users or an alarm");
    for change in leases {
        match *change {
            LeaseChange::Ended(lease) => return Ok(Some(Effect::Revoke(lease))),
            LeaseChange::Is(lease, granted) if before.lease(lease).is_none() => {
                return Ok(Some(Effect::Grant(LeaseGrant { lease, ttl_s: granted.ttl_s })));
            }
            LeaseChange::Is(..) => {}
        }
    }
    if after.compact_revision() != before.compact_revision() {
        return Ok(Some(Effect::Compact(after.compact_revision())));
    }
    let mut success = Vec::new();
    let mut bytes = 0;
    let events =
        after.events(before.revision(), usize::MAX, usize::MAX).map_err(|_| anyhow!("cannot be read"))?;
    for event in events {
        let kv = event.kv.into_plain().and_then(|kv| kv.decode()).context("cannot be read")?;
        let request = match event.kind {
            EventKind::Put => Request::RequestPut(pb::PutRequest {
                key: kv.key,
                value: kv.value,
                lease: kv.lease.0,
                ..Default::default()
            }),
            EventKind::Delete => {
                Request::RequestDeleteRange(pb::DeleteRangeRequest { key: kv.key, ..Default::default() })
            }
        };
        bytes += request.encoded_len() + size_of::<u32>();
        ensure!(bytes <= ENTRY_BYTES_MAX, "changes more than {} MiB", ENTRY_BYTES_MAX >> 20);
        success.push(pb::RequestOp { request: Some(request) });
    }
    Ok((!success.is_empty()).then(|| Effect::Txn(pb::TxnRequest { success, ..Default::default() })))
}

fn write_database(view: &View<FjallReader>, versions: Versions, places: &Places) -> Result<()> {
    let mut walk = BackupWalk::begin(view, versions);
    write_file(places, &places.database(), |file| {
        loop {
            let piece = walk
                .advance(view, PIECE_BYTES)
                .map_err(|_| io::Error::other("some values of this member cannot be read"))?;
            if piece.is_empty() {
                return Ok(());
            }
            file.write_all(&piece)?;
        }
    })
}

/// Gives a file its name only when it is complete and synced. It gets the owner of the member's files.
fn write_file(places: &Places, path: &Path, fill: impl FnOnce(&mut File) -> io::Result<()>) -> Result<()> {
    let unfinished = path.with_file_name(UNFINISHED);
    let write = || {
        // The name may be left from an interruption, or be a link.
        let _ = fs::remove_file(&unfinished);
        let mut file = File::create_new(&unfinished)?;
        let model = fs::metadata(&places.member)?;
        fill(&mut file)?;
        // Only root may give a file away.
        let _ = fchown(&file, Some(model.uid()), Some(model.gid()));
        file.sync_all()?;
        durable::rename(&unfinished, path)
    };
    // The unfinished file may have filled the disk.
    write()
        .inspect_err(|_| drop(fs::remove_file(&unfinished)))
        .with_context(|| format!("cannot write {}", path.display()))
}
