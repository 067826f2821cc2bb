//! Uploads a running backup to its bucket. The other tasks write only to the working copy.

use super::{
    Backup, CHECK_ATTEMPTS, CHECK_INTERVAL, PAUSE, bucket::InUse, metrics::Task, mirror::Mirror, say,
};
use anyhow::{Error, Result};
use futures::FutureExt as _;
use quorate_config::bucket_limits::{SWEEP_DELAY, UNSENT_BYTES_MAX};
use quorate_core::types::WallMs;
use std::{cell::Cell, future::pending};
use tokio::{
    task::{JoinHandle, spawn_local},
    time::{Instant, sleep, sleep_until},
};

/// The distance between the working copy and the bucket.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    bytes: Cell<u64>,
    /// The working copy has all changes up to this time.
    pub recorded: Cell<Option<WallMs>>,
    /// The start of the last round that has stored everything.
    uploaded: Cell<Option<Instant>>,
}

impl Backup<'_> {
    /// Returns only if another process has become the writer, or after any error with `--once`.
    pub(super) async fn upload_regularly(&self, mirror: Option<&mut Mirror>) -> Error {
        let (Some(mirror), Some(backlog)) = (mirror, &self.backlog) else { return pending().await };
        let mut sweep: Option<JoinHandle<Result<()>>> = None;
        loop {
            // The regular sync reports an error.
            let _ = self.recorder.borrow_mut().sync();
            let (began, bytes, recorded) = (Instant::now(), backlog.bytes.get(), backlog.recorded.get());
            let in_use =
                self.recorder.borrow().history().and_then(|history| Some(history.bases.last()?.time));
            let is_complete = match Box::pin(mirror.upload(in_use)).await {
                Ok(is_complete) => is_complete,
                Err(error) if self.options.once || error.is::<InUse>() => return error,
                Err(error) => {
                    self.failed(Task::Uploads, &format!("{error:#}"));
                    sleep(PAUSE).await;
                    continue;
                }
            };
            backlog.bytes.set(backlog.bytes.get() - bytes);
            if self.progress.borrow_mut().succeed(Task::Uploads) {
                say("the bucket accepts uploads again");
            }
            if !is_complete {
                continue;
            }
            backlog.uploaded.set(Some(began));
            self.progress.borrow_mut().current = recorded;
            match sweep.take_if(|task| task.is_finished()).and_then(|task| task.now_or_never()) {
                Some(Ok(Err(error))) => self.failed(Task::Deletions, &format!("{error:#}")),
                Some(_) => drop(self.progress.borrow_mut().succeed(Task::Deletions)),
                None => {}
            }
            if sweep.is_none() {
                let (bucket, (before, used)) = (mirror.bucket.clone(), mirror.used());
                sweep = Some(spawn_local(async move {
                    sleep(SWEEP_DELAY).await;
                    bucket.sweep(before, used).await
                }));
            }
            sleep_until(began + self.options.sync_interval.min(CHECK_INTERVAL)).await;
        }
    }

    /// Waits until the bucket, if there is one, has the present files of the working copy.
    pub(super) async fn uploaded(&self) {
        let now = Some(Instant::now());
        while self.backlog.as_ref().is_some_and(|backlog| backlog.uploaded.get() <= now) {
            sleep(CHECK_INTERVAL / CHECK_ATTEMPTS).await;
        }
    }

    pub(super) fn count_unsent(&self, bytes: u64) {
        if let Some(backlog) = &self.backlog {
            backlog.bytes.set(backlog.bytes.get() + bytes);
        }
    }

    pub(super) fn waits_for_bucket(&self) -> bool {
        self.backlog.as_ref().is_some_and(|backlog| backlog.bytes.get() > UNSENT_BYTES_MAX)
    }
}
