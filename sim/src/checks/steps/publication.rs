//! The state half answers a request and reports an index only after it has published this state, and then
//! without delay.

use super::event::StateStep;
use super::requests::DEADLINE_SLACK;
use crate::checks::ensure::ensure;
use crate::recording::words;
use quorate_core::command::RequestError;
use quorate_core::member::{LocalRequestId, StateEffect, ToLogHalf, ToStateHalf};
use quorate_core::types::{LogIndex, Monotonic, RequestId};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Publication {
    waiting: BTreeMap<LocalRequestId, Waiting>,
    published: LogIndex,
    reported: LogIndex,
    /// The log half has asked for a report of this index.
    awaited: LogIndex,
}

#[derive(Debug, derive_more::Display)]
#[display("a {} that needs entry {index}", if *is_read { "read" } else { "write" })]
struct Waiting {
    index: LogIndex,
    deadline: Monotonic,
    is_read: bool,
}

impl Publication {
    pub fn new(published: LogIndex) -> Self {
        Self { published, ..Self::default() }
    }

    pub fn on_step(&mut self, step: &StateStep) -> Result<(), String> {
        self.record(step)?;
        for effect in step.effects {
            let published = self.published;
            match effect {
                StateEffect::Publish(view) => self.published = view.applied().index,
                StateEffect::Log(ToLogHalf::Applied { index, .. }) => {
                    self.reported = *index;
                    ensure!(
                        *index == published,
                        "reports entry {index}, but has published entry {published}"
                    );
                }
                StateEffect::Reply(local_id, reply, _) => {
                    let Some(request) = self.waiting.remove(local_id) else { continue };
                    let is_over = request.deadline <= step.now;
                    let is_true = match reply {
                        Err(RequestError::TimedOut { .. }) => is_over && request.is_read,
                        // The state has diverged, or a snapshot has the entry.
                        Err(RequestError::OutcomeUnknown { .. }) => {
                            let diverges = step.effects.iter().any(|of| matches!(of, StateEffect::Digest(_)));
                            is_over || diverges || request.index <= step.state.applied()
                        }
                        Err(RequestError::Diverged) => request.is_read,
                        _ => request.index <= published,
                    };
                    ensure!(
                        is_true,
                        "has published entry {published}, but answers {request} with {}",
                        words::result(reply)
                    );
                }
                _ => {}
            }
        }
        if step.is_flush { self.check_delays(step) } else { Ok(()) }
    }

    fn record(&mut self, step: &StateStep) -> Result<(), String> {
        match step.message {
            Some(ToStateHalf::Apply { entries, replies }) => {
                let (member, incarnation) = (step.raft.member, step.raft.incarnation);
                for reply in replies {
                    let request = RequestId { member, incarnation, sequence: reply.sequence };
                    let entry = entries.iter().find(|entry| entry.payload.request() == Some(request));
                    let index =
                        entry.ok_or_else(|| format!("delivers {request} without its entry"))?.id.index;
                    self.waiting
                        .insert(reply.local_id, Waiting { index, deadline: reply.deadline, is_read: false });
                }
            }
            Some(&ToStateHalf::Serve { local_id, deadline, index, .. }) => {
                self.waiting.insert(local_id, Waiting { index, deadline, is_read: true });
            }
            Some(&ToStateHalf::ReportApplied { index }) => self.awaited = self.awaited.max(index),
            _ => {}
        }
        Ok(())
    }

    fn check_delays(&self, step: &StateStep) -> Result<(), String> {
        let Self { published, reported, awaited, .. } = *self;
        let wakes = step.state.deadline();
        for request in self.waiting.values() {
            ensure!(
                request.index > published,
                "has published entry {published}, but does not answer {request}"
            );
            ensure!(
                wakes <= request.deadline + DEADLINE_SLACK,
                "sleeps until {} after the deadline of {request}",
                words::duration(wakes.since(request.deadline))
            );
            let is_rejected = request.is_read && step.state.view().check_not_diverged().is_err();
            ensure!(!is_rejected, "has a diverged state, but does not reject {request}");
        }
        ensure!(
            !(reported.next()..=published).contains(&awaited),
            "has published entry {published}, but reported only {reported}; the log half awaits {awaited}"
        );
        Ok(())
    }
}
