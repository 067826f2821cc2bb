//! One run of a [`Plan`] on one server, and its figures.

use super::{
    Plan, Values,
    members::Members,
    objects::{self, Objects},
    watchers::Watchers,
};
use crate::{
    disk::{Disk, listed_bytes},
    report::{Better, Measure, number},
    servers::{Contestant, cpu, mib, own_cpu, settle, start_after_kill},
    session::Session,
};
use harness::{prelude::*, process::memory_bytes, statistics::Latencies};
use std::cell::{Cell, RefCell};
use tokio::{
    sync::watch,
    time::{sleep, sleep_until, timeout},
};

/// A run ends before the disk has less free space, so that it cannot harm other programs.
const FREE_BYTES_MIN: u64 = 500_000_000;
/// The period of samples of disk and memory, and the number of samples for each line of progress.
const SAMPLE_PERIOD: Duration = Duration::from_secs(1);
const SAMPLES_PER_LINE: usize = 10;
/// Time limit for the background work after the fill.
const SETTLE_LIMIT: Duration = Duration::from_secs(60);
/// A load must end within twice its planned duration, plus this time.
const OVERTIME: Duration = Duration::from_secs(600);

/// Fills new members, runs the load, and kills and starts the members.
///
/// # Errors
/// The disk is too small, a member ends, a watcher misses an event, or a pod is lost. Failed requests are
/// only counted.
pub async fn measure(
    session: &Session<'_>,
    contestant: &Contestant,
    size: usize,
    plan: &Plan,
) -> Result<Vec<Measure>> {
    let disk = Disk::open(session.options.smoke)?;
    ensure_room(&disk, contestant, size, plan)?;
    crate::disk::wait_until_quiet(session).await?;
    let mut members = Members::start(session.options, contestant, size).await?;
    let run = Run {
        session,
        plan,
        members: &members,
        cluster: &members.limited.cluster,
        disk: &disk,
        objects: Objects::connect(&members, plan).await?,
        begun: watch::Sender::new(0),
        phase: RefCell::default(),
        peak: Cell::default(),
        failed: Cell::default(),
        recent: RefCell::default(),
    };
    let mut measures = tokio::select! {
        result = Box::pin(run.fill_and_load()) => match result {
            Ok(measures) => measures,
            // The end of a member explains the error of a client.
            Err(error) => {
                sleep(SAMPLE_PERIOD).await;
                return run.sample().and(Err(error));
            }
        },
        Err(error) = run.observe(contestant.name) => return Err(error),
    };
    drop(run);

    let cluster = &mut members.limited.cluster;
    measures.push(Measure::new(super::START, start_after_kill(cluster).await?.as_secs_f64()));
    let pods = &plan.kinds[0];
    let count = RangeRequest { count_only: true, ..pods.page(pods.prefix().into(), 0) };
    let found = cluster.range(count).await?.count;
    ensure!(usize::try_from(found)? == pods.keys, "{found} of {} pods exist after the restart", pods.keys);
    Ok(measures)
}

fn ensure_room(disk: &Disk, contestant: &Contestant, size: usize, plan: &Plan) -> Result<()> {
    let compresses = plan.values == Values::Pods && contestant.server == Server::Quorate;
    // Both factors leave room for logs, and for space that a server has not freed yet.
    let needed = plan.stored_bytes() * if compresses { 0.5 } else { 1.25 } * size as f64;
    let free = disk.free_bytes()?.saturating_sub(FREE_BYTES_MIN) as f64;
    ensure!(
        needed <= free,
        "this case needs about {:.1} GB of disk, but {} has room for {:.1} GB; free some space, set TMPDIR to a \
         larger disk, or shorten the history with --seconds",
        needed / 1e9,
        std::env::temp_dir().display(),
        free / 1e9,
    );
    Ok(())
}

/// The time for which the cores of this virtual machine have waited for a real one (`steal` in proc_stat(5)).
fn stolen_s() -> Result<f64> {
    const TICKS_PER_SECOND: f64 = 100.0;
    let times = std::fs::read_to_string("/proc/stat")?;
    Ok(times.split_whitespace().nth(8).context("/proc/stat has no steal time")?.parse::<f64>()?
        / TICKS_PER_SECOND)
}

/// The disk of all members, and the anonymous memory of the largest one.
#[derive(Clone, Copy, Default)]
struct Sample {
    disk_mib: f64,
    memory_mib: f64,
}

