//! The lines on their way to one output of the log. A thread writes them, so that a pipe that nobody reads, or a
//! disk that hangs, stops no other thread. If the queue is full, lines are dropped and counted.

use prometheus_client::metrics::counter::Counter;
use std::{
    collections::VecDeque,
    io,
    sync::{Arc, Condvar, LazyLock, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

/// A queue accepts no further line at this size.
pub(crate) const LOG_QUEUE_BYTES: usize = 1 << 20;

/// The lines that were dropped or could not be written, over all outputs.
pub(crate) static LOST_LINES: LazyLock<Counter> = LazyLock::new(Counter::default);

#[derive(Debug, Default)]
pub(super) struct LogQueue {
    waiting: Mutex<Waiting>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Waiting {
    lines: VecDeque<Vec<u8>>,
    /// Includes the line that is being written.
    bytes: usize,
    writes_since: Option<Instant>,
    /// Since the queue was last empty.
    dropped: u64,
}

impl LogQueue {
    /// Starts the thread, which calls `write` for each line until the process ends.
    pub fn start(mut write: impl FnMut(&[u8]) -> io::Result<()> + Send + 'static) -> io::Result<Arc<Self>> {
        let queue = Arc::new(Self::default());
        let own = Arc::clone(&queue);
        thread::Builder::new().name("log-output".into()).spawn(move || {
            loop {
                own.write_next(&mut write);
            }
        })?;
        Ok(queue)
    }

    fn write_next(&self, write: impl FnOnce(&[u8]) -> io::Result<()>) {
        let waited = self.changed.wait_while(self.lock(), |waiting| waiting.lines.is_empty());
        let mut waiting = waited.unwrap_or_else(PoisonError::into_inner);
        let line = waiting.lines.pop_front().unwrap_or_default();
        waiting.writes_since = Some(Instant::now());
        drop(waiting);
        if write(&line).is_err() {
            LOST_LINES.inc();
        }
        let mut waiting = self.lock();
        waiting.bytes -= line.len();
        waiting.writes_since = None;
        let lines = if waiting.bytes == 0 { std::mem::take(&mut waiting.dropped) } else { 0 };
        drop(waiting);
        self.changed.notify_all();
        if lines > 0 {
            tracing::warn!(target: "quorate", lines, "dropped log lines, because an output of the log was blocked or too slow");
        }
    }

    pub fn push(&self, line: &[u8]) {
        let mut waiting = self.lock();
        if waiting.bytes >= LOG_QUEUE_BYTES {
            waiting.dropped += 1;
            LOST_LINES.inc();
            return;
        }
        waiting.bytes += line.len();
        waiting.lines.push_back(line.to_vec());
        drop(waiting);
        self.changed.notify_all();
    }

    /// Waits until all lines are written. Returns false if that takes longer than `limit`.
    pub fn flush(&self, limit: Duration) -> bool {
        let waited = self.changed.wait_timeout_while(self.lock(), limit, |waiting| waiting.bytes > 0);
        waited.is_ok_and(|(_, wait)| !wait.timed_out())
    }

    /// How long the current write has taken so far.
    pub fn blocked_for(&self) -> Duration {
        self.lock().writes_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::sync_channel;

    #[test]
    fn a_blocked_output_drops_and_counts_lines() {
        let (output, written) = sync_channel(0);
        let queue = LogQueue::start(move |line| output.send(line[0]).map_err(io::Error::other)).unwrap();
        (0..7).for_each(|number| queue.push(&vec![number; LOG_QUEUE_BYTES / 4]));
        assert_eq!(queue.lock().dropped, 3);
        assert!(!queue.flush(Duration::from_millis(1)));
        assert_eq!(written.iter().take(4).collect::<Vec<_>>(), [0, 1, 2, 3]);
        assert!(queue.flush(Duration::from_secs(60)));
        queue.push(&[9]);
        assert_eq!(written.recv(), Ok(9));
    }
}
