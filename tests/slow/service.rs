//! Starts a member as systemd does, and checks the messages that it sends to the service manager.

use harness::prelude::*;
use std::os::unix::net::UnixDatagram;

/// The interval in which the member must report. Far longer than a pause of a busy machine.
const WATCHDOG: Duration = Duration::from_secs(3);
const REPORTS: usize = 3;

#[tokio::test]
async fn a_member_reports_its_start_its_health_and_its_stop_to_systemd() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &[])?;
    let path = cluster.path("notify");
    let manager = UnixDatagram::bind(&path)?;
    let receive = |limit| {
        let mut buffer = [0; 256];
        manager.set_read_timeout(Some(limit))?;
        let length = manager.recv(&mut buffer).with_context(|| format!("no message within {limit:?}"))?;
        anyhow::Ok(String::from_utf8_lossy(&buffer[..length]).into_owned())
    };
    let member = &mut cluster.members[0];
    member.environment =
        vec![("NOTIFY_SOCKET".into(), path), ("WATCHDOG_USEC".into(), WATCHDOG.as_micros().to_string())];
    member.spawn()?;
    assert_eq!(receive(PATIENCE)?, "READY=1");
    assert!(member.is_ready().await, "the member reports that it is ready, but /readyz fails");
    for _ in 0..REPORTS {
        assert_eq!(receive(WATCHDOG)?, "WATCHDOG=1");
    }
    assert!(member.stop().await?.success());
    while receive(PATIENCE)? != "STOPPING=1" {}
    Ok(())
}
