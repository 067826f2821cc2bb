//! One member with drawn data, and the measurement of the CPU time that a feature needs on it.

use super::data::{Data, Drawn};
use crate::{
    Options,
    servers::{Contestant, QUOTA, cpu, own_cpu, settle},
};
use harness::{load::Until, prelude::*};
use nix::sys::{
    resource::{UsageWho, getrusage},
    time::TimeValLike as _,
};
use serde::{Deserialize, Serialize};

const REPEAT_TIME: Duration = Duration::from_millis(200);
const SETTLE_LIMIT: Duration = Duration::from_secs(30);

/// The CPU time of one use of a feature.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Cpu {
    /// Of the member and of commands.
    pub ms: f64,
    pub generator_ms: f64,
}

/// Dereferences to the client of its member.
#[derive(Debug)]
pub struct Store {
    pub cluster: Cluster,
    pub drawn: Drawn,
    repeat_time: Duration,
    settle_limit: Duration,
}

impl std::ops::Deref for Store {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.cluster
    }
}

impl Store {
    pub async fn open(contestant: &Contestant, data: Data, keys: usize, options: &Options) -> Result<Self> {
        let cluster = if contestant.server == Server::Etcd && data == Data::Tree {
            let flags = [&QUOTA[..], &["--enable-v2=true"]].concat();
            Contestant::new(Server::EtcdV2, options)?.start(1, &flags).await?
        } else {
            contestant.start(1, &QUOTA).await?
        };
        let drawn = Drawn::write(&cluster, data, keys).await?;
        let (repeat_time, settle_limit) = match options.smoke {
            true => (Duration::ZERO, Duration::ZERO),
            false => (options.seconds.unwrap_or(REPEAT_TIME), SETTLE_LIMIT),
        };
        Ok(Self { cluster, drawn, repeat_time, settle_limit })
    }

    /// Measures work that cannot be repeated, or that a cache would make cheaper the second time.
    pub async fn once(&self, work: impl Future<Output = Result<()>>) -> Result<Cpu> {
        let used = || anyhow::Ok(cpu(&self.cluster) + commands_cpu()?);
        settle(&self.cluster, self.settle_limit).await;
        let (before, own_before) = (used()?, own_cpu()?);
        work.await?;
        let own = own_cpu()? - own_before;
        // Work that the server has put off until after its responses counts, too.
        settle(&self.cluster, self.settle_limit).await;
        // The clock of a member that has ended is missing, which would make the work look cheap.
        let member = &self.cluster.members[0];
        ensure!(!member.has_ended()?, "the member has ended; {}", member.last_lines());
        Ok(Cpu { ms: ms(used()?.saturating_sub(before)), generator_ms: ms(own) })
    }

    /// Measures `count` small calls, one after another. Each gets its number.
    pub async fn each(&self, count: usize, call: impl AsyncFn(usize) -> Result<()>) -> Result<Cpu> {
        let call = async |_, number| call(number).await;
        self.once(async { load::run(1, Until::Operations(count), call).await.map(drop) }).await
    }

    /// Like [`Self::each`], with the usual number of calls for the size of the store.
    pub async fn calls(&self, call: impl AsyncFn(usize) -> Result<()>) -> Result<Cpu> {
        self.each(self.drawn.calls, call).await
    }

    /// Measures the mean of several reads, because one may cost less than the idle member around it.
    pub async fn repeat(&self, read: impl AsyncFn() -> Result<()>) -> Result<Cpu> {
        let mut count = 0.0;
        let reads = async {
            let until = Until::Elapsed(self.repeat_time);
            count = load::run(1, until, async |_, _| read().await).await?.count() as f64;
            Ok(())
        };
        let all = self.once(reads).await?;
        Ok(Cpu { ms: all.ms / count, generator_ms: all.generator_ms / count })
    }

    /// Starts another member, and returns its CPU time until it has served a read and is idle.
    pub async fn first_start_ms(&self, other: &mut Cluster) -> Result<f64> {
        other.start_all().await?;
        other.revision().await?;
        settle(other, self.settle_limit).await;
        Ok(ms(other.members[0].cpu()?))
    }
}

/// CPU time of all child processes that have ended. No member ends during a measurement, so only commands add to it.
fn commands_cpu() -> Result<Duration> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    Ok(Duration::from_micros((usage.user_time() + usage.system_time()).num_microseconds().try_into()?))
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}
