//! Enables authentication. A member that misses this change goes on serving its keys to everybody, so the request
//! succeeds only once each started member has confirmed it.

use crate::{
    api::console::reports,
    api_error::ApiError,
    auth::tokens::TOKEN_KEY_BYTES,
    backend::Backend,
    proto::etcdserverpb as pb,
    runtime::{now, random_bytes, sleep},
    service::{Call, Service},
};
use futures::future::try_join_all;
use quorate_core::{command::Member, kv::auth::AuthChange, types::LogIndex};
use std::time::Duration;

/// A member counts as silent after this time, which is below the default timeout of etcdctl.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// The time for a member that answers, but is behind.
const LAG_MAX: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(20);

impl<B: Backend> Service<B> {
    pub(crate) async fn auth_enable(&self, call: &Call) -> Result<pb::AuthEnableResponse, ApiError> {
        self.admit(call, false)?;
        let token_key = random_bytes::<TOKEN_KEY_BYTES>().to_vec().into();
        let enable = self.change_auth(AuthChange::Enable { token_key }, call);
        let header = self.close_everywhere(!self.backend.current().auth().is_enabled(), enable).await?;
        Ok(pb::AuthEnableResponse { header })
    }

    /// Awaits `enable`, which enables the authentication of v2 or v3. Involves the other members if it `was_open`.
    pub(super) async fn close_everywhere<T, E: From<ApiError>>(
        &self,
        was_open: bool,
        enable: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        if !was_open {
            return enable.await;
        }
        self.all_reach(LogIndex(0)).await.map_err(|silent| {
            ApiError::MemberStaysOpen(format!(
                "nothing was changed, because {silent}. Start or reconnect that member, or remove it"
            ))
        })?;
        let enabled = enable.await?;
        self.all_reach(self.backend.current().applied().index).await.map_err(|silent| {
            ApiError::MemberStaysOpen(format!(
                "the others require a login now, but {silent}. Stop or reconnect that member"
            ))
        })?;
        Ok(enabled)
    }

    /// A member without a name has never started, and serves no client before it has caught up.
    async fn all_reach(&self, wanted: LogIndex) -> Result<(), String> {
        // The simulator carries no questions between members.
        if self.server.reports().ask.get().is_none() {
            return Ok(());
        }
        let own = self.backend.status().raft.member;
        let members = self.backend.current().members();
        let others = members.iter().filter(|member| member.id != own && !member.name.is_empty());
        try_join_all(others.map(|member| self.one_reaches(member, wanted))).await.map(drop)
    }

    async fn one_reaches(&self, member: &Member, wanted: LogIndex) -> Result<(), String> {
        let begun = now();
        let mut heard = begun;
        while now() < begun + LAG_MAX {
            match reports::applied(self, member, SILENCE_MAX).await {
                Ok(found) if found >= wanted => return Ok(()),
                Ok(_) => heard = now(),
                Err(reason) if now() >= heard + SILENCE_MAX => {
                    return Err(format!("the member {} ({}) is silent: {reason}", member.name, member.id));
                }
                Err(_) => {}
            }
            sleep(PAUSE + (now() - begun) / 10).await;
        }
        Err(format!("the member {} ({}) is far behind", member.name, member.id))
    }
}
