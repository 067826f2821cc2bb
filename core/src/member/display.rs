//! Inputs and effects of both halves in protocol notation, one line each.

use super::agreement::DigestEvent;
use super::io::{
    LogEffect, LogInput, MemberEvent, PendingReply, StateEffect, StateInput, StoreDone, StoreWork, ToLogHalf,
    ToStateHalf, WalDone, WalWork,
};
use super::request::{Body, MemberReply, Request};
use super::snapshot::SnapshotEvent;
use crate::cluster::admission::Dismissal;
use crate::command::{OpReply, Reply, RequestError};
use crate::consensus::{Role, SnapshotMessage};
use crate::storage::StateReader;
use crate::types::LocalRequestId;
use core::fmt::{self, Display, Formatter};

impl Display for Request {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", self.local_id)?;
        match &self.body {
            Body::Propose(prepared) => write!(f, "propose {} bytes", prepared.command.len()),
            Body::Reconfigure(change) => write!(f, "{change}"),
            Body::Read => write!(f, "read"),
            Body::Lease(call) => write!(f, "{call}"),
            Body::Transfer(target) => write!(f, "transfer to n{target}"),
            Body::HandOver => write!(f, "hand over"),
            Body::Ping => write!(f, "ping"),
        }
    }
}

impl Display for LogInput {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Client(request) => write!(f, "client: {request}"),
            Self::Cancel(local_id) => write!(f, "client: {local_id} cancelled"),
            Self::Peer(envelope) => write!(f, "{envelope}"),
            Self::PeerClosed(peer) => write!(f, "connection from n{peer} closed"),
            Self::Dismissed(Dismissal::OldCopy(entry)) => write!(f, "dismissed: an old copy without {entry}"),
            Self::Dismissed(Dismissal::OldIncarnation) => write!(f, "dismissed: an old incarnation"),
            Self::Dismissed(Dismissal::FoundedBeside(_)) => {
                write!(f, "dismissed: a founder has earlier data")
            }
            Self::Dismissed(Dismissal::BeforeRestore(_)) => write!(f, "dismissed: from before a restore"),
            Self::Dismissed(Dismissal::Cloned) => write!(f, "dismissed: a clone"),
            Self::Dismissed(Dismissal::LeftBehind(end)) => write!(f, "dismissed: left behind at {end}"),
            Self::Purge => write!(f, "purge the log"),
            Self::Superseded(_) => write!(f, "newer data exists outside of this cluster"),
            Self::Banned(reason) => write!(f, "banned: {reason}"),
            Self::Removed => write!(f, "a peer reports that this member was removed"),
            Self::Disk(space) => {
                write!(f, "free: {} bytes, for the wal {}", space.state.free_bytes, space.wal.free_bytes)
            }
            Self::Wal(done) => write!(f, "wal: {done}"),
            Self::State(report) => write!(f, "state: {report}"),
            Self::Wake => write!(f, "wake"),
            Self::Stop => write!(f, "stop"),
        }
    }
}

impl Display for WalDone {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Durable(number) => write!(f, "durable {number}"),
            Self::Read { segment, bytes, .. } => write!(f, "read {} bytes of segment {segment}", bytes.len()),
            Self::Failed(reason) => write!(f, "failed: {reason}"),
        }
    }
}

impl Display for LogEffect {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Wal(work) => write!(f, "to wal: {work}"),
            Self::Send(envelope) => write!(f, "{envelope}"),
            Self::State(order) => write!(f, "to state: {order}"),
            Self::Reply(local_id, answer, _) => answered(f, *local_id, answer),
            Self::Connect(configuration) => write!(f, "connect to {} members", configuration.members().len()),
            Self::Event(event) => write!(f, "{event}"),
            Self::Fatal(reason) => write!(f, "fatal: {reason}"),
        }
    }
}

impl Display for WalWork {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Write { number, .. } => write!(f, "write {number}"),
            Self::Prepare { segment, .. } => write!(f, "prepare segment {segment}"),
            Self::Read { segment, .. } => write!(f, "read segment {segment}"),
        }
    }
}

