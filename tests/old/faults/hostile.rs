//! Invalid input and damaged environments. Members must report clear errors, lose no acknowledged write, and
//! leave other members unharmed. Each claim is a function that starts its own members.

mod corruption;
mod disk;
mod exhaustion;
mod flags;
mod impostors;
mod members;
mod network_input;
mod start;

use crate::harness::{
    checks,
    process::{Cluster, Member, Server},
};
use quorate_web::proto::etcdserverpb::{CompactionRequest, PutRequest, RangeRequest, kv_client::KvClient};
use std::{collections::BTreeMap, error::Error, time::Duration};
use tokio::runtime::Runtime;
use tonic::{
    Code, Status,
    transport::{Channel, Endpoint},
};

type Outcome = Result<(), Box<dyn Error>>;
type Claim = (&'static str, fn() -> Outcome);

/// Number of claims checked in parallel.
const WORKERS: usize = 2;
/// Time limit of a request, long enough for an election.
const REQUEST_LIMIT: Duration = Duration::from_secs(20);
/// Number of retries of a put that failed because of a leader change.
const RETRIES: usize = 5;
/// Maximum number of writes while waiting for an expected failure.
const WRITES_MAX: usize = 1_000;

#[derive(clap::Args, Debug)]
pub struct Options {
    /// Check only claims with this text in their name.
    #[arg(long)]
    only: Option<String>,
}

const TABLES: [&[Claim]; 8] = [
    start::CLAIMS,
    disk::CLAIMS,
    network_input::CLAIMS,
    exhaustion::CLAIMS,
    impostors::CLAIMS,
    members::CLAIMS,
    corruption::CLAIMS,
    flags::CLAIMS,
];

/// Checks every claim; prints each result and the totals.
pub fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    // Built once, before several threads need it.
    Server::Quorate.binary()?;
    let wanted = |claim: &&Claim| options.only.as_ref().is_none_or(|part| claim.0.contains(part.as_str()));
    let claims = TABLES.into_iter().flatten().filter(wanted);
    Ok(checks::run("hostile", WORKERS, claims, |(name, claim)| {
        [claim().map(|()| (*name).to_owned()).map_err(|error| format!("{name}: {error}"))]
    }))
}

/// Returns an error unless the condition holds.
fn require(holds: bool, otherwise: impl FnOnce() -> String) -> Outcome {
    if holds { Ok(()) } else { Err(otherwise().into()) }
}

/// Returns an error unless the text contains every part.
fn require_parts(text: &str, parts: &[&str]) -> Outcome {
    parts
        .iter()
        .try_for_each(|part| require(text.contains(part), || format!("{part:?} is missing in: {text}")))
}

/// Starts a member that must exit with an error containing these parts; returns its log.
fn rejected(member: &mut Member, parts: &[&str]) -> Result<String, Box<dyn Error>> {
    member.start()?;
    ended(member, parts)
}

/// Waits until a member exits with an error containing these parts; returns its log.
fn ended(member: &mut Member, parts: &[&str]) -> Result<String, Box<dyn Error>> {
    let status = member.wait_end()?;
    let text = member.log_text()?;
    require(status.code().is_some_and(|code| code != 0), || {
        format!("the member exited with {status}: {text}")
    })?;
    require(!text.contains("panicked"), || format!("the member panicked: {text}"))?;
    require_parts(&text, parts)?;
    Ok(text)
}

/// Waits until a running member has logged every part.
fn wait_logged(member: &Member, parts: &[&str]) -> Outcome {
    wait_logged_for(member, parts, REQUEST_LIMIT)
}

/// Like [`wait_logged`], with another time limit.
fn wait_logged_for(member: &Member, parts: &[&str], limit: Duration) -> Outcome {
    let deadline = std::time::Instant::now() + limit;
    loop {
        let outcome = require_parts(&member.log_text()?, parts);
        if outcome.is_ok() || std::time::Instant::now() > deadline {
            return outcome;
        }
        std::thread::park_timeout(Duration::from_millis(20));
    }
}

/// A cluster with all writes that it has acknowledged.
struct Fixture {
    cluster: Cluster,
    acknowledged: BTreeMap<Vec<u8>, Vec<u8>>,
    written: usize,
    runtime: Runtime,
}

