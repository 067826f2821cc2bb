//! One direction of a simulated link, for proxies that delay the data of TCP connections.

use crate::{
    load::{Load, Pace},
    member::Member,
    ports::free_address,
};
use std::{io, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{
        TcpListener, TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    sync::{mpsc, watch},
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
    /// The delay of this direction.
    pub round_trip: Duration,
}

/// By default, data passes at once.
#[derive(Debug, Default)]
pub struct Wire(watch::Sender<State>);

#[derive(Debug, Default)]
struct State {
    /// With the time at which all previous data has left.
    limit: Option<(Speed, Instant)>,
    is_cut: bool,
    delayed_bytes: usize,
}

impl Wire {
    pub fn limit(&self, speed: Speed) {
        self.0.send_replace(State { limit: Some((speed, Instant::now())), ..State::default() });
    }

    /// Holds all data back until the next change, as TCP does during a partition.
    pub fn cut(&self) {
        self.0.send_replace(State { is_cut: true, ..State::default() });
    }

    pub fn heal(&self) {
        self.0.send_replace(State::default());
    }

    pub fn is_limited(&self) -> bool {
        self.0.borrow().limit.is_some()
    }

    /// The number of bytes that were slowed down or held back since the last change.
    pub fn delayed_bytes(&self) -> usize {
        self.0.borrow().delayed_bytes
    }

    /// Waits until the wire has accepted data of this size. Returns when the data arrives; `None`: at once.
    async fn pass(&self, bytes: usize) -> Option<Instant> {
        let mut times = None;
        self.0.send_modify(|state| {
            state.delayed_bytes += if state.is_cut || state.limit.is_some() { bytes } else { 0 };
            if let Some((speed, free_at)) = &mut state.limit {
                let length = Duration::from_secs_f64(bytes as f64 / speed.bytes_per_second as f64);
                *free_at = (*free_at).max(Instant::now()) + length;
                times = Some((*free_at - QUEUE, *free_at + speed.round_trip));
            }
        });
        self.0.subscribe().wait_for(|state| !state.is_cut).await.expect("the sender is here");
        let (has_room, arrives) = times?;
        sleep_until(has_room).await;
        Some(arrives)
    }
}

/// Puts a proxy at the peer address of a member that has not started yet, until the result is dropped. For each
/// connection, `wires` returns the wire to the member and the wire back.
pub fn proxy(
    member: &mut Member,
    wires: impl Fn() -> (Arc<Wire>, Arc<Wire>) + Send + 'static,
) -> anyhow::Result<Load> {
    let (outer, inner) = (member.peer.clone(), free_address()?);
    member.set("--listen-peer-urls", &format!("http://{inner}"));
    Ok(Load::start(Pace::Clients(1, Duration::ZERO), async move |_, _| {
        let listener = TcpListener::bind(&outer).await?;
        loop {
            let (mut from, _) = listener.accept().await?;
            let Ok(mut to) = TcpStream::connect(&inner).await else { continue };
            let (forth, back) = wires();
            tokio::spawn(async move { connect(&mut from, &mut to, &forth, &back).await });
        }
    }))
}

/// Forwards data between two connections until both directions have ended.
pub async fn connect(from: &mut TcpStream, to: &mut TcpStream, forth: &Wire, back: &Wire) -> io::Result<()> {
    from.set_nodelay(true).and(to.set_nodelay(true))?;
    let ((from_read, from_write), (to_read, to_write)) = (from.split(), to.split());
    let (forth, back) = tokio::join!(carry(from_read, to_write, forth), carry(to_read, from_write, back));
    forth.and(back)
}

/// Forwards data in one direction until either side closes, then closes the other one.
async fn carry(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, wire: &Wire) -> io::Result<()> {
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
        loop {
            // The end of a connection passes the wire, too.
            let read = from.read(&mut buffer).await.unwrap_or(0);
            if pieces.send((wire.pass(read).await, buffer[..read].to_vec())).await.is_err() || read == 0 {
                return;
            }
        }
    };
    tokio::join!(arrive, leave).0
}
