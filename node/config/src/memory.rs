//! The memory budget of a member, and its division into shares.
//!
//! The budget bounds all memory that grows with requests of clients and messages of members, and all buffers
//! and caches. It does not include the code and the index, which gets the rest of the memory.

use std::{fmt, fs, path::Path};

/// Upper bound of the default budget.
pub const DEFAULT_MOST_BYTES: u64 = 2 << 30;
/// The default budget is at most 1/N of the available memory, where N is this number. The rest is for the
/// index and for other processes.
const DEFAULT_PART: u64 = 2;
/// The minimum budget. With less, a request of the default maximum size hardly fits.
pub const BUDGET_LEAST_BYTES: u64 = 64 << 20;
/// The whole budget, in the unit in which the size of a share is given.
const WHOLE: u64 = 256;

/// A part of the budget.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Share {
    /// Its size in 256ths of the budget.
    pub parts: u64,
    /// Its use, as a phrase for operators.
    pub what: &'static str,
}

/// Defines constants of [`Share`], each with its use as its documentation.
macro_rules! shares {
    ($($name:ident: $parts:literal, $what:literal;)*) => {
        $(
            #[doc = concat!("The share for ", $what, ".")]
            pub const $name: Share = Share { parts: $parts, what: $what };
        )*

        /// All shares, with their names. Their sum is below the whole budget.
        pub const SHARES: &[(&str, Share)] = &[$((stringify!($name), $name),)*];
    };
}

shares! {
    ANSWERS: 32, "responses being sent to clients";
    RECEIVED: 24, "large requests";
    RESULTS: 12, "sorting, responses that have no slices, and txns with very many ops";
    PROPOSALS: 16, "pending proposals";
    WATCH_RESPONSES: 32, "watch responses not yet read by clients, over all workers";
    STREAMS: 72, "open RPCs of clients, and the first bytes of requests that wait";
    UNAPPLIED_LOG: 24, "log entries not yet applied";
    PEER_INBOX: 16, "received messages of other members, not yet processed";
    UNPERSISTED: 16, "rows not yet written to the state store; at most 64 MiB";
    BLOCK_CACHE: 4, "cached blocks of the state store's tables";
    VALUE_MEMTABLE: 4, "newest values of the state store, not yet in a file; at most 8 MiB";
    MEMTABLE: 1, "newest rows of another keyspace of the state store; at most 8 MiB";
    RECENT_ROWS: 1, "newest rows, for readers and watchers";
    LOG_TAIL: 1, "newest log entries, for followers that are slightly behind";
}

/// The limit from which the budget is derived.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Limit {
    /// `--memory-budget-bytes`.
    Flag,
    /// The memory limit of a control group, as containers and systemd units have it.
    Cgroup(u64),
    /// The physical memory in bytes, if no control group has a lower limit.
    Machine(u64),
    /// No limit could be read.
    Unknown,
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag => write!(f, "--memory-budget-bytes"),
            Self::Cgroup(bytes) => write!(f, "a control group limit of {bytes} bytes"),
            Self::Machine(bytes) => write!(f, "{bytes} bytes of physical memory"),
            Self::Unknown => write!(f, "the default, because the available memory is unknown"),
        }
    }
}

/// The total budget in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemoryBudget {
    /// At least [`BUDGET_LEAST_BYTES`].
    pub bytes: u64,
    /// Logged at the start, for the operator.
    pub because: Limit,
}

impl MemoryBudget {
    /// The value of the flag; without the flag, half of the available memory, at most 2 GiB.
    #[must_use]
    pub fn of_process(flag_bytes: Option<u64>) -> Self {
        if let Some(bytes) = flag_bytes {
            return Self { bytes, because: Limit::Flag };
        }
        Self::within(limit(Path::new("/")))
    }

