//! Physical compactions. As in production, the host holds the response back until the state half reports that
//! the compaction is finished. By then, the compacted versions must be gone from the index.

use crate::clients::frontend::Frontend;
use crate::engine::checker::Checker;
use crate::engine::text::{Text, about};

impl Frontend<'_> {
    /// Sends the responses to finished compactions.
    pub fn answer_compactions(&mut self, member: usize) {
        let process = self.world.members.process(member);
        let finished = process.state.compaction_finished();
        let compacting = &mut self.workers.get_mut(&member).expect("the member runs").compacting;
        let done: Vec<_> = compacting.extract_if(.., |(revision, _)| *revision <= finished).collect();
        let Some(revision) = done.iter().map(|(revision, _)| *revision).max() else { return };
        if let Some(oldest) = process.state.view().uncompacted(revision) {
            let text = about!(
                [member, revision],
                "{member} has finished the physical compaction at {revision}, but still has \
                 the change {oldest}"
            );
            self.world.verdict.report(Checker::Retention, text);
        }
        drop(done);
        self.run_handlers(member);
    }

    /// A physical compaction that a member neither answers nor works on.
    pub fn stuck_compaction(&self) -> Option<Text> {
        self.world.members.alive().find_map(|member| {
            let is_idle = !self.world.members.process(member).state.has_background_work();
            let (revision, _) = self.workers[&member].compacting.first().filter(|_| is_idle)?;
            Some(about!([member], "{member} does not finish the physical compaction at {revision}"))
        })
    }
}
