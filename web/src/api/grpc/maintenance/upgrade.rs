//! Finalizes an upgrade. See [`quorate_core::cluster::feature_level`].

use crate::{
    api::console::reports::{self, Detail},
    api_error::ApiError,
    backend::{Backend, Consistency},
    proto::quoratepb::{FinalizeRequest, FinalizeResponse},
    service::{Call, Service},
};
use quorate_core::command::Command;

impl<B: Backend> Service<B> {
    pub(crate) async fn finalize_upgrade(
        &self,
        request: FinalizeRequest,
        call: &Call,
    ) -> Result<FinalizeResponse, ApiError> {
        self.admit_root(call)?;
        let view = self.view(Consistency::Linearizable, call).await?;
        let levels = view.feature_levels();
        let level = view.supported_level().max(levels.pending().unwrap_or_default());
        if level <= levels.cluster() {
            return Ok(FinalizeResponse { feature_level: levels.cluster().0, has_risen: false });
        }
        // The log does not show a return to the earlier release until that member has started and reached the leader.
        let reports = reports::gather(self, Detail::Events).await;
        for member in view.members() {
            let reason = match reports.get(&member.id).and_then(|report| report.as_ref().ok()) {
                Some(report) if report.feature_level < level => "runs an earlier release; upgrade it first",
                None if !request.ignore_silent_members => {
                    "does not answer; start it, remove it, or use --ignore-silent-members"
                }
                _ if levels.of(member.id) < level => "has not run the new release yet; upgrade or remove it",
                _ => continue,
            };
            let name = if member.name.is_empty() { member.id.to_string() } else { member.name };
            return Err(ApiError::NotFinalized(format!("the member {name} {reason}")));
        }
        self.replicate(Command::FinalizeUpgrade(level), 0, call).await?;
        if self.backend.current().feature_levels().cluster() < level {
            let reason = "a member was added or has changed its release meanwhile; try again";
            return Err(ApiError::NotFinalized(reason.into()));
        }
        Ok(FinalizeResponse { feature_level: level.0, has_risen: true })
    }
}
