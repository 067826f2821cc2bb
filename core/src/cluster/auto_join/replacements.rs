//! Slows down a process whose disk is empty at every start. It cannot count its replacements, so the leader does.
//! Followers replace no member: a second such process has forgotten all counts, but it never leads for long.

use super::{Application, JoinReply, REPLACEMENTS_MAX, REPLACEMENTS_PERIOD};
use crate::command::Member;
use crate::types::entry::MembershipChange;
use crate::types::{MemberId, Monotonic};
use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use core::time::Duration;

/// The pause after [`REPLACEMENTS_MAX`] new ids in a row. Each further id doubles it.
pub const REPLACEMENT_PAUSE: Duration = Duration::from_secs(10);
/// The longest pause between two new ids at one address.
pub const REPLACEMENT_PAUSE_MAX: Duration = Duration::from_secs(900);

/// The new ids that a sponsor has seen, by peer URLs. Holds at most one entry for each member.
#[derive(Debug, Default)]
pub struct Replacements(BTreeMap<Vec<String>, Series>);

#[derive(Debug)]
struct Series {
    newest: MemberId,
    at: Monotonic,
    count: usize,
}

impl Series {
    fn pause(&self) -> Duration {
        let Some(doublings) = self.count.checked_sub(REPLACEMENTS_MAX) else { return Duration::ZERO };
        (0..doublings).fold(REPLACEMENT_PAUSE, |pause, _| (pause * 2).min(REPLACEMENT_PAUSE_MAX))
    }
}

impl Replacements {
    /// Passes on a decision of [`super::sponsor`], unless it replaces a member too early.
    ///
    /// # Errors
    /// The response to the applicant.
    pub fn limit(
        &mut self,
        application: &Application,
        decision: Result<MembershipChange, JoinReply>,
        members: &[Member],
        leads: bool,
        now: Monotonic,
    ) -> Result<MembershipChange, JoinReply> {
        let newest = application.member;
        let urls = &application.peer_urls;
        self.0.retain(|_, series| now.since(series.at) < REPLACEMENTS_PERIOD);
        match (&decision, self.0.get(urls)) {
            (Ok(MembershipChange::Join { replaced: Some(_), .. }), _) if !leads => {
                return Err(JoinReply::Wait("is a follower, and only the leader replaces a member".into()));
            }
            (Ok(MembershipChange::Join { replaced: Some(old), .. }), Some(series))
                if now.since(series.at) < series.pause() =>
            {
                return Err(JoinReply::Wait(format!(
                    "has accepted {} new IDs in a row at this address, and pauses for {:?}; check that \
                     --data-dir survives a restart. To end the pause, run `quorate member remove {old}`",
                    series.count,
                    series.pause()
                )));
            }
            (Err(JoinReply::Accepted(_)), series) if series.is_none_or(|series| series.newest != newest) => {
                let count = series.map_or(0, |series| series.count) + 1;
                self.0.retain(|at, _| members.iter().any(|known| known.peer_urls == *at));
                self.0.insert(urls.clone(), Series { newest, at: now, count });
            }
            _ => {}
        }
        decision
    }
}
