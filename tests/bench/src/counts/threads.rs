//! CPU time and context switches of each thread of a cluster, from `/proc`.

use super::Counts;
use harness::prelude::*;
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

/// The counters of all threads at one moment, by their folders in `/proc`.
#[derive(Debug)]
pub struct Threads(BTreeMap<PathBuf, Thread>);

#[derive(Debug, Default)]
struct Thread {
    name: String,
    cpu_ns: u64,
    switches: u64,
}

impl Threads {
    pub fn read(cluster: &Cluster) -> Result<Self> {
        let mut threads = BTreeMap::new();
        for member in &cluster.members {
            for entry in fs::read_dir(format!("/proc/{}/task", member.pid()?))? {
                let folder = entry?.path();
                // A thread may have ended since the folder was listed.
                threads.extend(Thread::read(&folder).map(|thread| (folder, thread)));
            }
        }
        Ok(Self(threads))
    }

    /// The counts for one of the operations since `before`. Threads that have ended meanwhile are missing.
    pub fn since(&self, before: &Self, operations: u64) -> Counts {
        let (mut counts, new) = (Counts::default(), Thread::default());
        let each = |now: u64, then: u64| now.saturating_sub(then) as f64 / operations as f64;
        for (folder, now) in &self.0 {
            let then = before.0.get(folder).unwrap_or(&new);
            let (times, us) =
                (counts.threads.entry(now.name.clone()).or_default(), each(now.cpu_ns, then.cpu_ns) / 1e3);
            times.total_us += us;
            times.busiest_us = times.busiest_us.max(us);
            counts.context_switches += each(now.switches, then.switches);
        }
        counts
    }
}

impl Thread {
    fn read(folder: &Path) -> Option<Self> {
        let file = |name| fs::read_to_string(folder.join(name)).ok();
        let status = file("status")?;
        let field = |name: &str| Some(status.lines().find_map(|line| line.strip_prefix(name))?.trim());
        let count = |name| field(name)?.parse::<u64>().ok();
        Some(Self {
            name: field("Name:")?.into(),
            // The file `stat` has only whole ticks of 10 ms.
            cpu_ns: file("schedstat")?.split(' ').next()?.parse().ok()?,
            switches: count("voluntary_ctxt_switches:")? + count("nonvoluntary_ctxt_switches:")?,
        })
    }
}
