//! Physical compactions. As in production, the host holds the response back until the state half reports that
//! the compaction is finished. By then, the compacted versions must be gone from the index.

use crate::checks::invariants::Checker;
use crate::clients::frontend::Frontend;
use crate::member::host::Compacting;
use crate::member::members::Members;
use crate::recording::text::{Text, about};

impl Frontend<'_> {
    /// Sends the responses to finished compactions.
    pub fn answer_compactions(&mut self, member: usize) {
        let host = &mut self.world.members[member];
        let process = host.process.as_mut().expect("runs");
        let finished = process.state.compaction_finished();
        let done: Vec<Compacting> =
            process.compacting.extract_if(.., |compacting| compacting.revision <= finished).collect();
        let Some(revision) = done.iter().map(|compacting| compacting.revision).max() else { return };
        if let Some(oldest) = process.state.view().uncompacted(revision) {
            let text = about!(
                [member, revision],
                "{member} has finished the physical compaction at {revision}, but still has \
                 the change {oldest}"
            );
            self.world.checks.report(Checker::Retention, text);
        }
        drop(done);
        self.run_handlers(member);
    }
}

impl Members {
    /// A physical compaction that a member neither answers nor works on.
    pub fn stuck_compaction(&self) -> Option<Text> {
        self.alive().find_map(|member| {
            let process = self[member].process.as_ref()?;
            let stuck = process.compacting.first().filter(|_| !process.state.has_background_work())?;
            Some(about!([member], "{member} does not finish the physical compaction at {}", stuck.revision))
        })
    }
}
