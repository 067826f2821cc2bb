//! Starts a member as systemd does, and checks the messages that it sends to the service manager.

use crate::harness::process::{Cluster, Server, Site};
use nix::sys::signal::Signal;
use std::{
    error::Error,
    os::unix::net::UnixDatagram,
    time::{Duration, Instant},
};

/// The interval in which the member must report. Far longer than a pause of a busy machine.
const WATCHDOG: Duration = Duration::from_secs(3);
const REPORTS: usize = 3;
const LIMIT: Duration = Duration::from_secs(60);

pub fn run() -> Result<bool, Box<dyn Error>> {
    let mut cluster = Cluster::prepare(Server::Quorate, Site::on_loopback(1)?, &[])?;
    let path = cluster.folder().join("notify");
    let manager = UnixDatagram::bind(&path)?;
    manager.set_read_timeout(Some(LIMIT))?;
    let member = &mut cluster.members[0];
    member.environment = vec![
        ("NOTIFY_SOCKET".to_owned(), path.to_str().ok_or("a path is not UTF-8")?.to_owned()),
        ("WATCHDOG_USEC".to_owned(), WATCHDOG.as_micros().to_string()),
    ];
    member.start()?;
    expect(&manager, "READY=1")?;
    if !member.is_ready() {
        return Err("the member reports that it is ready, but /readyz fails".into());
    }
    for _ in 0..REPORTS {
        let before = Instant::now();
        expect(&manager, "WATCHDOG=1")?;
        if before.elapsed() > WATCHDOG {
            return Err(format!("no report to the watchdog within {WATCHDOG:?}").into());
        }
    }
    member.signal(Signal::SIGTERM)?;
    while receive(&manager)? != "STOPPING=1" {}
    let status = member.wait_end()?;
    println!("ready, {REPORTS} reports to the watchdog, stopping, {status}");
    Ok(status.success())
}

fn receive(manager: &UnixDatagram) -> Result<String, Box<dyn Error>> {
    let mut buffer = [0; 256];
    let length = manager.recv(&mut buffer).map_err(|error| format!("no message from the member: {error}"))?;
    Ok(String::from_utf8_lossy(&buffer[..length]).into_owned())
}

fn expect(manager: &UnixDatagram, message: &str) -> Result<(), Box<dyn Error>> {
    let received = receive(manager)?;
    if received == message { Ok(()) } else { Err(format!("expected {message}, received {received}").into()) }
}
