//! Physical compactions. As in production, the host holds the response back until the state half reports that
//! the compaction is finished. By then, the compacted versions must be gone from the index.

use crate::checks::invariants::Checker;
use crate::engine::world::World;
use crate::member::host::Compacting;

impl World {
    /// Sends the responses to finished compactions.
    pub(crate) fn answer_compactions(&mut self, member: usize) {
        let host = &mut self.members[member];
        let process = host.process.as_mut().expect("runs");
        let finished = process.state.compaction_finished();
        let done: Vec<Compacting> =
            process.compacting.extract_if(.., |compacting| compacting.revision <= finished).collect();
        let Some(revision) = done.iter().map(|compacting| compacting.revision).max() else { return };
        if let Some(oldest) = process.state.view().uncompacted(revision) {
            self.checks.report(Checker::Retention, || {
                format!(
                    "member {member} has finished the physical compaction at {revision}, but still has \
                     the change {oldest}"
                )
            });
        }
        for Compacting { op, outcome, .. } in done {
            self.reply(op, outcome);
        }
    }

    /// A physical compaction that a member neither answers nor works on.
    pub(crate) fn stuck_compaction(&self) -> Option<String> {
        self.members.alive().find_map(|member| {
            let process = self.members[member].process.as_ref()?;
            let stuck = process.compacting.first().filter(|_| !process.state.has_background_work())?;
            Some(format!("member {member} does not finish the physical compaction at {}", stuck.revision))
        })
    }
}
