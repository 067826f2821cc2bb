//! Writes that take effect exactly once, although their requests are repeated after a lost answer.

use crate::{Client, Condition, Error, Keys, Op, Outcome, Result, Revision, Txn, keys::text, pool::Pool};
use std::time::Duration;

/// The TTL of the marks of [`Writer`]. With the default patience, a mark outlasts all attempts of its write.
const TTL: Duration = Duration::from_secs(60);

/// A key of a session that each of its writes changes. A write requires the revision of the write before, so neither a
/// repetition nor a late copy can run it again.
#[derive(Debug)]
pub(crate) struct Mark {
    lease: i64,
    revision: Revision,
}

impl Mark {
    pub fn new(lease: i64) -> Self {
        Self { lease, revision: 0 }
    }

    /// A text that no other write of any session has.
    pub fn unique(&self) -> String {
        match self.revision {
            0 => format!("{:016x}", self.lease),
            revision => format!("{:016x}-{revision:x}", self.lease),
        }
    }

    /// The revision of the last write, or 0.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The operation that each branch of a write must have. The mark is below `folder`, so that the permission for a
    /// recipe covers it.
    pub fn note(&self, folder: &str, note: &str) -> Op {
        Op::put_leased(self.key(folder), note, self.lease)
    }

    /// Returns the note of the branch that has run, and the outcome unless its answer was lost. After an error, the mark
    /// must not be used again.
    pub async fn write(
        &mut self,
        client: &Client,
        folder: &str,
        write: Txn,
    ) -> Result<(String, Option<Outcome>)> {
        let key = self.key(folder);
        let read = [Op::get(Keys::one(&key))];
        let is_next = Condition::modified(&key, self.revision);
        let guarded = Txn::when([is_next]).then([Op::txn(write)]).then(read.clone()).otherwise(read);
        let failures = client.members.failures();
        let mut outcome = client.repeat(&guarded).await?;
        let was_repeated = client.members.failures() > failures;
        match outcome.reads.pop().and_then(|mut found| found.kvs.pop()) {
            Some(mark) if outcome.succeeded || was_repeated => {
                self.revision = mark.modified;
                Ok((text(&mark.value), outcome.succeeded.then_some(outcome)))
            }
            None if was_repeated => {
                Err(Error::UnknownOutcome("the session ended while no member answered".into()))
            }
            _ => Err(Error::Lost),
        }
    }

    fn key(&self, folder: &str) -> String {
        format!("{folder}/marks/{:016x}", self.lease)
    }
}

/// Writes exactly once, with sessions of its own.
#[derive(Clone, Debug)]
pub(crate) struct Writer {
    client: Client,
    folder: String,
    pool: Pool,
}

impl Writer {
    pub fn new(client: &Client, folder: &str) -> Self {
        Self { client: client.clone(), folder: folder.into(), pool: Pool::new(client, TTL) }
    }

    /// Runs the operation, and returns its revision.
    pub async fn run(&self, op: Op) -> Result<Revision> {
        Ok(self.write(|mark| Txn::of([op.clone(), mark.note(&self.folder, "")])).await?.1)
    }

    /// Returns the note and the revision of the write that `build` returns.
    pub async fn write(&self, build: impl Fn(&Mark) -> Txn) -> Result<(String, Revision)> {
        let mut has_retried = false;
        loop {
            let mut seat = self.pool.take().await?;
            let write = build(&seat.mark);
            match seat.mark.write(&self.client, &self.folder, write).await {
                // An idle session has ended unnoticed, and the write has not run.
                Err(error) if error.is_session_gone() && !has_retried => has_retried = true,
                written => {
                    let written = (written?.0, seat.mark.revision());
                    self.pool.give_back(seat);
                    return Ok(written);
                }
            }
        }
    }
}
