//! Clients that write continuously, optionally with a pause. Each write creates its own revision.

use quorate_web::proto::etcdserverpb::{PutRequest, kv_client::KvClient};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::{task::JoinHandle, time::sleep};
use tonic::transport::Channel;

const VALUE: [u8; 100] = [b'v'; 100];
/// Number of keys of each writer.
const KEYS: u64 = 100;
/// Pause after a failed write, and between two polls.
pub const PAUSE: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
struct Progress {
    acknowledged: AtomicU64,
    newest: AtomicI64,
    ended: AtomicBool,
}

#[derive(Debug)]
pub struct Writers {
    progress: Arc<Progress>,
    tasks: Vec<JoinHandle<()>>,
}

impl Writers {
    /// Starts `number` writers on the current runtime.
    pub fn start(channels: &[Channel], number: usize, pause: Duration) -> Self {
        let progress = Arc::new(Progress::default());
        let write =
            |writer: usize| tokio::spawn(write(Arc::clone(&progress), channels.to_vec(), writer, pause));
        Self { tasks: (0..number).map(write).collect(), progress }
    }

    pub fn acknowledged(&self) -> u64 {
        self.progress.acknowledged.load(Ordering::Relaxed)
    }

    /// The highest revision of an acknowledged write.
    pub fn newest(&self) -> i64 {
        self.progress.newest.load(Ordering::Relaxed)
    }

    pub async fn reach(&self, revision: i64) {
        while self.newest() < revision {
            sleep(PAUSE).await;
        }
    }

    /// Writes per second while `work` runs, and the result of `work`.
    pub async fn rate_during<T>(&self, work: impl Future<Output = T>) -> (f64, T) {
        let (begun, before) = (Instant::now(), self.acknowledged());
        let done = work.await;
        #[expect(clippy::cast_precision_loss, reason = "few writes")]
        let written = (self.acknowledged() - before) as f64;
        (written / begun.elapsed().as_secs_f64(), done)
    }

    /// Lets pending writes finish; returns the last revision.
    pub async fn end(self) -> i64 {
        self.progress.ended.store(true, Ordering::Relaxed);
        for task in self.tasks {
            task.await.expect("no client panics");
        }
        self.progress.newest.load(Ordering::Relaxed)
    }
}

async fn write(progress: Arc<Progress>, channels: Vec<Channel>, writer: usize, pause: Duration) {
    let mut member = writer;
    for number in 0_u64.. {
        if progress.ended.load(Ordering::Relaxed) {
            return;
        }
        let key = format!("written/{writer}/{}", number % KEYS);
        let put = PutRequest { key: key.into(), value: VALUE.to_vec().into(), ..PutRequest::default() };
        match KvClient::new(channels[member % channels.len()].clone()).put(put).await {
            Ok(response) => {
                progress.acknowledged.fetch_add(1, Ordering::Relaxed);
                progress.newest.fetch_max(
                    response.into_inner().header.map_or(0, |header| header.revision),
                    Ordering::Relaxed,
                );
                if !pause.is_zero() {
                    sleep(pause).await;
                }
            }
            Err(_) => {
                member += 1;
                sleep(PAUSE).await;
            }
        }
    }
}
