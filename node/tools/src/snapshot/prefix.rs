//! Writes the keys of a prefix from a snapshot or a backup into a running cluster.
//!
//! The source is read twice, so that only keys are kept in memory: the first pass finds the last change of each key, and
//! the second one passes the values of these changes on. Each write is conditional on a read before it. So no write of
//! a client is overwritten unseen, and a repetition finds its own work done.

use crate::{
    backup::{moment::Moment, selection::Need, source::Source},
    client::{Client, is_temporary, requests::when},
    output::{print_line, report},
};
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use bytes::Bytes;
use clap::Args;
use quorate_core::types::Revision;
use quorate_node::client::cause;
use quorate_web::proto::{
    etcdserverpb::{
        Compare, PutRequest, RangeRequest,
        compare::{CompareTarget, TargetUnion},
        request_op::Request as Op,
        response_op::Response,
    },
    mvccpb::KeyValue,
};
use std::{
    collections::BTreeMap,
    ffi::OsString,
    os::unix::ffi::OsStringExt as _,
    path::PathBuf,
    time::{Duration, Instant},
};
use tokio::sync::{mpsc, oneshot};
use tonic::{Code, Status};

/// The size of a transaction, well below the default limits of etcd and Quorate.
const BATCH_KEYS: usize = 64;
const BATCH_BYTES: usize = 512 << 10;
/// Attempts to write a key that clients keep changing.
const ATTEMPTS_MAX: usize = 10;
/// The output names at most this many keys for each action.
const SHOWN_MAX: u64 = 20;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Args, Debug)]
pub struct Options {
    /// Snapshot file, or directory or s3://BUCKET/PREFIX of `quorate backup`
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Beginning of the keys to restore, such as /team/
    prefix: OsString,
    /// Moment to restore from a backup: a revision, a time such as 2026-12-24T14:30:00Z or "5m ago", or a restore
    /// point (default: the newest)
    #[arg(long, value_name = "REVISION|TIME|POINT", value_parser = Moment::parse)]
    at: Option<Moment>,
    /// Write the keys. Without this flag, the command only shows its plan
    #[arg(long)]
    write: bool,
    /// Also replace the keys that have another value now
    #[arg(long)]
    overwrite: bool,
    /// Accept a file without a digest, such as a copy of etcd's member/snap/db
    #[arg(long)]
    skip_hash_check: bool,
    /// File with the master keys, if the backup is encrypted
    #[arg(long, value_name = "FILE")]
    encryption_key_file: Option<PathBuf>,
}

type Saved = (Bytes, Bytes);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Action {
    Create,
    Replace,
    Keep,
    /// The key had a lease, or has one now. Its owner may be gone, and a lock must not return without it.
    Leased,
    Equal,
}

impl Action {
    fn of(saved: &[u8], present: Option<&KeyValue>, overwrites: bool) -> Self {
        match present {
            None => Self::Create,
            Some(present) if present.value == saved => Self::Equal,
            Some(present) if present.lease != 0 => Self::Leased,
            Some(_) if overwrites => Self::Replace,
            Some(_) => Self::Keep,
        }
    }

    const fn describe(self, is_done: bool) -> &'static str {
        match (self, is_done) {
            (Self::Create, false) => "to create",
            (Self::Create, true) => "created",
            (Self::Replace, false) => "to replace",
            (Self::Replace, true) => "replaced",
            (Self::Keep, _) => "kept with another value",
            (Self::Leased, _) => "left out for a lease",
            (Self::Equal, _) => "equal",
        }
    }
}

/// The result of the first pass.
struct Plan {
    /// The value for `--at`, or else the revision.
    moment: String,
    keys: usize,
    leased: Vec<Bytes>,
}

struct Restore<'a> {
    client: &'a Client,
    options: &'a Options,
    counts: BTreeMap<Action, u64>,
}

pub async fn run(client: &Client, options: &Options) -> Result<()> {
    let prefix = options.prefix.clone().into_vec();
    let (location, at, key_file) = (options.file.clone(), options.at, options.encryption_key_file.clone());
    let skips_hash = options.skip_hash_check;
    let (planned, plan) = oneshot::channel();
    let (sender, mut batches) = mpsc::channel(1);
    report(format_args!("reading {}", location.display()));
    let reading = tokio::task::spawn_blocking(move || {
        let source =
            Source::open(Need::Keys, &location, at, key_file.as_deref(), &std::env::temp_dir(), skips_hash)?;
        read(&source, &prefix, planned, &sender)
    });
    let Ok(Plan { moment, keys, leased }) = plan.await else { return reading.await? };
    let mut restore = Restore { client, options, counts: BTreeMap::new() };
    leased.iter().try_for_each(|key| restore.count(Action::Leased, key))?;
    let mut reported = Instant::now();
    while let Some(batch) = batches.recv().await {
        let restored = Box::pin(restore.batch(&batch)).await;
        restored.with_context(|| {
            format!(
                "stopped after {} of {keys} keys of {moment} (a repetition continues there)",
                restore.done()
            )
        })?;
        if reported.elapsed() >= PROGRESS_INTERVAL {
            report(format_args!("{} of {keys} keys", restore.done()));
            reported = Instant::now();
        }
    }
    reading.await??;
    let counts =
        restore.counts.iter().map(|(action, count)| format!("{count} {}", action.describe(options.write)));
    let noun = if keys == 1 { "key" } else { "keys" };
    print_line(format_args!("{keys} {noun} of {moment}: {}", Vec::from_iter(counts).join(", ")))?;
    if restore.counts.contains_key(&Action::Keep) {
        print_line("to replace the keys with another value, too, add --overwrite")?;
    }
    let is_due = |action| restore.counts.contains_key(action);
    if !options.write && [Action::Create, Action::Replace].iter().any(is_due) {
        print_line("nothing was changed: add --write")?;
    }
    Ok(())
}