impl Display for MemberEvent {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Opened => write!(f, "opened: this incarnation is durable"),
            Self::RoleChanged { term, role: Role::Follower, leader: Some(leader) } => {
                write!(f, "became follower(n{leader})@{term}")
            }
            Self::RoleChanged { term, role, .. } => write!(f, "became {role}@{term}"),
            Self::InvalidMessage { peer, reason } => write!(f, "invalid message from n{peer}: {reason}"),
            Self::NoLongerFresh => write!(f, "no longer fresh"),
            Self::Forked(fork) => write!(f, "{fork}"),
            Self::Outdated(_) => write!(f, "the data is an old copy"),
            Self::BanIgnored(reason) => write!(f, "ban ignored: {reason}"),
            Self::Removed => write!(f, "this member was removed"),
            Self::Yielding { to } => write!(f, "yielding to n{to}"),
            Self::HandingOver { to } => write!(f, "handing over to n{to}"),
            Self::LogDamaged(segment) => write!(f, "segment {segment} of the log is damaged"),
            Self::Compacting(revision) => write!(f, "compacting at revision {revision}"),
            Self::QuotaExceeded { stored_bytes, quota_bytes } => {
                write!(f, "quota exceeded: {stored_bytes} of {quota_bytes} bytes")
            }
            Self::DiskAlarm { active: true, .. } => write!(f, "no quorum has room"),
            Self::DiskAlarm { active: false, .. } => write!(f, "a quorum has room again"),
            Self::DiskShortage(Some(shortage)) => {
                write!(f, "disk space or memory is short: the member {}", shortage.kind)
            }
            Self::DiskShortage(None) => write!(f, "the disk has room again"),
            Self::GivingUp(trouble) => write!(f, "giving up the lead: {trouble}"),
            Self::DiskExhausted(is_exhausted) => write!(f, "disk exhausted: {is_exhausted}"),
            Self::FeatureLevelReached(level) => write!(f, "feature level {level} reached"),
        }
    }
}

impl Display for ToStateHalf {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Apply { entries, replies } => {
                write!(f, "apply {}", entries.first().map_or_else(Default::default, |entry| entry.id))?;
                if entries.len() > 1 {
                    write!(f, " .. {} ({})", entries[entries.len() - 1].id, entries.len())?;
                }
                for PendingReply { local_id, .. } in replies {
                    write!(f, ", then answer {local_id}")?;
                }
                Ok(())
            }
            Self::Serve { local_id, index, .. } => write!(f, "serve {local_id} at {index}"),
            Self::ReportApplied { index } => write!(f, "report when applied {index}"),
            Self::Durable { log, write } => write!(f, "log durable to {log} by write {write}"),
            Self::SendSnapshot { to, first } => write!(f, "send n{to} a snapshot for a log from {first} on"),
            Self::StopSnapshot(to) => write!(f, "send n{to} no snapshot"),
            Self::Snapshot { from, message } => write!(f, "from n{from}: {}", Said(message)),
            Self::Install { last, .. } => write!(f, "install through {last}"),
            Self::NotInstalled => write!(f, "not installed"),
            Self::SyncThrough(index) => write!(f, "sync through {index}"),
            Self::SyncNow(index) => write!(f, "sync now through {index}"),
            Self::Short(is_short) => write!(f, "is short: {is_short}"),
            Self::SaveSpace(saves) => write!(f, "save space: {saves}"),
            Self::ShowHistory => write!(f, "show the history"),
            Self::DropUnfinished => write!(f, "drop an unfinished snapshot"),
            Self::RowRoom(bytes) => write!(f, "room for {bytes} bytes of rows"),
            Self::RowRoomTaken(bytes) => write!(f, "{bytes} bytes less room for rows"),
            Self::Digest { from, message } => write!(f, "from n{from}: {message}"),
        }
    }
}

