//! Gives each member its own network namespace; the test routes between the members and their clients.
//! Partitions drop packets silently: no reset, no ICMP, links stay up. Connections of clients are never cut.
//!
//! Everything lives in a namespace that the test's thread enters, and in helper processes that end when their
//! standard input closes. Nothing outlives the test, and the network of the machine is not touched.

use crate::{cluster::Site, namespace::Namespace, ports, programs};
use anyhow::{Result, anyhow};
use nix::sched::{CloneFlags, unshare};
use std::process::Command;

/// Moves the calling thread, and the threads it starts, into an empty network namespace with loopback.
/// Call it first in a test, after fetching the programs that the test needs.
pub fn isolate() -> Result<()> {
    unshare(CloneFlags::CLONE_NEWNET)
        .map_err(|error| anyhow!("no network namespace could be made (it needs root): {error}"))?;
    ports::OWN_PORTS.set(Some(ports::PORTS));
    ip(&["link", "set", "lo", "up"])
}

/// Network namespaces and the links between them.
#[derive(Debug)]
pub struct Network {
    namespaces: Vec<Namespace>,
}

impl Network {
    /// Creates a connected namespace for each member. Call [`isolate`] first.
    pub fn new(members: usize) -> Result<Self> {
        std::fs::write("/proc/sys/net/ipv4/ip_forward", "1")
            .map_err(|error| anyhow!("forwarding could not be turned on: {error}"))?;
        let mut network = Self { namespaces: Vec::new() };
        for number in 0..members {
            network.namespaces.push(Namespace::create("net", "true")?);
            network.connect(number)?;
        }
        Ok(network)
    }

    fn connect(&self, number: usize) -> Result<()> {
        let namespace = &self.namespaces[number];
        let (link, pid) = (format!("member{number}"), namespace.pid().to_string());
        let (router, member) = (format!("10.77.{number}.1"), address(number));
        ip(&["link", "add", &link, "type", "veth", "peer", "name", "eth0", "netns", &pid])?;
        ip(&["address", "add", &format!("{router}/24"), "dev", &link])?;
        ip(&["link", "set", &link, "up"])?;
        namespace.run(&["ip", "link", "set", "lo", "up"])?;
        namespace.run(&["ip", "address", "add", &format!("{member}/24"), "dev", "eth0"])?;
        namespace.run(&["ip", "link", "set", "eth0", "up"])?;
        namespace.run(&["ip", "route", "add", "default", "via", &router])
    }

    /// Addresses and wrapper commands for starting members in these namespaces.
    pub fn sites(&self) -> Vec<Site> {
        let site = |(number, namespace): (usize, &Namespace)| Site {
            client: format!("{}:2379", address(number)),
            peer: format!("{}:2380", address(number)),
            wrapper: namespace.enter(),
        };
        self.namespaces.iter().enumerate().map(site).collect()
    }

    /// Drops all packets between two hosts silently.
    pub fn cut(&self, one: &str, other: &str) -> Result<()> {
        [(one, other), (other, one)]
            .into_iter()
            .try_for_each(|(from, to)| ip(&["rule", "add", "from", from, "to", to, "blackhole"]))
    }

    /// Undoes [`Self::cut`].
    pub fn heal(&self, one: &str, other: &str) -> Result<()> {
        [(one, other), (other, one)]
            .into_iter()
            .try_for_each(|(from, to)| ip(&["rule", "delete", "from", from, "to", to, "blackhole"]))
    }
}

fn address(number: usize) -> String {
    format!("10.77.{number}.2")
}

fn ip(arguments: &[&str]) -> Result<()> {
    programs::output(Command::new("ip").args(arguments)).map(drop)
}
