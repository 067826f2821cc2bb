//! Linearizable reads of one worker share a request to the member.
//!
//! The member confirms that its state has all writes that were acknowledged before the request arrived. That also
//! holds for each read that began before the request left. So a read may join a group until it leaves, and never later.

use super::{Context, requests::Host};
use crate::runtime::{spawn, until};
use quorate_core::{command::RequestError, member::Body, types::timeline::Timeline};
use std::{
    cmp::Reverse,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Instant,
};
use tokio::sync::oneshot;

type Answer = (Result<(), RequestError>, Timeline);

/// The groups that have not left yet: one without [`Context::require_leader`], and one with it. Only its task owns a
/// group, so nobody joins one whose runtime has ended.
#[derive(Debug, Default)]
pub struct ReadGroups(Mutex<[Weak<Group>; 2]>);

type Group = Mutex<Vec<Read>>;

#[derive(Debug)]
struct Read {
    deadline: Option<Instant>,
    answer: oneshot::Sender<Answer>,
}

impl ReadGroups {
    /// Returns the group if it is new.
    fn join(&self, require_leader: bool, read: Read) -> Option<Arc<Group>> {
        let open = &mut locked(&self.0)[usize::from(require_leader)];
        if let Some(group) = open.upgrade() {
            locked(&group).push(read);
            return None;
        }
        let group = Arc::new(Mutex::new(vec![read]));
        *open = Arc::downgrade(&group);
        Some(group)
    }

    /// Later reads begin another group.
    fn close(&self, require_leader: bool) {
        locked(&self.0)[usize::from(require_leader)] = Weak::new();
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns once the newest state of the member has all writes that were acknowledged before this call.
pub(super) async fn confirm(host: &impl Host, context: Context) -> Answer {
    let (answer, answered) = oneshot::channel();
    let read = Read { deadline: context.deadline, answer };
    if let Some(group) = host.read_groups().join(context.require_leader, read) {
        // A new task runs after those that are ready, so their reads join.
        spawn(send(host.clone(), group, context));
    }
    answered.await.unwrap_or((Err(RequestError::Stopped), Timeline::default()))
}

/// The request lasts as long as the most patient read, and is cancelled once no read waits for it.
#[expect(clippy::disallowed_methods, reason = "the member knows only the last deadline of a group")]
async fn send(host: impl Host, group: Arc<Group>, context: Context) {
    host.gather_reads().await;
    host.read_groups().close(context.require_leader);
    let mut reads = std::mem::take(&mut *locked(&group));
    reads.sort_by_key(|read| read.deadline.map(Reverse));
    let deadline = reads.first().and_then(|read| read.deadline);
    let mut sent = pin!(async {
        let mut timeline = Timeline::default();
        let reply = host.send(Body::Read, Context { deadline, ..context }, &mut timeline).await;
        (reply.map(drop), timeline)
    });
    while let Some(mut hastiest) = reads.pop() {
        tokio::select! {
            biased;
            () = hastiest.answer.closed() => {}
            answer = &mut sent => {
                // A client may have left meanwhile.
                return reads.drain(..).chain([hastiest]).for_each(|read| drop(read.answer.send(answer.clone())));
            }
            () = until(hastiest.deadline.filter(|own| Some(*own) != deadline)) => {
                let _ = hastiest.answer.send((Err(RequestError::timed_out()), Timeline::default()));
            }
        }
    }
}