    fn within(because: Limit) -> Self {
        let bytes = match because {
            Limit::Cgroup(bytes) | Limit::Machine(bytes) => (bytes / DEFAULT_PART).min(DEFAULT_MOST_BYTES),
            Limit::Flag | Limit::Unknown => DEFAULT_MOST_BYTES,
        };
        Self { bytes: bytes.max(BUDGET_LEAST_BYTES), because }
    }

    /// The memory that the budget leaves to the index. The flag stands for half of the memory, as the default does,
    /// because the real limit may be hidden from this process.
    #[must_use]
    pub fn index_bytes(&self) -> u64 {
        let known = |limit| match limit {
            Limit::Cgroup(bytes) | Limit::Machine(bytes) => bytes,
            Limit::Flag | Limit::Unknown => u64::MAX,
        };
        let all_bytes = match self.because {
            Limit::Flag => self.bytes.saturating_mul(DEFAULT_PART).min(known(limit(Path::new("/")))),
            because => known(because),
        };
        all_bytes - self.bytes.min(all_bytes / DEFAULT_PART)
    }

    /// The size of a share in bytes.
    #[must_use]
    pub fn of(&self, share: Share) -> usize {
        usize::try_from(u128::from(self.bytes) * u128::from(share.parts) / u128::from(WHOLE))
            .unwrap_or(usize::MAX)
    }
}

impl Default for MemoryBudget {
    fn default() -> Self {
        Self { bytes: DEFAULT_MOST_BYTES, because: Limit::Unknown }
    }
}

/// The lowest of the limits of the control groups and the memory of the machine. `root` contains `proc` and
/// `sys`.
fn limit(root: &Path) -> Limit {
    let machine = fs::read_to_string(root.join("proc/meminfo")).ok().and_then(|text| {
        let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
        line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1 << 10)
    });
    match (cgroup_limit(root), machine) {
        (Some(group), machine) if machine.is_none_or(|machine| group < machine) => Limit::Cgroup(group),
        (_, Some(machine)) => Limit::Machine(machine),
        (_, None) => Limit::Unknown,
    }
}

/// Whether a control group of this process has less than an eighth of its limit left, beside the cache of files. Only
/// version 2 counts, because only there can the kernel end all processes of a group for one of them.
#[must_use]
pub fn is_group_nearly_full(root: &Path) -> bool {
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let Some(own) = groups.lines().find_map(|line| line.strip_prefix("0::/")) else { return false };
    let is_nearly_full = |group: &Path| {
        let read = |file| fs::read_to_string(root.join("sys/fs/cgroup").join(group).join(file)).ok();
        let limit: u64 = read("memory.max")?.trim().parse().ok()?;
        let statistics = read("memory.stat")?;
        let bytes = |name| statistics.lines().find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok());
        Some(bytes("anon ")? + bytes("shmem ").unwrap_or(0) > limit - limit / 8)
    };
    Path::new(own).ancestors().any(|group| is_nearly_full(group) == Some(true))
}

