//! Counts events of the kernel and of the processor with `perf stat`, if the machine allows that.

use harness::prelude::*;
use std::process::Command;

pub const SYSTEM_CALLS: &str = "raw_syscalls:sys_enter";
/// Counting those of the kernel would need more privileges.
pub const INSTRUCTIONS: &str = "instructions:u";
const READY: &str = "counting";

/// Counts one event in all members. `perf` would refuse all its events if one of them is not allowed.
#[derive(Debug)]
pub struct Counter(Option<Process>);

impl Counter {
    /// Returns once the counter runs, or once it is known to be missing.
    pub async fn start(cluster: &Cluster, event: &str) -> Result<Self> {
        let pids = cluster.members.iter().map(|member| Ok(member.pid()?.to_string()));
        let pids = pids.collect::<Result<Vec<_>>>()?.join(",");
        let mut perf = Command::new("perf");
        perf.env("LC_ALL", "C").args(["stat", "--field-separator=,", "--event", event, "--pid", &pids]);
        // `perf` counts from the start of this command until its input ends.
        perf.args(["--", "sh", "-c", &format!("echo {READY} && exec cat")]);
        let Ok(mut process) = Process::spawn_with_input(&mut perf) else { return Ok(Self(None)) };
        while let Some(line) = process.next_line().await? {
            if line == READY {
                return Ok(Self(Some(process)));
            }
        }
        Ok(Self(None))
    }

    /// The count for one of the operations since the start.
    pub async fn stop(self, operations: u64) -> Option<f64> {
        let output = self.0?.wait_success().await.ok()?;
        Some(count(&output)? as f64 / operations as f64)
    }
}

fn count(output: &str) -> Option<u64> {
    output.lines().find_map(|line| line.split_once(',')?.0.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::count;

    #[test]
    fn an_unsupported_event_has_no_count() {
        assert_eq!(count("counting\n29,,raw_syscalls:sys_enter,925133,100.00,,\n"), Some(29));
        assert_eq!(count("counting\n<not supported>,,instructions:u,0,100.00,,\n"), None);
    }
}
