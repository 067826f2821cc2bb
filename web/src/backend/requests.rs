//! The part of a [`Backend`] that real and simulated members share. Each function has the name of its method.

use super::{
    Backend, Consistency, Context,
    read_groups::{self, ReadGroups},
};
use crate::runtime::{now, sleep, timeout, timeout_at};
use quorate_core::{
    command::{Command, Member, Prepared, Proposable as _, Reply, RequestError},
    kv::lease::{LeaseCall, LeaseTime},
    machine::{View, check_and_prepare},
    member::{Body, MemberReply},
    storage::StateReader,
    types::{MemberId, Revision, entry::MembershipChange, timeline::Timeline},
};
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;

/// The first pause before a write is proposed again. It doubles each time.
const FULL_LOG_PAUSE: Duration = Duration::from_millis(50);

type Answer<T> = Result<T, RequestError>;

/// The settings of a member that concern its requests.
#[derive(Clone, Copy, Debug)]
pub struct RequestSettings {
    /// The member that gets the requests.
    pub member: MemberId,
    /// `--max-request-bytes`.
    pub max_request_bytes: usize,
    /// The time of a request without a deadline.
    pub request_timeout: Duration,
    /// Also the longest pause before a write is proposed again.
    pub election_timeout: Duration,
}

/// Carries requests to the two halves of a member.
pub trait Host: Backend {
    /// They are the same for each call.
    fn settings(&self) -> RequestSettings;

    /// Sends one request to the log half, which replies at the deadline at the latest. Dropping the future cancels it.
    fn send(
        &self,
        body: Body,
        context: Context,
        timeline: &mut Timeline,
    ) -> impl Future<Output = Answer<MemberReply>> + Send;

    /// Each worker has its own.
    fn read_groups(&self) -> &ReadGroups;

    /// A group of reads leaves after this. The simulator pauses here, as if other tasks of the worker ran first.
    fn gather_reads(&self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// If the state store is too far behind for a write of this size: the size from which writes must wait.
    fn held_write_bytes(&self, bytes: u64) -> Option<watch::Receiver<u64>>;

    /// Waits until the state half has finished a compaction.
    fn compaction_finished(&self, revision: Revision) -> impl Future<Output = Answer<()>> + Send;
}

/// Checks a command against the newest state of the member, for [`propose`].
///
/// # Errors
/// The command must not enter the log.
pub fn prepare(host: &impl Host, command: &Command, context: Context) -> Answer<Prepared> {
    let RequestSettings { member, max_request_bytes, .. } = host.settings();
    let Context { caller, request_bytes, .. } = context;
    check_and_prepare(&host.current(), member, caller, command, request_bytes, max_request_bytes)
}

/// A proposal that a full log has rejected had no effect, so it waits and is proposed again.
///
/// # Errors
/// The last error of the member.
pub async fn propose(
    host: &impl Host,
    prepared: Prepared,
    context: Context,
    timeline: &mut Timeline,
) -> Answer<Reply> {
    if let Some(held) = host.held_write_bytes(prepared.growth_bytes) {
        Box::pin(wait_for_store(host, held, prepared.growth_bytes, context)).await;
    }
    let mut until = context.deadline;
    let mut pause = FULL_LOG_PAUSE;
    loop {
        let answer = host.send(Body::Propose(prepared.clone()), context, timeline).await;
        if !matches!(answer, Err(RequestError::TooManyRequests(_)))
            || *until.get_or_insert_with(|| now() + host.settings().request_timeout) < now() + pause
        {
            return answer.map(MemberReply::into_reply);
        }
        Box::pin(sleep(pause)).await;
        pause = (pause * 2).min(host.settings().election_timeout);
    }
}

/// Takes at most half of the write's time, and never fails it.
async fn wait_for_store(host: &impl Host, mut held: watch::Receiver<u64>, bytes: u64, context: Context) {
    let own = host.settings().request_timeout;
    let time = context.deadline.map_or(own, |theirs| own.min(theirs.saturating_duration_since(now())));
    let _ = timeout(time / 2, async { drop(held.wait_for(|held| bytes < *held).await) }).await;
}

/// # Errors
/// The error of the member, also if its state has diverged.
pub async fn view<H: Host>(
    host: &H,
    consistency: Consistency,
    context: Context,
    timeline: &mut Timeline,
) -> Answer<Arc<View<H::Reader>>> {
    if consistency == Consistency::Linearizable {
        let (confirmed, passed) = read_groups::confirm(host, context).await;
        *timeline = passed;
        confirmed?;
    }
    let view = host.current();
    view.check_not_diverged()?;
    Ok(view)
}

/// # Errors
/// The error of the member.
pub async fn lease(host: &impl Host, call: LeaseCall, context: Context) -> Answer<Option<LeaseTime>> {
    host.send(Body::Lease(call), context, &mut Timeline::default()).await.map(MemberReply::into_lease_time)
}

/// # Errors
/// The error of the member.
pub async fn reconfigure(
    host: &impl Host,
    change: MembershipChange,
    context: Context,
) -> Answer<Vec<Member>> {
    let reply = host.send(Body::Reconfigure(change), context, &mut Timeline::default()).await?;
    Ok(MembershipChange::unpack(reply.into_reply()))
}

/// # Errors
/// The error of the member.
pub async fn transfer(host: &impl Host, target: MemberId, context: Context) -> Answer<()> {
    host.send(Body::Transfer(target), context, &mut Timeline::default()).await.map(drop)
}

/// As in etcd, only the deadline of the caller applies, because the compaction of a large store may take longer than
/// other requests.
///
/// # Errors
/// The deadline has passed, or the member stops.
#[expect(clippy::disallowed_methods, reason = "the member has answered, and only this wait times out")]
pub async fn compacted_physically(host: &impl Host, revision: Revision, context: Context) -> Answer<()> {
    let finished = host.compaction_finished(revision);
    match context.deadline {
        Some(deadline) => {
            timeout_at(deadline.into(), finished).await.map_err(|_| RequestError::timed_out())?
        }
        None => finished.await,
    }
}

/// Replaces the state of [`Backend::current`], and notifies the receivers of [`Backend::v2_changes`]. These also wake
/// when a diverged state becomes valid again, because they have missed the changes in between.
pub fn publish<R: StateReader>(
    current: &watch::Sender<Arc<View<R>>>,
    v2_changes: &watch::Sender<u64>,
    view: Arc<View<R>>,
) {
    let (v2_index, is_trusted) = (view.v2_index(), view.check_not_diverged().is_ok());
    let is_back = current.send_replace(view).check_not_diverged().is_err() && is_trusted;
    v2_changes.send_if_modified(|index| std::mem::replace(index, v2_index) != v2_index || is_back);
}
