//! Counts instructions and allocations with valgrind. It needs no counters of the processor, and other load on the
//! machine changes little.

use harness::prelude::*;
use std::{fs, process::Command};

/// The functions of jemalloc that Rust calls for new or resized memory.
const ALLOCATING: [&str; 5] =
    ["_rjem_malloc", "_rjem_calloc", "_rjem_mallocx", "_rjem_realloc", "_rjem_rallocx"];

/// One member that runs in valgrind.
#[derive(Debug)]
pub struct Counted {
    pub cluster: Cluster,
    dumps: std::cell::Cell<usize>,
}

/// The work of all threads outside the kernel.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Work {
    pub instructions: f64,
    /// 0 for a program without symbols.
    pub allocations: f64,
}

impl Counted {
    pub async fn start() -> Result<Self> {
        programs::output(Command::new("valgrind").arg("--version")).context("install valgrind")?;
        let mut cluster = Cluster::prepare(Server::Quorate, 1, &[])?;
        let valgrind =
            "valgrind --quiet --tool=callgrind --instr-atstart=no --fair-sched=yes --compress-strings=no";
        let output = format!("--callgrind-out-file={}", cluster.path("callgrind"));
        cluster.members[0].wrapper = valgrind.split(' ').map(String::from).chain([output]).collect();
        cluster.start_all().await?;
        Ok(Self { cluster, dumps: 0.into() })
    }

    /// The work for each operation of `load`, which returns their number.
    pub async fn each(&self, load: impl Future<Output = Result<u64>>) -> Result<Work> {
        let pid = self.cluster.members[0].pid()?.to_string();
        let control = |action: &str| programs::output(Command::new("callgrind_control").args([action, &pid]));
        control("--instr=on")?;
        control("--zero")?;
        let operations = load.await? as f64;
        control("--dump")?;
        self.dumps.set(self.dumps.get() + 1);
        let all =
            parse(&fs::read_to_string(format!("{}.{}", self.cluster.path("callgrind"), self.dumps.get()))?)?;
        Ok(Work { instructions: all.instructions / operations, allocations: all.allocations / operations })
    }
}

/// In a dump, the line with the number of calls follows the one with the name of the called function.
fn parse(dump: &str) -> Result<Work> {
    let total =
        dump.lines().find_map(|line| line.strip_prefix("totals: ")).context("callgrind has no total")?;
    let calls = dump.lines().zip(dump.lines().skip(1)).filter_map(|(called, calls)| {
        called.strip_prefix("cfn=").filter(|name| ALLOCATING.contains(name))?;
        calls.strip_prefix("calls=")?.split(' ').next()?.parse::<f64>().ok()
    });
    Ok(Work { instructions: total.trim().parse()?, allocations: calls.sum() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_that_allocate_count() {
        let dump = "fn=a\ncfn=_rjem_malloc\ncalls=3 0\n0 90\ncfn=_rjem_sdallocx\ncalls=3 0\n0 60\n\
            fn=_rjem_malloc\n0 90\ncfn=_rjem_je_malloc_default\ncalls=1 0\n0 9\nfn=b\ncfn=_rjem_rallocx\ncalls=2 0\n0 70\n\
            totals: 1000\n";
        assert_eq!(parse(dump).unwrap(), Work { instructions: 1_000.0, allocations: 5.0 });
    }
}
