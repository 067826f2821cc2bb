//! The limit of file descriptors and its division. Clients get only a part, so that the log, the state store
//! and peers always have enough.

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::{fs, sync::OnceLock};

/// File descriptors reserved for log segments, journals, peers, listeners and threads, with [`OWN_WORKERS`] workers.
const OWN: usize = 160;
const OWN_WORKERS: usize = 8;
/// File descriptors of a worker, for its event loop.
const PER_WORKER: usize = 4;
/// Maximum number of table files that one state store keeps open, which is up to 64 GiB of values. A read of any
/// other file must open it first.
const TABLES_MAX: usize = 8_192;
const TABLES_MIN: usize = 16;
/// Two state stores are open while a snapshot is received.
const STORES: usize = 2;
/// Connections on the peer port that have not identified themselves yet.
pub(crate) const UNIDENTIFIED_PEERS_MAX: usize = 256;
pub(crate) const UNIDENTIFIED_PEERS_MIN: usize = 16;
/// Even if the limit is very low, clients get at least 1/N of it, where N is this number.
const CLIENTS_PART: usize = 8;

/// Raises the limit to the maximum that the system allows. The usual limit of 1,024 exists for programs that
/// call `select`.
///
/// # Errors
/// The system rejects the change, and the limit stays.
pub fn raise_limit() -> nix::Result<()> {
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard)
}

/// Number of files that were open at the first call, which comes early in the start: usually those that the
/// parent process has left open. 0 on a system without `/proc`.
fn inherited() -> usize {
    /// Part of [`OWN`]: the standard streams, and the directory that is being read.
    const USUAL: usize = 4;
    static INHERITED: OnceLock<usize> = OnceLock::new();
    *INHERITED.get_or_init(|| fs::read_dir("/proc/self/fd").map_or(0, Iterator::count).saturating_sub(USUAL))
}

/// The limit of a process without its inherited files, to be divided.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Descriptors(usize);

/// The limit of open files is too low for a member.
#[derive(Debug, thiserror::Error)]
#[error(
    "the limit of open files leaves room for {0} files, but a member needs at least {OWN}; raise the limit \
     (ulimit -n, LimitNOFILE)"
)]
pub struct TooFewDescriptors(usize);

impl Descriptors {
    #[must_use]
    pub fn of_process() -> Self {
        let limit = getrlimit(Resource::RLIMIT_NOFILE).ok().and_then(|(soft, _)| usize::try_from(soft).ok());
        Self(limit.unwrap_or(usize::MAX).saturating_sub(inherited()))
    }

    /// Subtracts the files of the workers that [`OWN`] does not include.
    #[must_use]
    pub fn without_workers(self, workers: usize) -> Self {
        Self(self.0.saturating_sub(PER_WORKER * workers.saturating_sub(OWN_WORKERS)))
    }

    /// With a lower limit, a member could report that it is ready and then accept no connection.
    ///
    /// # Errors
    /// The limit is below the needs of the member itself. The text contains the next step.
    pub fn require_enough(self) -> Result<(), TooFewDescriptors> {
        if self.0 >= OWN { Ok(()) } else { Err(TooFewDescriptors(self.0)) }
    }

    /// Table files of one state store.
    #[must_use]
    pub fn for_tables(self) -> usize {
        (self.0 / 16).clamp(TABLES_MIN, TABLES_MAX)
    }

    /// Connections on the peer port that have not identified themselves yet.
    #[must_use]
    pub fn for_unidentified_peers(self) -> usize {
        (self.0 / 8).clamp(UNIDENTIFIED_PEERS_MIN, UNIDENTIFIED_PEERS_MAX)
    }

    /// Connections of clients.
    #[must_use]
    pub fn for_clients(self) -> usize {
        let others = OWN + STORES * self.for_tables() + self.for_unidentified_peers();
        self.0.saturating_sub(others).max(self.0 / CLIENTS_PART)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_below_the_needs_of_a_member_is_rejected() {
        Descriptors(OWN).require_enough().unwrap();
        assert!(Descriptors(OWN - 1).require_enough().unwrap_err().to_string().contains("ulimit -n"));
        assert!(Descriptors(800).without_workers(192).require_enough().is_err());
    }

    #[test]
    fn clients_get_the_descriptors_that_the_member_does_not_need() {
        let shares = |limit| {
            let limit = Descriptors(limit);
            (limit.for_tables(), limit.for_unidentified_peers(), limit.for_clients())
        };
        assert_eq!(shares(256), (16, 32, 32));
        assert_eq!(shares(1_024), (64, 128, 608));
        assert_eq!(shares(1 << 20), (8_192, 256, (1 << 20) - 16_800));
    }
}
