//! Long work on the files of the state store, on a thread of its own.

use super::StateError;
use std::{
    sync::mpsc::{self, RecvTimeoutError},
    thread::{self, JoinHandle},
    time::Duration,
};

/// When this is dropped, it asks the thread to end and waits for that.
pub(super) struct Task {
    running: Option<(mpsc::Sender<()>, Thread)>,
}

type Thread = JoinHandle<Result<(), StateError>>;

/// Tells a task whether it should end.
pub(super) struct Stop(mpsc::Receiver<()>);

impl Stop {
    /// Pauses the task. Returns `true`, without the pause, if the task should end.
    pub fn wait(&self, pause: Duration) -> bool {
        self.0.recv_timeout(pause) != Err(RecvTimeoutError::Timeout)
    }
}

impl Task {
    pub fn start(
        name: &str,
        work: impl FnOnce(&Stop) -> Result<(), StateError> + Send + 'static,
    ) -> Result<Self, StateError> {
        let (alive, stop) = mpsc::channel();
        let thread = thread::Builder::new().name(name.into()).spawn(move || work(&Stop(stop)));
        Ok(Self { running: Some((alive, thread.map_err(super::no_thread)?)) })
    }

    /// Removes a task that has ended, and returns its error.
    pub fn reap(task: &mut Option<Self>) -> Result<(), StateError> {
        let has_ended =
            |task: &mut Self| task.running.as_ref().is_none_or(|(_, thread)| thread.is_finished());
        task.take_if(has_ended).map_or(Ok(()), |mut task| task.end())
    }

    /// Stops a task, and returns its error.
    pub fn finish(task: &mut Option<Self>) -> Result<(), StateError> {
        task.take().map_or(Ok(()), |mut task| task.end())
    }

    fn end(&mut self) -> Result<(), StateError> {
        let Some((alive, thread)) = self.running.take() else { return Ok(()) };
        drop(alive);
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        // The store is closed, and the next start finds any damage again.
        let _ = self.end();
    }
}