impl Fixture {
    fn new(size: usize, extra: &[&str]) -> Result<Self, Box<dyn Error>> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let cluster = Cluster::start(Server::Quorate, size, extra)?;
        let mut fixture = Self { cluster, acknowledged: BTreeMap::new(), written: 0, runtime };
        fixture.put_many(0, 20, 100)?;
        Ok(fixture)
    }

    fn member(&mut self) -> &mut Member {
        &mut self.cluster.members[0]
    }

    fn client(&self, member: usize) -> Result<KvClient<Channel>, Box<dyn Error>> {
        let address = format!("http://{}", self.cluster.members[member].client);
        let endpoint = Endpoint::from_shared(address)?.timeout(REQUEST_LIMIT).connect_timeout(REQUEST_LIMIT);
        // Connecting lazily reports a failed connection as an error of the request, which is then retried.
        let _entered = self.runtime.enter();
        Ok(KvClient::new(endpoint.connect_lazy()).max_decoding_message_size(usize::MAX))
    }

    /// Writes `count` new values through a member, and records every acknowledged one.
    fn put_many(&mut self, member: usize, count: usize, bytes: usize) -> Result<(), Box<dyn Error>> {
        match self.try_put_many(member, count, bytes)? {
            Some(status) => Err(format!("member {} rejected a put: {status}", member + 1).into()),
            None => Ok(()),
        }
    }

    /// Like [`Self::put_many`], but returns the first error status.
    fn try_put_many(
        &mut self,
        member: usize,
        count: usize,
        bytes: usize,
    ) -> Result<Option<Status>, Box<dyn Error>> {
        let mut client = self.client(member)?;
        for _ in 0..count {
            self.written += 1;
            let key = format!("key {:06}", self.written).into_bytes();
            let value = format!("value {:06} ", self.written)
                .into_bytes()
                .into_iter()
                .cycle()
                .take(bytes)
                .collect::<Vec<u8>>();
            let request =
                PutRequest { key: key.clone().into(), value: value.clone().into(), ..PutRequest::default() };
            let mut response = self.runtime.block_on(client.put(request.clone()));
            for _ in 0..RETRIES {
                // The killed leader may have held the request, so the client has to retry it.
                if !response.as_ref().is_err_and(|status| {
                    status.code() == Code::Unavailable && status.message().starts_with("etcdserver: ")
                }) {
                    break;
                }
                response = self.runtime.block_on(client.put(request.clone()));
            }
            match response {
                Ok(_) => self.acknowledged.insert(key, value),
                Err(status) => return Ok(Some(status)),
            };
        }
        Ok(None)
    }

    /// Compacts the store at the current revision and waits until the compaction has finished.
    fn compact(&mut self) -> Outcome {
        let mut client = self.client(0)?;
        let range = RangeRequest { key: b"key".to_vec().into(), ..RangeRequest::default() };
        let response = self.runtime.block_on(client.range(range))?.into_inner();
        let revision = response.header.ok_or("no header")?.revision;
        self.runtime.block_on(client.compact(CompactionRequest { revision, physical: true }))?;
        Ok(())
    }

    /// Writes until the member returns an error.
    fn put_until_rejected(&mut self, bytes: usize) -> Result<Status, Box<dyn Error>> {
        self.try_put_many(0, WRITES_MAX, bytes)?
            .ok_or_else(|| format!("{WRITES_MAX} writes of {bytes} bytes were all accepted").into())
    }

    /// Reads every acknowledged value linearizably through a member.
    fn check_kept(&self, member: usize) -> Outcome {
        let mut client = self.client(member)?;
        for (key, value) in &self.acknowledged {
            let request = RangeRequest { key: key.clone().into(), ..RangeRequest::default() };
            let response = self.runtime.block_on(client.range(request))?.into_inner();
            require(response.kvs.first().is_some_and(|kv| kv.value == *value), || {
                format!("acknowledged key {} is lost on member {}", String::from_utf8_lossy(key), member + 1)
            })?;
        }
        Ok(())
    }

    /// Checks that these members accept a write and return every acknowledged value.
    fn check_unharmed(&mut self, members: &[usize]) -> Outcome {
        for member in members {
            self.put_many(*member, 1, 100)?;
            self.check_kept(*member)?;
        }
        Ok(())
    }

    /// Starts a member that must become ready with all acknowledged values.
    fn start_unharmed(&mut self, member: usize) -> Outcome {
        self.cluster.members[member].start()?;
        if !self.cluster.members[member].wait_ready_or_end()? {
            return Err(format!("the member exited: {}", self.cluster.members[member].log_text()?).into());
        }
        self.check_unharmed(&[member])
    }
}
