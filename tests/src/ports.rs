//! Ports on loopback that no other test takes, not even while a member is stopped.

use anyhow::{Context as _, Result};
use std::{
    cell::RefCell,
    collections::VecDeque,
    net::Ipv4Addr,
    ops::Range,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixListener},
    },
    sync::{Mutex, PoisonError},
};
use tokio::net::TcpSocket;

/// Below the range of ephemeral ports, so that no connection takes a port before a member listens on it.
pub(crate) const PORTS: Range<u16> = 14_000..32_000;
/// Number of ports that a process reserves at once.
const BLOCK_PORTS: u16 = 50;
/// Number of blocks that a process keeps. A very long test releases its oldest block.
const BLOCKS_MAX: usize = 60;

/// The unused ports of a block, and its lock. The lock is an abstract socket, because that ends with the
/// process.
struct Block(Range<u16>, #[expect(dead_code, reason = "only held")] UnixListener);

thread_local! {
    /// The unused ports of a thread that has a network namespace of its own. Its locks would protect nothing.
    pub(crate) static OWN_PORTS: RefCell<Option<Range<u16>>> = const { RefCell::new(None) };
}

/// Returns `127.0.0.1:PORT` with a free port.
pub fn free_address() -> Result<String> {
    if let Some(port) = OWN_PORTS.with_borrow_mut(|ports| ports.as_mut().map(Iterator::next)) {
        return Ok(format!("127.0.0.1:{}", port.context("this test has used all ports")?));
    }
    static BLOCKS: Mutex<VecDeque<Block>> = Mutex::new(VecDeque::new());
    let mut blocks = BLOCKS.lock().unwrap_or_else(PoisonError::into_inner);
    let mut candidates = PORTS.step_by(BLOCK_PORTS.into());
    loop {
        if let Some(port) = blocks.back_mut().and_then(|block| block.0.find(|port| is_free(*port))) {
            return Ok(format!("127.0.0.1:{port}"));
        }
        blocks.push_back(candidates.find_map(reserve).context("other tests have reserved all ports")?);
        if blocks.len() > BLOCKS_MAX {
            blocks.pop_front();
        }
    }
}

fn reserve(first: u16) -> Option<Block> {
    let name = SocketAddr::from_abstract_name(format!("quorate-tests-ports-{first}")).ok()?;
    Some(Block(first..first + BLOCK_PORTS, UnixListener::bind_addr(&name).ok()?))
}

/// Binds without listening: a child of another thread may inherit the socket for a moment.
fn is_free(port: u16) -> bool {
    let bind =
        |socket: TcpSocket| socket.set_reuseaddr(true).and(socket.bind((Ipv4Addr::LOCALHOST, port).into()));
    TcpSocket::new_v4().and_then(bind).is_ok()
}
