//! A claimed job, and the ways in which its attempt ends.

use super::{JobInfo, JobState, Queue, layout::Folder};
use crate::{Condition, Error, Op, Outcome, Result, Session, Txn, Warning, pool::Seat};
use bytes::Bytes;

/// A job that this client has claimed. Stop the work when its [session](Self::session) is in doubt.
///
/// If this value is dropped or the process dies, the job returns to its place, and the attempt counts. The methods that
/// end the attempt fail with [`Error::Lost`] if the claim has already ended.
#[derive(Debug)]
#[must_use = "a dropped job returns to its queue"]
pub struct Job {
    queue: Queue,
    seat: Seat,
    id: String,
    body: Bytes,
    attempt: u32,
}

impl Job {
    pub(super) fn new(queue: Queue, seat: Seat, id: String, body: Bytes, attempt: u32) -> Self {
        Self { queue, seat, id, body, attempt }
    }

    /// The same in each attempt, so that a consumer can recognise a repetition.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The argument of [`Queue::push`].
    pub fn body(&self) -> &Bytes {
        &self.body
    }

    /// The number of this attempt, from 1.
    pub fn attempt(&self) -> u32 {
        self.attempt
    }

    /// The session of the claim.
    pub fn session(&self) -> &Session {
        &self.seat.session
    }

    /// Deletes the finished job.
    pub async fn done(self) -> Result<()> {
        let ops = self.deletions().into();
        self.end(ops).await
    }

    /// Returns the job to its place after [`Queue::retry_delay`]. After the last attempt, it becomes a dead letter.
    pub async fn fail(self) -> Result<()> {
        if self.attempt >= self.queue.attempts_max {
            return self.bury().await;
        }
        let op = match self.queue.timer(self.queue.retry_delay).await? {
            Some(lease) => self.queue.layout.delay(&self.id, lease),
            None => self.delete(Folder::Claims),
        };
        match self.end(vec![op]).await {
            // The delay has passed before it could be written. The end of the session frees the job.
            Err(error @ Error::Rejected { .. }) if error.is_session_gone() => Ok(()),
            ended => ended,
        }
    }

    /// Returns the job to its place at once. This attempt does not count, so use it when the consumer shuts down.
    pub async fn give_back(self) -> Result<()> {
        let ops = vec![self.delete(Folder::Claims), self.forgive()];
        self.end(ops).await
    }

    /// Turns the job into a dead letter, because no further attempt can succeed.
    pub async fn bury(self) -> Result<()> {
        self.move_to_dead_letters(None).await
    }

    /// As [`Self::done`], with further operations. Returns their outcome, with the seat if that can be used again.
    pub(super) async fn done_with(mut self, further: Vec<Op>) -> Result<Option<(Seat, Outcome)>> {
        let outcome = self.write(self.deletions().into_iter().chain(further).collect()).await?;
        Ok(outcome.filter(|_| self.queue.pool.is_reusable(&self.seat)).map(|outcome| (self.seat, outcome)))
    }

    pub(super) async fn bury_unstarted(self) -> Result<()> {
        let forgive = self.forgive();
        self.move_to_dead_letters(Some(forgive)).await
    }

    pub(super) fn info(&self) -> JobInfo {
        JobInfo {
            id: self.id.clone(),
            body: self.body.clone(),
            state: JobState::Taken,
            attempts: self.attempt,
        }
    }

    async fn move_to_dead_letters(self, further: Option<Op>) -> Result<()> {
        let (client, id) = (self.queue.client.clone(), self.id.clone());
        let letter = Op::put(self.queue.layout.key(Folder::Dead, &id), &self.body);
        let ops = [self.delete(Folder::Claims), self.delete(Folder::Jobs), letter].into_iter().chain(further);
        self.end(ops.collect()).await?;
        client.warn(&Warning::DeadLetter { id });
        Ok(())
    }

    async fn end(mut self, ops: Vec<Op>) -> Result<()> {
        self.write(ops).await?;
        self.queue.pool.give_back(self.seat);
        Ok(())
    }

    /// Runs the operations if the claim still exists. Returns the outcome unless its answer was lost.
    async fn write(&mut self, ops: Vec<Op>) -> Result<Option<Outcome>> {
        let (Queue { client, layout, .. }, mark) = (&self.queue, &mut self.seat.mark);
        // The last write with this mark has created the claim.
        let is_claimed = Condition::modified(layout.key(Folder::Claims, &self.id), mark.revision());
        let end = Txn::when([is_claimed])
            .then(ops)
            .then([mark.note(layout.root(), &self.id)])
            .otherwise([mark.note(layout.root(), "")]);
        let (id, outcome) = mark.write(client, layout.root(), end).await?;
        if id.is_empty() { Err(Error::Lost) } else { Ok(outcome) }
    }

    fn deletions(&self) -> [Op; 4] {
        [Folder::Claims, Folder::Jobs, Folder::Starts, Folder::Returns].map(|folder| self.delete(folder))
    }

    fn forgive(&self) -> Op {
        Op::put(self.queue.layout.key(Folder::Returns, &self.id), "")
    }

    fn delete(&self, folder: Folder) -> Op {
        Op::delete(self.queue.layout.one(folder, &self.id))
    }
}
