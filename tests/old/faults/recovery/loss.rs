//! Kills all members under writes, and recovers the cluster from a minority of the data directories.

use super::{Outcome, key_option, run_line};
use crate::harness::{
    client::Client,
    message,
    process::{Cluster, Member, Server},
    run::WHOLE_LOG,
    witness,
};
use nix::sys::signal::Signal;
use quorate_core::{
    command::{Command, decode_command},
    consensus::Payload,
};
use std::{
    collections::BTreeMap,
    error::Error,
    fs,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::{runtime::Runtime, task::JoinHandle};

const WRITERS: usize = 8;
/// Keys of each writer.
const KEYS: u64 = 100;
/// Acknowledged writes before each fault.
const WRITES: u64 = 400;
/// The log message of a member that was left behind.
const REMOVED: &str = "the member has been permanently removed from the cluster";
const LIMIT: Duration = Duration::from_secs(30);
/// The amount by which the printed recovery command raises the revision. After a recovery, the revision must
/// be above this number.
const BUMP: i64 = 1_000_000_000;

type Content = BTreeMap<String, String>;

/// Clients that write numbers until they are aborted.
struct Writers {
    tasks: Vec<JoinHandle<()>>,
    acknowledged: Arc<AtomicU64>,
}

impl Writers {
    fn start(runtime: &Runtime, cluster: &Cluster) -> Result<Self, Box<dyn Error>> {
        let acknowledged = Arc::new(AtomicU64::new(0));
        let addresses: Vec<&str> = cluster.members.iter().map(|member| member.client.as_str()).collect();
        let mut tasks = Vec::new();
        for writer in 0..WRITERS {
            let client = Client::new(addresses[writer % addresses.len()], LIMIT)?;
            let acknowledged = Arc::clone(&acknowledged);
            tasks.push(runtime.spawn(async move {
                for number in 0_u64.. {
                    if client.set(&format!("{writer}/{}", number % KEYS), &number.to_string()).await.is_ok() {
                        acknowledged.fetch_add(1, Ordering::Relaxed);
                    }
                }
            }));
        }
        Ok(Self { tasks, acknowledged })
    }

    fn wait(&self, writes: u64) -> Result<(), Box<dyn Error>> {
        let (goal, deadline) = (self.acknowledged.load(Ordering::Relaxed) + writes, Instant::now() + LIMIT);
        while self.acknowledged.load(Ordering::Relaxed) < goal {
            if Instant::now() > deadline {
                return Err(format!("no {writes} writes in {LIMIT:?}").into());
            }
            std::thread::park_timeout(Duration::from_millis(5));
        }
        Ok(())
    }
}

pub fn recover(size: usize) -> Outcome {
    let mut cluster = Cluster::start(Server::Quorate, size, &WHOLE_LOG)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let best = lose_all(&runtime, &mut cluster)?;
    let expected = content_of_log(&cluster.members[best])?;
    let (mut survivors, keys) = (0..=best, key_option(&cluster.members[0]));
    let list = |numbers: &mut dyn Iterator<Item = usize>| {
        let directories = numbers.map(|number| cluster.members[number].data_dir.display().to_string());
        directories.collect::<Vec<_>>().join(" ")
    };

    refuse_unsafe_choices(&cluster, best, &keys)?;
    let printed = run_line(&format!("quorate recover {}{keys}", list(&mut survivors)), 0)?;
    let commands: Vec<String> =
        printed.lines().filter_map(|line| line.strip_prefix("    ")).map(str::to_owned).collect();
    let directory = cluster.members[best].data_dir.display().to_string();
    let [change, additions @ ..] = &commands[..] else {
        return Err(format!("no steps in: {printed}").into());
    };
    if !change.contains(&directory) || additions.len() != size - 1 {
        return Err(format!("the steps do not continue with {directory}: {printed}").into());
    }
    run_line(change, 0)?;
    let member = &mut cluster.members[best];
    member.start()?;
    member.wait_ready()?;
    runtime.block_on(require_content(member, &expected))?;

    let others: Vec<usize> = (0..size).filter(|number| *number != best).collect();
    for number in &others {
        cluster.members[*number].start()?;
    }
    for number in &others {
        let member = &mut cluster.members[*number];
        member.wait_end()?;
        let text = member.log_text()?;
        if !text.contains(REMOVED) {
            return Err(format!("{} was not rejected: {text}", member.name).into());
        }
    }
    runtime.block_on(require_content(&cluster.members[best], &expected))?;

    for number in others {
        let member = &mut cluster.members[number];
        let addition = additions.iter().find(|line| line.contains(&format!("member add {} ", member.name)));
        let printed = add(addition.ok_or_else(|| format!("no step adds {}: {commands:?}", member.name))?)?;
        fs::remove_dir_all(&member.data_dir)?;
        member.join(&printed)?;
        member.start()?;
        member.wait_ready()?;
        runtime.block_on(require_content(member, &expected))?;
    }
    Ok(format!(", with {} keys", expected.len()))
}

/// Writes until all members are killed. If there is more than one survivor, the first one misses the last
/// writes. Returns the number of the best survivor; members with higher numbers are lost.
fn lose_all(runtime: &Runtime, cluster: &mut Cluster) -> Result<usize, Box<dyn Error>> {
    let writers = Writers::start(runtime, cluster)?;
    writers.wait(WRITES)?;
    let best = (cluster.members.len() - 1) / 2 - 1;
    if best > 0 {
        cluster.members[0].signal(Signal::SIGSTOP)?;
        writers.wait(WRITES)?;
    }
    for member in &cluster.members {
        member.signal(Signal::SIGKILL)?;
    }
    cluster.members.iter_mut().try_for_each(|member| member.wait().map(drop))?;
    writers.tasks.iter().for_each(JoinHandle::abort);
    Ok(best)
}

/// The content after all writes in the log of a stopped member, committed or not.
fn content_of_log(member: &Member) -> Result<Content, Box<dyn Error>> {
    let mut content = Content::new();
    for entry in witness::read_log(&member.data_dir)?.entries {
        let Payload::Command { command, .. } = &entry.payload else { continue };
        if let Command::Put(put) = decode_command(command)? {
            content.insert(String::from_utf8(put.key.to_vec())?, String::from_utf8(put.value.to_vec())?);
        }
    }
    Ok(content)
}

/// `quorate recover` must refuse if a majority of the data directories still exists, or if another survivor
/// has newer writes than the chosen one.
fn refuse_unsafe_choices(cluster: &Cluster, best: usize, keys: &str) -> Result<(), Box<dyn Error>> {
    let directories = |members: &[Member]| {
        members.iter().map(|m| m.data_dir.display().to_string()).collect::<Vec<_>>().join(" ")
    };
    let majority = directories(&cluster.members[..cluster.members.len() / 2 + 1]);
    let minority = directories(&cluster.members[..=best]);
    let mut refusals = vec![(format!("quorate recover {majority}{keys} --yes"), "majority-alive")];
    if best > 0 {
        let older = &cluster.members[0].name;
        refusals.push((format!("quorate recover {minority}{keys} --member {older} --yes"), "older-log"));
    }
    for (line, reason) in refusals {
        let text = run_line(&line, 1)?;
        if !text.contains(&format!("--accept {reason}")) {
            return Err(format!("`{line}` does not name {reason}: {text}").into());
        }
    }
    Ok(())
}

/// Runs `etcdctl member add`, which the cluster rejects until the member added before is connected.
fn add(line: &str) -> Result<String, Box<dyn Error>> {
    let deadline = Instant::now() + LIMIT;
    loop {
        match run_line(line, 0) {
            Err(error) if Instant::now() < deadline && error.to_string().contains("unhealthy cluster") => {
                std::thread::sleep(Duration::from_millis(100));
            }
            printed => return printed,
        }
    }
}

/// Every write in the log of the survivor must be there, and the revision must be above all that clients have
/// seen.
async fn require_content(member: &Member, expected: &Content) -> Result<(), Box<dyn Error>> {
    let found =
        Client::new(&member.client, LIMIT)?.range(message::range(message::OPEN, message::OPEN)).await?;
    let revision = found.header.unwrap_or_default().revision;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let content: Content = found.kvs.iter().map(|kv| (text(&kv.key), text(&kv.value))).collect();
    if content != *expected {
        let lost = expected.iter().filter(|(key, value)| content.get(*key) != Some(value)).count();
        return Err(format!("{} has lost {lost} of {} keys", member.name, expected.len()).into());
    }
    if revision > BUMP { Ok(()) } else { Err(format!("{} is at revision {revision}", member.name).into()) }
}
