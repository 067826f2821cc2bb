//! A simulated link to a member. The test forwards the connections from other members, and delays their data.
//! Clients connect directly.

use harness::prelude::*;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::mpsc,
    time::{Instant, sleep_until},
};

/// Maximum number of bytes that are forwarded at once.
const PIECE_BYTES: usize = 16 << 10;
/// Maximum number of pieces in transit on one connection, more than fit into any link here.
const PIECES_MAX: usize = 4_096;
/// The link accepts data for this time in advance, so that a late timer does not lower its speed.
const QUEUE: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
pub struct Speed {
    pub bytes_per_second: u64,
    pub round_trip: Duration,
}

/// The link exists until this value is dropped.
pub struct Link {
    wire: Arc<Wire>,
    _forwarding: Load,
}

/// One direction of a link. `None`: unlimited.
#[derive(Default)]
struct Wire(Mutex<Option<Limit>>);

struct Limit {
    speed: Speed,
    /// Time at which all previous data has left.
    free_at: Instant,
    bytes: usize,
}

impl Link {
    /// Puts an unlimited link in front of a member that has not started yet.
    pub fn new(member: &mut Member) -> Result<Self> {
        let (outer, inner, wire) = (member.peer.clone(), free_address()?, Arc::<Wire>::default());
        member.set("--listen-peer-urls", &format!("http://{inner}"));
        let shared = Arc::clone(&wire);
        let forwarding = Load::start(Pace::Clients(1, Duration::ZERO), async move |_, _| {
            let listener = TcpListener::bind(&outer).await?;
            loop {
                let (from, _) = listener.accept().await?;
                let Ok(to) = TcpStream::connect(&inner).await else { continue };
                from.set_nodelay(true).and(to.set_nodelay(true))?;
                let ((from_read, from_write), (to_read, to_write)) = (from.into_split(), to.into_split());
                tokio::spawn(carry(from_read, to_write, Arc::clone(&shared)));
                tokio::spawn(carry(to_read, from_write, Arc::default()));
            }
        });
        Ok(Self { wire, _forwarding: forwarding })
    }

    pub fn limit(&self, speed: Speed) {
        *self.wire.lock() = Some(Limit { speed, free_at: Instant::now(), bytes: 0 });
    }

    /// The number of bytes that have passed at the limited speed.
    pub fn delayed_bytes(&self) -> usize {
        self.wire.lock().as_ref().map_or(0, |limit| limit.bytes)
    }
}

impl Wire {
    fn lock(&self) -> MutexGuard<'_, Option<Limit>> {
        self.0.lock().expect("no task panics")
    }

    /// Sends data of this size. Returns when the link accepts more, and when the data arrives; `None`: at once.
    fn pass(&self, bytes: usize) -> Option<(Instant, Instant)> {
        let mut state = self.lock();
        let Limit { speed, free_at, bytes: total } = state.as_mut()?;
        *total += bytes;
        let length = Duration::from_secs_f64(bytes as f64 / speed.bytes_per_second as f64);
        *free_at = (*free_at).max(Instant::now()) + length;
        Some((*free_at - QUEUE, *free_at + speed.round_trip))
    }
}

/// Forwards data in one direction until either side closes, then closes the other one.
async fn carry(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, wire: Arc<Wire>) {
    let (pieces, mut passing) = mpsc::channel::<(Option<Instant>, Vec<u8>)>(PIECES_MAX);
    let arrive = async move {
        while let Some((arrives, piece)) = passing.recv().await {
            if let Some(arrives) = arrives {
                sleep_until(arrives).await;
            }
            to.write_all(&piece).await?;
        }
        to.shutdown().await
    };
    let leave = async move {
        let mut buffer = vec![0; PIECE_BYTES];
        while let Ok(read @ 1..) = from.read(&mut buffer).await {
            let (has_room, arrives) = wire.pass(read).unzip();
            // No more data is read while the link is full.
            if let Some(has_room) = has_room {
                sleep_until(has_room).await;
            }
            if pieces.send((arrives, buffer[..read].to_vec())).await.is_err() {
                return;
            }
        }
    };
    let _ = tokio::join!(arrive, leave);
}
