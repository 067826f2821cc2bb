//! The network between the members: a TCP proxy at the advertised peer address of each.
//!
//! The proxy finds the caller of a connection in `/proc`. So it needs neither root nor knowledge of the protocol.

use super::{ALL, MEMBERS};
use harness::{
    prelude::*,
    wire::{self, Wire},
};
use nix::unistd::Pid;
use std::{
    fs,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI32, Ordering::Relaxed},
    },
};
use tokio::{
    io::{copy, sink},
    net::{TcpListener, TcpStream},
    sync::watch,
};

/// The kernel may omit a socket from its list while other sockets come and go.
const LOOKUPS: usize = 3;

#[derive(Default)]
pub struct Network {
    processes: [AtomicI32; MEMBERS],
    /// By sender and receiver of the data.
    pub wires: [[Wire; MEMBERS]; MEMBERS],
    /// By caller and listener. Each connection holds a receiver, and breaks at the next message.
    breakers: [[watch::Sender<Break>; MEMBERS]; MEMBERS],
    /// Members that accept no connection.
    firewalls: [AtomicBool; MEMBERS],
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Break {
    #[default]
    Reset,
    /// Both ends stay open, and their data is lost.
    Silence,
}

impl Network {
    /// Puts a proxy in front of each member. They must not run yet.
    pub async fn insert(members: &mut [Member]) -> Result<Arc<Self>> {
        let network = Arc::<Self>::default();
        for (to, member) in members.iter_mut().enumerate() {
            let (listener, inner) = (TcpListener::bind(&member.peer).await?, free_address()?);
            member.set("--listen-peer-urls", &member.peer_url().replace(&member.peer, &inner));
            let network = Arc::clone(&network);
            tokio::spawn(async move {
                loop {
                    match listener.accept().await {
                        Ok((stream, _)) => {
                            drop(tokio::spawn(Arc::clone(&network).forward(stream, to, inner.clone())))
                        }
                        Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
                    }
                }
            });
        }
        Ok(network)
    }

    pub fn set_process(&self, member: usize, process: Pid) {
        self.processes[member].store(process.as_raw(), Relaxed);
    }

    /// Resets all connections of a member, and returns their number.
    pub fn reset(&self, member: usize) -> usize {
        self.break_connections(Break::Reset, |from, to| from == member || to == member)
    }

    /// Lets all connections of a member die without notice, and returns their number. New connections work.
    pub fn silence(&self, member: usize) -> usize {
        self.break_connections(Break::Silence, |from, to| from == member || to == member)
    }

    /// Resets the connections to a member until [`Self::heal`], and returns the number of the present ones.
    pub fn block(&self, member: usize) -> usize {
        self.firewalls[member].store(true, Relaxed);
        self.break_connections(Break::Reset, |_, to| to == member)
    }

    /// Ends all lasting faults. Returns the number of bytes that they have delayed.
    pub fn heal(&self) -> usize {
        self.firewalls.iter().for_each(|firewall| firewall.store(false, Relaxed));
        let delayed_bytes = self.wires.iter().flatten().map(Wire::delayed_bytes).sum();
        self.wires.iter().flatten().for_each(Wire::heal);
        delayed_bytes
    }

    fn break_connections(&self, how: Break, is_hit: impl Fn(usize, usize) -> bool) -> usize {
        let links =
            ALL.into_iter().flat_map(|from| ALL.map(|to| (from, to))).filter(|(from, to)| is_hit(*from, *to));
        let hit = |(from, to): (usize, usize)| {
            self.breakers[from][to].send_replace(how);
            self.breakers[from][to].receiver_count()
        };
        links.map(hit).sum()
    }

    async fn forward(self: Arc<Self>, mut outer: TcpStream, to: usize, address: String) -> Result<()> {
        let mut inner = TcpStream::connect(address).await?;
        let (ports, network) = ([outer.peer_addr()?.port(), outer.local_addr()?.port()], Arc::clone(&self));
        let from =
            tokio::task::spawn_blocking(move || (0..LOOKUPS).find_map(|_| network.caller(ports))).await?;
        let from = from.context("the caller is no member")?;
        ensure!(!self.firewalls[to].load(Relaxed), "a firewall blocks the connection");
        let mut breaker = self.breakers[from][to].subscribe();
        tokio::select! {
            ended = wire::connect(&mut outer, &mut inner, &self.wires[from][to], &self.wires[to][from]) => return Ok(ended?),
            broken = breaker.changed() => broken?,
        }
        let how = *breaker.borrow();
        drop(breaker);
        if how == Break::Reset {
            return Ok(outer.set_zero_linger().and(inner.set_zero_linger())?);
        }
        let swallow = async |mut stream: TcpStream| drop(copy(&mut stream, &mut sink()).await);
        tokio::join!(swallow(outer), swallow(inner));
        Ok(())
    }

    /// The member that has the socket with this local and this remote port (proc_net(5)).
    fn caller(&self, [local, remote]: [u16; 2]) -> Option<usize> {
        let (sockets, local, remote) =
            (fs::read_to_string("/proc/net/tcp").ok()?, format!(":{local:04X} "), format!(":{remote:04X}"));
        let inode = sockets.lines().find_map(|line| {
            let mut fields = line.split_once(&local)?.1.split_whitespace();
            fields.next().filter(|address| address.ends_with(&remote)).and_then(|_| fields.nth(6))
        })?;
        let socket = PathBuf::from(format!("socket:[{inode}]"));
        self.processes.iter().position(|process| {
            let mut files =
                fs::read_dir(format!("/proc/{}/fd", process.load(Relaxed))).into_iter().flatten().flatten();
            files.any(|file| fs::read_link(file.path()).is_ok_and(|target| target == socket))
        })
    }
}
