//! Adds and removes members under load with `etcdctl member`: from one to three to five members and back to
//! three, including removal of the leader. Clients that retry must not see any failure except leader changes,
//! and the history is checked.

use crate::harness::{
    load::{LoadOptions, PersistentClients},
    process::{Cluster, Member, Server, free_port},
    run::{RECOVERY_LIMIT, Run, WHOLE_LOG},
};
use std::{error::Error, time::Duration};

const MEMBERS_MAX: usize = 5;
/// The log message of a removed member.
const REMOVED: &str = "the member has been permanently removed from the cluster";

#[derive(clap::Args, Debug)]
pub struct Options {
    /// Number of acknowledged writes between two changes.
    #[arg(long, default_value_t = 20_000)]
    writes: u64,
    /// Number of writing clients.
    #[arg(long, default_value_t = 32)]
    writers: usize,
    /// Short run: 1,000 writes between two changes, 8 writers.
    #[arg(long)]
    smoke: bool,
}

struct MembershipTest {
    run: Run,
    writes: u64,
    /// Indexes of the current members.
    present: Vec<usize>,
}

/// Changes the membership step by step; prints the longest time without an acknowledged write for each step,
/// and the result of the checker.
pub fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    let (writes, writers) = if options.smoke { (1_000, 8) } else { (options.writes, options.writers) };
    let mut cluster = Cluster::start(Server::Quorate, 1, &WHOLE_LOG)?;
    for number in 2..=MEMBERS_MAX {
        cluster.members.push(cluster.single_member(&format!("m{number}"))?);
    }
    let endpoints: Vec<String> = cluster.members.iter().map(|member| member.client.clone()).collect();
    let run = Run::start(
        cluster,
        LoadOptions { writers, readers: 4, watchers: 2, pause: Duration::ZERO, value_bytes: 0 },
    )?;
    run.recorder.measure_gap();
    let persistent = PersistentClients::start(&run.runtime, &run.recorder, &endpoints, RECOVERY_LIMIT);
    let mut test = MembershipTest { run, writes, present: vec![0] };
    test.add(1, true)?;
    test.add(2, false)?;
    test.add(3, false)?;
    test.add(4, true)?;
    test.relocate()?;
    let first = test.remove(true)?;
    test.remove(false)?;
    test.start_removed(first)?;
    test.finish(persistent)
}

impl MembershipTest {
    fn member(&mut self, number: usize) -> &mut Member {
        &mut self.run.cluster.members[number]
    }

    /// Waits for further acknowledged writes, then prints the effect of a change.
    fn print_effect(&self, what: &str) -> Result<(), Box<dyn Error>> {
        if !self.run.recorder.wait_writes(self.writes, RECOVERY_LIMIT) {
            return Err(format!("no {} writes in {RECOVERY_LIMIT:?} after {what}", self.writes).into());
        }
        println!(
            "{what}: {} members, longest time without an acknowledged write {:.3} s",
            self.present.len(),
            self.run.recorder.longest_gap().as_secs_f64()
        );
        self.run.recorder.measure_gap();
        Ok(())
    }

    fn add(&mut self, number: usize, as_learner: bool) -> Result<(), Box<dyn Error>> {
        let (name, url) = (format!("m{}", number + 1), format!("http://{}", self.member(number).peer));
        let mut arguments = vec!["member", "add", &name, "--peer-urls", &url];
        arguments.extend(as_learner.then_some("--learner"));
        let printed = self.run.cluster.members[self.present[0]].change_members(&arguments)?;
        let member = self.member(number);
        member.join(&printed)?;
        member.start()?;
        if as_learner {
            let id = printed.split_whitespace().nth(1).ok_or("no id")?;
            self.run.cluster.members[self.present[0]].change_members(&["member", "promote", id])?;
        }
        self.member(number).wait_ready()?;
        self.present.push(number);
        self.print_effect(if as_learner { "learner added and promoted" } else { "voter added" })
    }

    /// Moves a follower to another peer address, as after a move to another machine.
    fn relocate(&mut self) -> Result<(), Box<dyn Error>> {
        let leader = self.run.cluster.leader(&self.run.runtime)?;
        let moved = self.present.iter().copied().find(|number| *number != leader).ok_or("no follower")?;
        let id = self.member(moved).id()?;
        self.run.recorder.end_incarnation(moved);
        self.member(moved).kill()?;
        let url = format!("http://127.0.0.1:{}", free_port()?);
        self.run.cluster.members[leader].change_members(&["member", "update", &id, "--peer-urls", &url])?;
        let member = self.member(moved);
        member.set("--listen-peer-urls", &url);
        member.start()?;
        member.wait_ready()?;
        self.print_effect("follower moved to another address")
    }

    /// Removes the leader or a follower, which must then exit by itself; returns its index.
    fn remove(&mut self, the_leader: bool) -> Result<usize, Box<dyn Error>> {
        let leader = self.run.cluster.leader(&self.run.runtime)?;
        let follower = self.present.iter().copied().find(|number| *number != leader).ok_or("no follower")?;
        let (removed, contacted) = if the_leader { (leader, follower) } else { (follower, leader) };
        let id = self.member(removed).id()?;
        self.run.recorder.end_incarnation(removed);
        self.run.cluster.members[contacted].change_members(&["member", "remove", &id])?;
        self.present.retain(|number| *number != removed);
        self.check_exit(removed)?;
        self.print_effect(if the_leader { "leader removed" } else { "follower removed" })?;
        Ok(removed)
    }

    fn check_exit(&mut self, removed: usize) -> Result<(), Box<dyn Error>> {
        let status = self.member(removed).wait_end()?;
        let text = self.member(removed).log_text()?;
        if status.success() && text.contains(REMOVED) {
            Ok(())
        } else {
            Err(format!("a removed member exited with {status}: {text}").into())
        }
    }

    /// A removed member that is started again must exit and not disturb the others.
    fn start_removed(&mut self, removed: usize) -> Result<(), Box<dyn Error>> {
        self.member(removed).start()?;
        self.check_exit(removed)?;
        self.print_effect("removed leader started again")
    }

    fn finish(mut self, persistent: PersistentClients) -> Result<bool, Box<dyn Error>> {
        self.run.recorder.stop();
        let is_right = persistent.finish(&self.run.runtime)?;
        // Only the remaining members take part in the check.
        let mut number = 0;
        let present = std::mem::take(&mut self.present);
        self.run.cluster.members.retain(|_| {
            number += 1;
            present.contains(&(number - 1))
        });
        Ok(self.run.finish(None)? && is_right)
    }
}
