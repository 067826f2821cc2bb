//! Carries replies from the two halves to the workers. The id of a request names its worker, so the workers share no
//! table, and a half wakes each worker once for all its replies.

#![expect(clippy::disallowed_types, reason = "passes the errors of the member on to the client APIs")]

use quorate_core::{
    command::RequestError,
    member::{LocalRequestId, MemberReply},
    types::timeline::Timeline,
};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock},
};
use tokio::sync::{mpsc, oneshot};

/// The bits of an id that count the requests of a worker. At 200,000 a second, they last for 44 years.
const SEQUENCE_BITS: u32 = 48;

/// A reply, and when the request passed each step.
pub(super) type TimedReply = (Result<MemberReply, RequestError>, Timeline);

type Batch = Vec<(LocalRequestId, TimedReply)>;

/// The queue of each worker. It has at most as many replies as the worker has sent requests.
#[derive(Debug, Default)]
pub(super) struct ReplyQueues(RwLock<Vec<mpsc::UnboundedSender<Batch>>>);

/// The replies that a half has not sent yet, by worker.
#[derive(Debug, Default)]
pub(super) struct Replies(Vec<Batch>);

impl Replies {
    pub fn add(&mut self, local_id: LocalRequestId, reply: TimedReply) {
        let worker = (local_id.0 >> SEQUENCE_BITS) as usize;
        self.0.resize_with(self.0.len().max(worker + 1), Vec::new);
        self.0[worker].push((local_id, reply));
    }

    pub fn send(&mut self, queues: &ReplyQueues) {
        for (worker, batch) in self.0.drain(..).enumerate().filter(|(_, batch)| !batch.is_empty()) {
            // If the worker has ended, so have its callers.
            let _ = queues.0.read().unwrap_or_else(PoisonError::into_inner)[worker].send(batch);
        }
    }
}

/// The requests of one worker that wait for a reply. A caller that leaves removes its request.
#[derive(Debug)]
pub(super) struct Waiting(Mutex<Callers>);

#[derive(Debug)]
struct Callers {
    next: LocalRequestId,
    by_id: BTreeMap<LocalRequestId, oneshot::Sender<TimedReply>>,
}

impl Waiting {
    /// Adds a worker, and passes its replies on in a task of the calling thread.
    pub fn start_here(queues: &ReplyQueues) -> Arc<Self> {
        let (sender, mut queue) = mpsc::unbounded_channel();
        let mut queues = queues.0.write().unwrap_or_else(PoisonError::into_inner);
        let first = (queues.len() as u64).checked_mul(1 << SEQUENCE_BITS).expect("at most 65,536 workers");
        queues.push(sender);
        let waiting =
            Arc::new(Self(Mutex::new(Callers { next: LocalRequestId(first), by_id: BTreeMap::new() })));
        let answered = Arc::clone(&waiting);
        actix_rt::spawn(async move {
            while let Some(batch) = queue.recv().await {
                answered.answer(batch);
            }
        });
        waiting
    }

    pub fn register(&self) -> (LocalRequestId, oneshot::Receiver<TimedReply>) {
        let (caller, receiver) = oneshot::channel();
        let mut callers = self.callers();
        let local_id = callers.next;
        callers.next.0 += 1;
        callers.by_id.insert(local_id, caller);
        (local_id, receiver)
    }

    /// Drops the replies whose callers have gone.
    pub fn answer(&self, replies: impl IntoIterator<Item = (LocalRequestId, TimedReply)>) {
        let mut callers = self.callers();
        for (local_id, reply) in replies {
            if let Some(caller) = callers.by_id.remove(&local_id) {
                let _ = caller.send(reply);
            }
        }
    }

    /// Removes a request. `false`: it already has a reply.
    pub fn remove(&self, local_id: LocalRequestId) -> bool {
        self.callers().by_id.remove(&local_id).is_some()
    }

    fn callers(&self) -> MutexGuard<'_, Callers> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[actix_rt::test]
    async fn a_request_is_answered_once_at_its_own_worker_unless_it_is_cancelled() {
        let queues = ReplyQueues::default();
        let [one, other] = [(); 2].map(|()| Waiting::start_here(&queues));
        let (first, answered) = one.register();
        let (cancelled, mut never) = one.register();
        let (of_other, answered_there) = other.register();
        assert!(one.remove(cancelled));
        let timeline = Timeline::default();
        let mut replies = Replies::default();
        replies.add(of_other, (Ok(MemberReply::Transferred), timeline));
        replies.add(cancelled, (Ok(MemberReply::Ready), timeline));
        replies.add(first, (Err(RequestError::NoLeader), timeline));
        replies.add(first, (Ok(MemberReply::Ready), timeline));
        replies.send(&queues);
        assert_eq!(answered.await, Ok((Err(RequestError::NoLeader), timeline)));
        assert_eq!(answered_there.await, Ok((Ok(MemberReply::Transferred), timeline)));
        assert!(never.try_recv().is_err() && !one.remove(first));
    }
}