/// The lowest limit of the process's control group and its parents (cgroups(7)). Version 2 has one hierarchy
/// with `memory.max`. Version 1 has a hierarchy for memory with `memory.limit_in_bytes`.
fn cgroup_limit(root: &Path) -> Option<u64> {
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).ok()?;
    let limits = groups.lines().filter_map(|line| {
        let mut fields = line.splitn(3, ':');
        let (_, controllers, group) = (fields.next()?, fields.next()?, fields.next()?);
        let (mount, file) = match controllers {
            "" => ("sys/fs/cgroup", "memory.max"),
            controllers if controllers.split(',').any(|name| name == "memory") => {
                ("sys/fs/cgroup/memory", "memory.limit_in_bytes")
            }
            _ => return None,
        };
        // In a container, the path may be that of the host and not exist. The files are then at the root of
        // the mount.
        let paths = Path::new(group.trim_start_matches('/'))
            .ancestors()
            .map(|group| root.join(mount).join(group).join(file));
        paths.filter_map(|path| fs::read_to_string(path).ok()?.trim().parse::<u64>().ok()).min()
    });
    limits.min()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limit that is read from these files.
    fn read(files: &[(&str, &str)]) -> Limit {
        let root = tempfile::tempdir().unwrap();
        for (path, content) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        limit(root.path())
    }

    const MACHINE: (&str, &str) = ("proc/meminfo", "MemTotal:       16384 kB\nMemFree: 1 kB\n");

    #[test]
    fn without_control_groups_the_machines_memory_is_the_limit() {
        assert_eq!(read(&[MACHINE]), Limit::Machine(16 << 20));
        assert_eq!(
            read(&[MACHINE, ("proc/self/cgroup", "0::/\n"), ("sys/fs/cgroup/memory.max", "max\n")]),
            Limit::Machine(16 << 20)
        );
        assert_eq!(read(&[]), Limit::Unknown);
    }

    #[test]
    fn the_lowest_limit_of_all_parent_groups_counts() {
        let files = [
            MACHINE,
            ("proc/self/cgroup", "0::/system.slice/quorate.service\n"),
            ("sys/fs/cgroup/system.slice/quorate.service/memory.max", "8000000\n"),
            ("sys/fs/cgroup/system.slice/memory.max", "4000000\n"),
        ];
        assert_eq!(read(&files), Limit::Cgroup(4_000_000));
    }

    #[test]
    fn limits_of_version_1_control_groups_are_read() {
        let files = [
            MACHINE,
            ("proc/self/cgroup", "12:cpu,cpuacct:/a\n5:memory:/docker/abc\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "1000000\n"),
        ];
        assert_eq!(read(&files), Limit::Cgroup(1_000_000));
        let unlimited = [
            MACHINE,
            ("proc/self/cgroup", "5:memory:/\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712"),
        ];
        assert_eq!(read(&unlimited), Limit::Machine(16 << 20));
    }

    #[test]
    fn the_budget_is_half_of_the_memory_within_bounds() {
        assert_eq!(MemoryBudget::within(Limit::Machine(64 << 30)).bytes, DEFAULT_MOST_BYTES);
        assert_eq!(MemoryBudget::within(Limit::Cgroup(512 << 20)).bytes, 256 << 20);
        assert_eq!(MemoryBudget::within(Limit::Cgroup(1 << 20)).bytes, BUDGET_LEAST_BYTES);
        assert_eq!(
            MemoryBudget::of_process(Some(5 << 30)),
            MemoryBudget { bytes: 5 << 30, because: Limit::Flag }
        );
    }

    #[test]
    fn the_index_gets_the_memory_that_the_budget_leaves() {
        let index_mib = |limit| MemoryBudget::within(limit).index_bytes() >> 20;
        let limits = [Limit::Cgroup(512 << 20), Limit::Cgroup(100 << 20), Limit::Machine(8 << 30)];
        assert_eq!(limits.map(index_mib), [256, 50, 6 << 10]);
        assert_eq!(MemoryBudget::of_process(Some(64 << 20)).index_bytes(), 64 << 20);
    }

    #[test]
    fn the_shares_do_not_exceed_the_budget() {
        assert!(SHARES.iter().map(|(_, share)| share.parts).sum::<u64>() < WHOLE);
        assert_eq!(MemoryBudget::default().of(ANSWERS), 256 << 20);
        assert_eq!(MemoryBudget::default().of(LOG_TAIL), 8 << 20);
    }

    #[test]
    fn a_group_is_nearly_full_only_without_the_cache_of_files() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(path, text)).unwrap();
        };
        write("proc/self/cgroup", "0::/pod/member\n");
        write("sys/fs/cgroup/pod/member/memory.max", "max\n");
        write("sys/fs/cgroup/pod/memory.max", "800\n");
        for (statistics, expected) in [("anon 600\nfile 200\n", false), ("anon 720\nfile 10\n", true)] {
            write("sys/fs/cgroup/pod/memory.stat", statistics);
            assert_eq!(is_group_nearly_full(root.path()), expected);
        }
    }
}
