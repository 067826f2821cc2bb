//! Carries out the tasks of [`quorate_core::cluster::start::Readiness`].

use crate::engine::clock::{MILLISECOND, Nanos};
use crate::member::event::{Answer, StartStep};
use crate::member::hosts::Hosts;
use crate::member::timer::Job;
use quorate_core::cluster::auto_join::graduation;
use quorate_core::cluster::lineage::NewLineage;
use quorate_core::cluster::start::Task;
use quorate_core::command::{Command, prepare};
use quorate_core::kv::auth::Caller;
use quorate_core::member::{Body, MemberReply};

/// Pause before a task is repeated.
const PAUSE: Nanos = 100 * MILLISECOND;

impl Hosts<'_> {
    pub fn get_ready(&mut self, member: usize) {
        let host = &mut self.world.members[member];
        let now = host.clock.now(self.world.now);
        let lineage = NewLineage { began: now.wall, ..host.rng.lineage() };
        let process = host.process.as_mut().expect("only while it runs");
        let is_fresh = process.connections.identity.fresh;
        let task = process.readiness.next(&process.view, is_fresh, now.monotonic, lineage, "key".into());
        if task != Task::Wait && !self.survives(member, StartStep::Readiness(&task)) {
            return;
        }
        let host = &self.world.members[member];
        let request = match task {
            Task::Compare(command) => Some(proposal(&command)),
            Task::Read => Some(Body::Read),
            // The next task has the remaining commands.
            Task::Announce(commands) => commands.first().map(proposal),
            Task::CreateUsers => unreachable!("no host has --users-file"),
            Task::Announced => {
                if self.world.members[member].flags.backup_to.is_some() {
                    self.back_up(member);
                }
                return self.get_ready(member);
            }
            Task::Graduate => {
                let members = self.world.members.process(member).view.members();
                graduation(host.id, &members, host.flags.listed.len()).map(Body::Reconfigure)
            }
            Task::CheckBackup => {
                self.check_backup(member);
                None
            }
            Task::Wait => None,
            Task::Serve => return self.world.members.process_mut(member).is_ready = true,
        };
        match request {
            Some(body) => {
                let local_id = self.world.submit(member, None, None, body);
                self.world.members.process_mut(member).task_request = local_id;
            }
            None => self.world.plan(member, PAUSE, Job::GetReady),
        }
    }

    /// The request of a task has ended.
    pub fn on_task_answered(&mut self, member: usize, answer: &Answer) {
        let process = self.world.members.process_mut(member);
        let has_succeeded = answer.is_ok() && process.view.check_not_diverged().is_ok();
        if has_succeeded && matches!(answer, Ok(MemberReply::Ready)) {
            process.readiness.on_read();
        }
        self.world.plan(member, if has_succeeded { 0 } else { PAUSE }, Job::GetReady);
    }
}

pub(crate) fn proposal(command: &Command) -> Body {
    Body::Propose(prepare(Caller::Anonymous, command))
}
