//! Messages to the service manager that started this process, in the protocol of systemd (`sd_notify`).

use crate::actors::MemberHandle;
#[expect(clippy::disallowed_types, reason = "only reads an error of the member")]
use quorate_core::command::RequestError;
use quorate_core::member::Body;
use quorate_web::backend::Context;
use std::{
    ffi::OsString,
    io,
    os::{
        linux::net::SocketAddrExt,
        unix::{
            ffi::OsStrExt,
            net::{SocketAddr, UnixDatagram},
        },
    },
    time::Duration,
};
use tokio::time::{MissedTickBehavior, interval};

/// Reports per watchdog interval. More than one, so that a late report does not end the process.
const REPORTS_PER_INTERVAL: u32 = 3;

/// The service manager. Without one, all methods do nothing.
#[derive(Clone, Debug)]
pub(super) struct ServiceManager {
    /// `NOTIFY_SOCKET`
    socket: Option<OsString>,
    /// The service manager ends the process if it receives no report for this time (`WATCHDOG_USEC`).
    watchdog: Option<Duration>,
}

impl ServiceManager {
    pub(super) fn of_process() -> Self {
        let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
        // The variables may have been inherited from another service.
        let is_meant = number("WATCHDOG_PID").is_none_or(|process| process == u64::from(std::process::id()));
        Self {
            socket: std::env::var_os("NOTIFY_SOCKET"),
            watchdog: number("WATCHDOG_USEC")
                .filter(|interval| is_meant && *interval > 0)
                .map(Duration::from_micros),
        }
    }

    pub(super) fn notify(&self, state: &str) {
        let Some(socket) = &self.socket else { return };
        if let Err(error) = send(socket.as_bytes(), state) {
            tracing::warn!(
                target: "quorate", %error, state,
                "cannot notify the service manager (NOTIFY_SOCKET)"
            );
        }
    }

    /// Sends reports as long as both halves of the member answer.
    pub(super) async fn watch(self, member: MemberHandle) {
        self.report_while(async || {
            // If a half is blocked, this waits until the service manager ends the process.
            match member.request(Body::Ping, Context::internal(None)).await {
                Err(RequestError::TimedOut { .. } | RequestError::OutcomeUnknown { .. }) => false,
                // Any other error is a response from one of the halves, which shows that it is not blocked.
                Ok(_) | Err(_) => true,
            }
        })
        .await;
    }

    async fn report_while(self, answers: impl AsyncFn() -> bool) {
        let Some(watchdog) = self.watchdog.filter(|_| self.socket.is_some()) else { return };
        let mut ticks = interval((watchdog / REPORTS_PER_INTERVAL).max(Duration::from_millis(1)));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            if answers().await {
                self.notify("WATCHDOG=1");
            }
        }
    }
}

fn send(socket: &[u8], state: &str) -> io::Result<()> {
    let address = match socket.strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(std::ffi::OsStr::from_bytes(socket))?,
    };
    let socket = UnixDatagram::unbound()?;
    // A service manager that does not read must not stop this member.
    socket.set_write_timeout(Some(Duration::from_secs(1)))?;
    socket.send_to_addr(state.as_bytes(), &address).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use tokio::sync::Notify;

    #[actix_rt::test]
    async fn the_watchdog_hears_only_from_a_member_that_answers() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notify");
        let received = UnixDatagram::bind(&path).unwrap();
        let manager = ServiceManager { socket: Some(path.into()), watchdog: Some(Duration::from_millis(3)) };
        let asked = Cell::new(0);
        let is_blocked = Notify::new();
        let reports = manager.report_while(async || {
            asked.set(asked.get() + 1);
            if asked.get() == 4 {
                is_blocked.notify_one();
                std::future::pending::<()>().await;
            }
            asked.get() != 2
        });
        tokio::select! {
            () = reports => unreachable!("reports have no end"),
            () = is_blocked.notified() => {}
        }
        received.set_nonblocking(true).unwrap();
        let mut buffer = [0; 64];
        for _ in [1, 3] {
            let length = received.recv(&mut buffer).unwrap();
            assert_eq!(&buffer[..length], b"WATCHDOG=1");
        }
        assert!(received.recv(&mut buffer).is_err());
    }
}
