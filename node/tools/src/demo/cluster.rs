//! The three members of the demo, their ports, and their events.

use super::{
    directory::Directory,
    member::{Member, State},
};
use anyhow::{Context as _, Result};
use futures::future::join_all;
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    convert::Infallible,
    fmt::Display,
    io,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};
use tokio::{
    net::{TcpListener, TcpSocket},
    time::{Instant, sleep},
};

/// The port that clients use by default.
pub const USUAL_PORT: u16 = 2379;
/// Each member's name, and its usual ports for clients and for peers.
const MEMBERS: [(char, u16, u16); 3] = [('a', 12379, 12380), ('b', 22379, 22380), ('c', 32379, 32380)];
/// Connections that wait until the proxy accepts them.
const BACKLOG: u32 = 128;
/// Older events are dropped.
const EVENTS_MAX: usize = 32;
const STATUS_INTERVAL: Duration = Duration::from_millis(200);

pub struct Cluster {
    /// Dropped before `directory`, so that no process writes while its data is deleted.
    pub members: Vec<Member>,
    pub directory: Directory,
    /// The address of `listener`, which leads to any running member.
    pub address: SocketAddr,
    pub listener: TcpListener,
    /// Lines for the user, oldest first.
    pub events: RefCell<VecDeque<String>>,
    /// The number of times that the user has changed the state of a member.
    pub changes: Cell<u64>,
    began: Instant,
    _ports: Vec<Ports>,
}

/// Sockets that are bound but do not listen. The member can use their ports, and the kernel assigns them to
/// no other program while the member is down.
struct Ports {
    name: char,
    client: TcpSocket,
    peer: TcpSocket,
}

impl Cluster {
    /// The members are not started yet.
    pub fn new(free_ports: bool) -> Result<Self> {
        let (listener, ports) =
            reserve(free_ports).or_else(|_| reserve(true)).context("cannot listen on 127.0.0.1")?;
        let directory = Directory::create()
            .context("cannot create the directory of the demo; set TMPDIR to a writable directory")?;
        let mut peers = Vec::new();
        let mut members = Vec::new();
        for Ports { name, peer, .. } in &ports {
            peers.push(format!("{name}=http://{}", peer.local_addr()?));
        }
        for Ports { name, client, peer } in &ports {
            let client = client.local_addr()?;
            let peer = peer.local_addr()?;
            members.push(Member::new(*name, client, peer, &peers.join(","), &directory.path)?);
        }
        Ok(Self {
            members,
            directory,
            address: listener.local_addr()?,
            listener,
            events: RefCell::default(),
            changes: Cell::new(0),
            began: Instant::now(),
            _ports: ports,
        })
    }

    /// A resumed member may still report that it leads an old term.
    pub fn leader(&self) -> Option<&Member> {
        let reports = self.members.iter().filter_map(|member| Some((member, member.progress()?)));
        let (member, newest) = reports.max_by_key(|(_, progress)| (progress.term, progress.leads))?;
        newest.leads.then_some(member)
    }

    /// The running members, beginning at a different one for each `turn`. Members that respond come first.
    pub fn running(&self, turn: usize) -> Vec<&Member> {
        let mut members: Vec<&Member> = self.members.iter().collect();
        members.rotate_left(turn % MEMBERS.len());
        members.retain(|member| member.state() == State::Running);
        members.sort_by_key(|member| member.progress().is_none());
        members
    }

    /// Kills, pauses, resumes or restarts a member.
    pub fn change(&self, member: &Member, wanted: State) {
        let role = if member.progress().is_some_and(|progress| progress.leads) { "the leader " } else { "" };
        let done = match (member.state(), wanted) {
            (state, _) if state == wanted => return,
            (_, State::Down) => {
                member.kill();
                Ok("killed")
            }
            (_, State::Paused) => member.set_paused(true).map(|()| "paused"),
            (State::Down, State::Running) => member.start().map(|()| "restarted"),
            (_, State::Running) => member.set_paused(false).map(|()| "resumed"),
        };
        self.changes.set(self.changes.get() + 1);
        match done {
            Ok(verb) => self.record(format_args!("{verb} {role}{}", member.name)),
            Err(error) => self.record(format_args!("{error:#}")),
        }
    }

    pub fn record(&self, event: impl Display) {
        let mut events = self.events.borrow_mut();
        let seconds = self.began.elapsed().as_secs();
        if events.len() == EVENTS_MAX {
            events.pop_front();
        }
        events.push_back(format!("{}:{:02}:{:02}  {event}", seconds / 3600, seconds / 60 % 60, seconds % 60));
    }

    /// Keeps the status of the members current, and records elections and exits.
    pub async fn observe(&self) -> Infallible {
        let mut term = 0;
        loop {
            if let Some(leader) = self.leader()
                && let Some(progress) = leader.progress().filter(|progress| progress.term > term)
            {
                term = progress.term;
                self.record(format_args!("{} is the leader of term {term}", leader.name));
            }
            sleep(STATUS_INTERVAL).await;
            let results = join_all(self.members.iter().map(Member::refresh)).await;
            results.into_iter().filter_map(Result::err).for_each(|exit| self.record(exit));
        }
    }
}

/// The listener comes first, so that only one demo gets the usual ports.
fn reserve(free_ports: bool) -> io::Result<(TcpListener, Vec<Ports>)> {
    let bind = |usual: u16| -> io::Result<TcpSocket> {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind(SocketAddr::from((Ipv4Addr::LOCALHOST, if free_ports { 0 } else { usual })))?;
        Ok(socket)
    };
    let listener = bind(USUAL_PORT)?.listen(BACKLOG)?;
    let mut ports = Vec::new();
    for (name, client, peer) in MEMBERS {
        ports.push(Ports { name, client: bind(client)?, peer: bind(peer)? });
    }
    Ok((listener, ports))
}