impl Display for ToLogHalf {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Applied { index, alarms, .. } => {
                write!(
                    f,
                    "applied {index}{}",
                    if alarms.own_quota || alarms.disk.is_some() { " NOSPACE" } else { "" }
                )
            }
            Self::Leases(changes) => {
                write!(f, "leases:")?;
                changes.iter().try_for_each(|change| write!(f, " {change}"))
            }
            Self::Members(history) => write!(f, "{history}"),
            Self::Synced(index) => write!(f, "synced {index}"),
            Self::V2End(Some(end)) => write!(f, "v2 node ends at {}ms", end.0),
            Self::V2End(None) => write!(f, "no v2 node ends"),
            Self::QuotaTick(Some(due)) => write!(f, "quotas need a tick at {}ms", due.0),
            Self::QuotaTick(None) => write!(f, "quotas need no tick"),
            Self::Send { to, message } => write!(f, "send to n{to}: {}", Said(message)),
            Self::SnapshotEnded(to) => write!(f, "snapshot to n{to} ended"),
            Self::Digest(message) => write!(f, "send to all: {message}"),
            Self::AskForState { first } => write!(f, "needs a state for a log from {first} on"),
            Self::Oversized(snapshot) => write!(f, "the state through {} exceeds the memory", snapshot.last),
            Self::Undecided => write!(f, "no quorum agrees on a state"),
            Self::History(history) => write!(f, "the history ends with {}", history.end.mark),
            Self::OutdatedLeader(peer) => write!(f, "the state of n{peer} lacks a committed entry"),
            Self::FeatureLevel { cluster, due: None } => write!(f, "feature level {cluster}"),
            Self::FeatureLevel { cluster, due: Some(due) } => {
                write!(f, "feature level {cluster}, announce {}", due.newest)
            }
            Self::Installable(installable) => {
                write!(f, "installable through {} in state {}", installable.last, installable.state)
            }
        }
    }
}

impl<R: StateReader> Display for StateInput<R> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Log(order) => write!(f, "log: {order}"),
            Self::Store(StoreDone::Persisted { number, .. }) => write!(f, "store: persisted {number}"),
            Self::Store(StoreDone::Cleaned { .. }) => write!(f, "store: cleaned"),
            Self::Store(StoreDone::Synced(number)) => write!(f, "store: synced {number}"),
            Self::Store(StoreDone::StateBegun { .. }) => write!(f, "store: state begun"),
            Self::Store(StoreDone::StateStored { .. }) => write!(f, "store: state stored"),
            Self::Store(StoreDone::StateFailed(reason)) => write!(f, "store: state failed: {reason}"),
            Self::Store(StoreDone::Switched) => write!(f, "store: switched"),
            Self::ChunkRead(read) => write!(f, "chunk read for n{}", read.to),
            Self::Store(StoreDone::Failed(reason)) => write!(f, "store: failed: {reason}"),
            Self::Wake => write!(f, "wake"),
        }
    }
}

impl<R: StateReader> Display for StateEffect<R> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Store(work) => write!(f, "to store: {work}"),
            Self::Publish(view) => {
                write!(f, "publish revision {} applied {}", view.revision(), view.applied())
            }
            Self::Reply(local_id, answer, _) => answered(f, *local_id, answer),
            Self::Log(report) => write!(f, "to log: {report}"),
            Self::ReadChunk(read) => write!(f, "read a chunk for n{}", read.to),
            Self::Snapshot(notice) => write!(f, "{notice}"),
            Self::Digest(notice) => write!(f, "{notice}"),
            Self::Fatal(reason) => write!(f, "fatal: {reason}"),
        }
    }
}

impl Display for StoreWork {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Persist { number, applied, after, .. } => {
                write!(f, "persist {number} applied {applied} after write {after}")
            }
            Self::Sync => write!(f, "sync"),
            Self::Clean(_) => write!(f, "clean"),
            Self::BeginState { state, anew } => {
                write!(f, "begin state {state}{}", if *anew { " anew" } else { "" })
            }
            Self::StoreRows { state, batch } => write!(f, "store {} rows of state {state}", batch.rows.len()),
            Self::SyncState { state } => write!(f, "sync state {state}"),
            Self::SwitchState { state } => write!(f, "switch to state {state}"),
            Self::DropState { state } => write!(f, "drop state {state}"),
        }
    }
}

/// A message about a snapshot, without its content.
struct Said<'a>(&'a SnapshotMessage);

