//! The last run of the backup of a member that stops: it saves what the member has applied, and exits.
//!
//! The member answers all reads from its own state, because the quorum may be gone. So a read does not prove that the
//! cluster has nothing newer. This run therefore confirms no time, and never concludes that the cluster has gone back.

use super::{Backup, session::Session};
use crate::{client::Channel, output::Outcome};
use std::process::ExitCode;
use tonic::codegen::Service as _;

/// Another leader has saved a later state than the member has.
#[derive(Debug, thiserror::Error)]
#[error("the backup has newer data than this member")]
pub(super) struct Overtaken;

impl Backup<'_> {
    pub(super) async fn finish(&self) -> Outcome {
        let (session, watch) = match Box::pin(self.admit(&without_leader(&self.client.member(0).1))).await {
            Err(error) if error.is::<Overtaken>() => return Ok(ExitCode::SUCCESS),
            admitted => admitted?,
        };
        let recorded = tokio::select! {
            Err(error) = session.follow(watch) => Err(error),
            Err(error) = session.flush_regularly() => Err(error),
            recorded = Box::pin(session.record_state()) => recorded,
        };
        session.flush_with_upkeep().await;
        recorded.map(|()| ExitCode::SUCCESS)
    }
}

impl Session<'_> {
    async fn record_state(&self) -> anyhow::Result<()> {
        if self.snapshot.get().is_none() {
            Box::pin(self.save_snapshot()).await?;
        }
        self.check(0).await
    }
}

/// A channel on which a watch also works while the member has no leader.
fn without_leader(member: &Channel) -> Channel {
    let member = member.clone();
    Channel::new(move |mut request| {
        request.headers_mut().remove("hasleader");
        member.clone().call(request)
    })
}