struct Run<'a> {
    session: &'a Session<'a>,
    plan: &'a Plan,
    members: &'a Members,
    cluster: &'a Cluster,
    disk: &'a Disk,
    objects: Objects<'a>,
    /// The number of the newest write of the load.
    begun: watch::Sender<usize>,
    /// The text for the lines of progress.
    phase: RefCell<String>,
    peak: Cell<Sample>,
    failed: Cell<u32>,
    /// The latencies since the last line of progress.
    recent: RefCell<Latencies>,
}

impl Run<'_> {
    /// Also updates the peak. Fails if a member has ended or the disk is almost full.
    fn sample(&self) -> Result<Sample> {
        ensure!(
            self.disk.free_bytes()? >= FREE_BYTES_MIN,
            "the disk is almost full; set TMPDIR to a larger one"
        );
        let mut now = Sample { disk_mib: mib(self.disk.used_bytes()?), memory_mib: 0.0 };
        for member in &self.cluster.members {
            let anonymous = memory_bytes(&format!("/proc/{}/status", member.pid()?), "RssAnon:");
            // The status of a process that has ended has no memory.
            let bytes = anonymous.map_err(|_| {
                let (name, peak) = (&member.name, self.peak.get().memory_mib);
                anyhow!("{name} has ended, after a peak of {peak:.0} MiB of memory; {}", member.last_lines())
            })?;
            now.memory_mib = now.memory_mib.max(mib(bytes));
        }
        let Sample { disk_mib, memory_mib } = self.peak.get();
        self.peak
            .set(Sample { disk_mib: disk_mib.max(now.disk_mib), memory_mib: memory_mib.max(now.memory_mib) });
        Ok(now)
    }

    /// Takes samples and shows the progress. Returns only with an error.
    async fn observe(&self, server: &str) -> Result<()> {
        loop {
            let (before, start) = (self.objects.written.get(), Instant::now());
            for _ in 0..SAMPLES_PER_LINE {
                sleep(SAMPLE_PERIOD).await;
                self.sample()?;
            }
            let (written, Sample { disk_mib, memory_mib }) = (self.objects.written.get(), self.sample()?);
            let recent = self.recent.take();
            self.session.show(&format!(
                "{server}, {}: {written} keys written, {:.0}/s, p99 {:.0} ms, longest {:.0} ms, {} failed, \
                 disk {} MiB, memory {} MiB",
                self.phase.borrow(),
                (written - before) as f64 / start.elapsed().as_secs_f64(),
                recent.percentile_ms(99.0),
                recent.percentile_ms(100.0),
                self.failed.get(),
                number(disk_mib),
                number(memory_mib),
            ));
        }
    }

    /// Counts a failed request, and prints the first one. In a smoke run, no request may fail.
    fn count(&self, result: Result<()>) -> Result<()> {
        let Err(error) = result else { return Ok(()) };
        if self.session.options.smoke {
            return Err(error);
        }
        if self.failed.replace(self.failed.get() + 1) == 0 {
            self.session.progress.suspend(|| eprintln!("the first failed request: {error:#}"));
        }
        Ok(())
    }

    async fn fill_and_load(&self) -> Result<Vec<Measure>> {
        let keys: usize = self.plan.kinds.iter().map(|kind| kind.keys).sum();
        self.phase.replace(format!("fill of {keys} keys"));
        self.objects.fill().await?;
        settle(self.cluster, if self.session.options.smoke { Duration::ZERO } else { SETTLE_LIMIT }).await;
        self.phase.replace(format!("load of {} writes", self.plan.writes_in(self.plan.duration)));
        let revision = self.cluster.revision().await?;
        let watchers = Watchers::new(&self.plan.watches, revision);
        let limit = self.plan.duration * 2 + OVERTIME;
        let load = timeout(limit, Box::pin(self.load(&watchers, revision)));
        tokio::select! {
            result = load => result.with_context(|| format!("the load has not ended after {limit:?}"))?,
            Err(error) = watchers.follow(self.members) => Err(error),
        }
    }

    async fn load(&self, watchers: &Watchers<'_>, revision: i64) -> Result<Vec<Measure>> {
        let (device_before, written_before) = (self.disk.written_bytes()?, self.objects.written.get());
        self.peak.take();
        let stolen_before = stolen_s()?;
        let (server_before, own_before, start) = (cpu(self.cluster), own_cpu()?, Instant::now());
        let latencies = RefCell::new(Latencies::default());
        let write = async {
            let go_on = |number| {
                self.begun.send_replace(number);
                match self.plan.pace {
                    Pace::Clients(..) => number < self.plan.writes_in(self.plan.duration),
                    Pace::PerSecond(_) => number == 0 || start.elapsed() < self.plan.duration,
                }
            };
            let record = |due: Instant, result| {
                latencies.borrow_mut().record(due.elapsed());
                self.recent.borrow_mut().record(due.elapsed());
                self.count(result)
            };
            load::drive(self.plan.pace, go_on, async |_, number| self.objects.write(number).await, record)
                .await?;
            let (elapsed, end) = (start.elapsed(), self.sample()?);
            let listed = self.cluster.members.iter().map(|member| listed_bytes(&member.data_dir)).sum();
            watchers.catch_up(self.cluster).await?;
            Ok((elapsed, end, listed, start.elapsed() - elapsed))
        };
        let ((elapsed, end, listed, lag), (), list) =
            tokio::try_join!(write, self.compact(start, revision), self.list(start))?;
        let (server, own) = (cpu(self.cluster).saturating_sub(server_before), own_cpu()? - own_before);
        let whole_s = start.elapsed().as_secs_f64();
        let device = self.disk.written_bytes()?.zip(device_before).map(|(after, before)| after - before);

        let writes = (self.objects.written.get() - written_before) as f64;
        ensure!(writes > 0.0, "no write succeeded");
        let (rate, latencies, peak) = (writes / elapsed.as_secs_f64(), latencies.take(), self.peak.get());
        let share = match self.plan.pace {
            Pace::PerSecond(planned) => Some(rate * 100.0 / f64::from(planned)),
            Pace::Clients(..) => None,
        };
        let per_write_us = |time: Duration| time.as_secs_f64() * 1e6 / writes;
        let figure = |better| move |name, value| Some(Measure::new(name, value).with(better));
        let (gain, cost, context) = (figure(Better::More), figure(Better::Less), figure(Better::Neither));
        let measures = [
            share.and_then(|share| gain("share of the load that was served, %", share)),
            gain(super::WRITE_RATE, rate),
            cost("failed requests", f64::from(self.failed.get())),
            cost(super::WRITE_CPU, per_write_us(server)),
            context("generator CPU for a write, µs", per_write_us(own)),
            context("cores that the servers used", server.as_secs_f64() / whole_s),
            context("cores that the generator used", own.as_secs_f64() / whole_s),
            context("cores that the hypervisor withheld", (stolen_s()? - stolen_before) / whole_s),
            device.and_then(|bytes| {
                cost("bytes that the device wrote for a write, kB", bytes as f64 / 1e3 / writes)
            }),
            cost(super::END_DISK, end.disk_mib),
            context("disk at the end that du shows, MiB", mib(listed)),
            cost("disk at its peak, MiB", peak.disk_mib),
            cost(super::END_MEMORY, end.memory_mib),
            cost("anonymous memory at its peak, MiB", peak.memory_mib),
            cost("p99, ms", latencies.percentile_ms(99.0)),
            cost(super::LONGEST_REQUEST, latencies.percentile_ms(100.0)),
            cost("watchers behind the last write, s", lag.as_secs_f64()),
            list.and_then(|time| cost("list of all pods in pages, s", time.as_secs_f64())),
        ];
        Ok(measures.into_iter().flatten().collect())
    }

    /// Compacts after each period of the load, up to the revision of one period before.
    async fn compact(&self, start: Instant, mut earlier: i64) -> Result<()> {
        let times = (1..).map(|count| self.plan.period * count);
        for time in times.take_while(|time| *time < self.plan.duration) {
            match self.plan.pace {
                Pace::Clients(..) => {
                    self.begun.subscribe().wait_for(|number| *number >= self.plan.writes_in(time)).await?;
                }
                Pace::PerSecond(_) => sleep_until((start + time).into()).await,
            }
            let compact = async {
                let now = self.cluster.revision().await?;
                self.cluster.compact(std::mem::replace(&mut earlier, now)).await?;
                Ok(())
            };
            self.count(compact.await)?;
        }
        Ok(())
    }

    /// In the middle of a busy hour, lists the pods as an API server does at its start. Returns the duration.
    async fn list(&self, start: Instant) -> Result<Option<Duration>> {
        if matches!(self.plan.pace, Pace::Clients(..)) {
            return Ok(None);
        }
        // If a compaction is due in the middle, the list begins before it, which leaves it the least time.
        sleep_until((start + (self.plan.duration / 2).saturating_sub(self.plan.period / 100)).into()).await;
        let begun = Instant::now();
        let result = objects::list(self.members, &self.plan.kinds[0]).await;
        let time = result.is_ok().then(|| begun.elapsed());
        self.count(result.context("the list of all pods failed")).map(|()| time)
    }
}