impl Display for Said<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.0 {
            SnapshotMessage::Offer(snapshot) => write!(f, "offer through {}", snapshot.last),
            SnapshotMessage::Fetch { after: None, .. } => write!(f, "fetch"),
            SnapshotMessage::Fetch { after: Some(row), .. } => {
                write!(f, "fetch after {:?}/{}", row.table, row.key.escape_ascii())
            }
            SnapshotMessage::Chunk { chunk, .. } => write!(f, "chunk of {} bytes", chunk.body.len()),
            SnapshotMessage::Over { .. } => write!(f, "over"),
            SnapshotMessage::Gone { .. } => write!(f, "gone"),
            SnapshotMessage::Damaged { .. } => write!(f, "damaged"),
            SnapshotMessage::Want { first } => write!(f, "wants a state for a log from {first} on"),
            SnapshotMessage::Lost { released } => write!(f, "has lost its state through {released}"),
        }
    }
}

impl Display for DigestEvent {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Diverged(of) => write!(f, "a quorum has another state: {of}"),
            Self::Undecided(of) => write!(f, "no quorum has the same state: {of}"),
            Self::Unreadable(reason) => write!(f, "cannot read the stored state: {reason}"),
        }
    }
}

impl Display for SnapshotEvent {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sending { to, last } => write!(f, "snapshot through {last} for n{to}"),
            Self::SentChunk { to, bytes } => write!(f, "chunk of {bytes} bytes for n{to}"),
            Self::SendingEnded { to, over } => {
                write!(f, "snapshot for n{to} {}", if *over { "over" } else { "given up" })
            }
            Self::Receiving { from, last, resumed } => {
                write!(
                    f,
                    "{} snapshot through {last} from n{from}",
                    if *resumed { "resuming" } else { "receiving" }
                )
            }
            Self::ReceivedChunk { bytes, .. } => write!(f, "received {bytes} bytes"),
            Self::ReceivedBad { from, what } => write!(f, "bad snapshot from n{from}: {what}"),
            Self::NotStored { reason } => write!(f, "snapshot not stored: {reason}"),
            Self::NotNeeded { last } => write!(f, "snapshot through {last} not needed"),
            Self::Installed { last, state } => {
                write!(f, "installed snapshot through {last} as state {state}")
            }
        }
    }
}

fn answered(
    f: &mut Formatter<'_>,
    local_id: LocalRequestId,
    answer: &Result<MemberReply, RequestError>,
) -> fmt::Result {
    write!(f, "answer {local_id}: ")?;
    match answer {
        Ok(MemberReply::Applied(reply)) => write!(f, "{}", Short(reply)),
        Ok(MemberReply::Ready) => write!(f, "ready"),
        Ok(MemberReply::Lease(Some(time))) => write!(f, "{time}"),
        Ok(MemberReply::Lease(None)) => write!(f, "no such lease"),
        Ok(MemberReply::Transferred) => write!(f, "transferred"),
        Err(error) => write!(f, "{error:?}"),
    }
}

/// A reply without its content.
struct Short<'a>(&'a Reply);

impl Display for Short<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.0 {
            Reply::Put(reply) => write!(f, "put at revision {}", reply.revision),
            Reply::DeleteRange(reply) => {
                write!(f, "{} deleted at revision {}", reply.deleted, reply.revision)
            }
            Reply::Txn(reply) => {
                let writes = reply.responses.iter().filter(|op| !matches!(op, OpReply::Range(_))).count();
                write!(
                    f,
                    "txn succeeded={} with {writes} writes at revision {}",
                    reply.succeeded, reply.revision
                )
            }
            Reply::Compact { revision } => write!(f, "compacted at revision {revision}"),
            Reply::Alarm { alarms, .. } => write!(f, "{} alarms", alarms.len()),
            Reply::Published
            | Reply::Members(_)
            | Reply::V2(_)
            | Reply::V2Auth(_)
            | Reply::LeaseGranted { .. }
            | Reply::LeaseRevoked { .. }
            | Reply::LeaseClockApplied
            | Reply::AuthChanged { .. } => {
                write!(f, "{}", self.0)
            }
        }
    }
}