fn read(
    source: &Source,
    prefix: &[u8],
    planned: oneshot::Sender<Plan>,
    batches: &mpsc::Sender<Vec<Saved>>,
) -> Result<()> {
    source.avoided.iter().for_each(|damage| report(format_args!("{damage}; reading another snapshot")));
    // A transaction may delete a key and create it again, so the revision alone does not identify a change.
    let mut last = BTreeMap::<Bytes, (u64, bool)>::new();
    let mut number = 0;
    source.changes(|change| {
        number += 1;
        if change.create == Revision(0) {
            last.remove(change.key);
        } else if change.key.starts_with(prefix) {
            last.insert(Bytes::copy_from_slice(change.key), (number, change.lease.0 != 0));
        }
        Ok(())
    })?;
    let revision = source.revision();
    let moment = source.point.map_or(format!("revision {revision}"), |point| format!("--at {point}"));
    ensure!(
        !last.is_empty(),
        "no key begins with \"{}\" at revision {revision}: check the prefix, or choose a moment before the deletion",
        prefix.escape_ascii()
    );
    let leased = last.iter().filter(|(_, (_, has_lease))| *has_lease).map(|(key, _)| key.clone()).collect();
    let _ = planned.send(Plan { moment, keys: last.len(), leased });

    let send = |batch| batches.blocking_send(batch).map_err(|_| anyhow!("the restore has stopped"));
    let (mut batch, mut bytes) = (Vec::new(), 0);
    number = 0;
    source.changes(|change| {
        number += 1;
        if last.get(change.key) == Some(&(number, false)) {
            let size = 2 * change.key.len() + change.value.len();
            if batch.len() == BATCH_KEYS || !batch.is_empty() && bytes + size > BATCH_BYTES {
                send(std::mem::take(&mut batch))?;
                bytes = 0;
            }
            batch.push((Bytes::copy_from_slice(change.key), Bytes::copy_from_slice(change.value)));
            bytes += size;
        }
        Ok(())
    })?;
    if batch.is_empty() { Ok(()) } else { send(batch) }
}

impl Restore<'_> {
    fn done(&self) -> u64 {
        self.counts.values().sum()
    }

    fn count(&mut self, action: Action, key: &[u8]) -> Result<()> {
        let count = self.counts.entry(action).or_default();
        *count += 1;
        if *count <= SHOWN_MAX && action != Action::Equal {
            print_line(format_args!("{}: {}", action.describe(self.options.write), key.escape_ascii()))?;
        }
        Ok(())
    }

    /// Halves the batch if the cluster has lower limits, or if a client changes one of its keys.
    async fn batch(&mut self, batch: &[Saved]) -> Result<()> {
        let mut waiting = vec![batch];
        let mut attempts = 0;
        while let Some(part) = waiting.pop() {
            match (self.attempt(part).await, part) {
                (Ok(Some(actions)), _) => {
                    attempts = 0;
                    part.iter().zip(actions).try_for_each(|((key, _), action)| self.count(action, key))?;
                }
                (Ok(None), [(key, _)]) => {
                    attempts += 1;
                    ensure!(
                        attempts < ATTEMPTS_MAX,
                        "a client keeps changing {}: stop it",
                        key.escape_ascii()
                    );
                    waiting.push(part);
                }
                (Err(status), [(key, _), rest @ ..]) if rest.is_empty() || !may_be_too_large(&status) => {
                    bail!("cannot restore {}: {}", key.escape_ascii(), cause(&status))
                }
                _ => {
                    let (first, second) = part.split_at(part.len() / 2);
                    waiting.extend([second, first]);
                }
            }
        }
        Ok(())
    }

    /// `None` if a key has changed between the read and the write.
    async fn attempt(&self, keys: &[Saved]) -> Result<Option<Vec<Action>>, Status> {
        let reads = keys
            .iter()
            .map(|(key, _)| Op::RequestRange(RangeRequest { key: key.clone(), ..RangeRequest::default() }));
        let found = self.client.txn(&when(Vec::new(), reads, None)).await?.responses;
        let (mut actions, mut conditions, mut puts) = (Vec::new(), Vec::new(), Vec::new());
        for ((key, value), found) in keys.iter().zip(found) {
            let Some(Response::ResponseRange(found)) = found.response else {
                return Err(Status::internal("the member has answered a read with another response"));
            };
            let present = found.kvs.first();
            let action = Action::of(value, present, self.options.overwrite);
            if matches!(action, Action::Create | Action::Replace) {
                conditions.push(Compare {
                    target: CompareTarget::Mod.into(),
                    key: key.clone(),
                    target_union: Some(TargetUnion::ModRevision(
                        present.map_or(0, |present| present.mod_revision),
                    )),
                    ..Compare::default()
                });
                puts.push(Op::RequestPut(PutRequest {
                    key: key.clone(),
                    value: value.clone(),
                    ..PutRequest::default()
                }));
            }
            actions.push(action);
        }
        let is_done = !self.options.write
            || puts.is_empty()
            || self.client.txn(&when(conditions, puts, None)).await?.succeeded;
        Ok(is_done.then_some(actions))
    }
}

fn may_be_too_large(status: &Status) -> bool {
    status.code() == Code::InvalidArgument
        || status.code() == Code::ResourceExhausted && !is_temporary(status)
}
