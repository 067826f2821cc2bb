//! Carries out the tasks of [`Readiness`], between the start of the actors and the first client.

use super::{applicant, first_quotas, first_users, force, inquiry, new_lineage, own_backup::BackupMetrics};
use crate::{
    actors::{MemberHandle, Shared},
    clock::Clock,
    net::transport::PeerTls,
    random,
    storage::data_dir::DataDir,
};
use anyhow::Result;
use quorate_config::Config;
use quorate_core::{
    cluster::start::{Readiness, Task},
    command::Command,
    types::timeline::Timeline,
};
use quorate_web::{
    ServerContext, TOKEN_KEY_BYTES,
    backend::{Backend as _, Consistency, Context},
};
use std::{
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::{sleep, timeout};

/// Pause before a task is repeated.
const PAUSE: Duration = Duration::from_millis(100);
/// A leader that is silent for this time is asked again, or its successor.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// The parts of a running member that the tasks need.
pub(super) struct GettingReady<'a> {
    pub config: &'a Config,
    pub directory: &'a DataDir,
    pub backend: &'a MemberHandle,
    pub shared: &'a Shared,
    pub server: &'a ServerContext,
    pub peer_tls: &'a PeerTls,
    pub fresh: &'a AtomicBool,
    pub backup: &'a BackupMetrics,
    /// Other members ask for it, too.
    pub readiness: &'a Mutex<Readiness>,
}

impl GettingReady<'_> {
    /// Returns when this member may serve clients. `before` is called before each task.
    pub async fn run(&self, mut before: impl FnMut(&Task)) -> Result<()> {
        let own = self.shared.member.member;
        let mut warned = Vec::new();
        // While a lost state is replaced, every attempt fails for the same reason.
        let mut logged = None;
        let mut is_backup_due = false;
        // If all members start together, the level may rise before this one is ready, so its stored state counts, too.
        let mut owes_quotas =
            self.backend.current().auth().is_enabled() && first_quotas::are_unavailable(self.backend);
        loop {
            self.warn_of_other_content(&mut warned);
            let task = self.next_task();
            before(&task);
            let outcome = match task {
                Task::Compare(command) => self.propose([command]).await,
                Task::Read => self.read().await,
                Task::Announce(commands) => self.propose(commands).await,
                Task::CreateUsers => {
                    if let Some(file) = &self.config.users_file {
                        owes_quotas |= !first_users::create(self.backend, file, self.config).await?;
                    }
                    Ok(())
                }
                Task::Announced => {
                    self.on_announced()?;
                    if let Some(file) = &self.config.users_file
                        && (owes_quotas || first_quotas::are_unavailable(self.backend))
                    {
                        actix_rt::spawn(first_quotas::set_late(self.backend.clone(), file.clone()));
                    }
                    Ok(())
                }
                Task::Graduate => {
                    applicant::graduate(self.config, self.backend, self.server, own).await;
                    Ok(())
                }
                Task::CheckBackup => {
                    is_backup_due = !self.check_backup().await;
                    Ok(())
                }
                Task::Wait => {
                    sleep(PAUSE).await;
                    Ok(())
                }
                Task::Serve => break,
            };
            if let Err(rejection) = outcome {
                if logged.as_ref() != Some(&rejection) {
                    tracing::info!(
                        target: "quorate", error = %rejection,
                        "cannot publish the name and client URLs of this member yet; trying again"
                    );
                    logged = Some(rejection);
                }
                sleep(PAUSE).await;
            }
        }
        if is_backup_due {
            tracing::warn!(
                target: "quorate",
                "serving clients, although --backup-to has not confirmed that this cluster has the newest data"
            );
        }
        Ok(())
    }

    fn readiness(&self) -> MutexGuard<'_, Readiness> {
        self.readiness.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn next_task(&self) -> Task {
        let is_fresh = self.fresh.load(Ordering::Relaxed);
        let token_key = random::<TOKEN_KEY_BYTES>().to_vec().into();
        self.readiness().next(
            &self.backend.current(),
            is_fresh,
            Clock.now().monotonic,
            new_lineage(),
            token_key,
        )
    }

    async fn read(&self) -> Result<(), String> {
        self.backend
            .view(Consistency::Linearizable, Context::internal(None), &mut Timeline::default())
            .await
            .map_err(|rejection| format!("{rejection:?}"))?;
        self.readiness().on_read();
        Ok(())
    }

    async fn propose(&self, commands: impl IntoIterator<Item = Command>) -> Result<(), String> {
        for command in commands {
            self.backend
                .propose(command, Context::internal(None), &mut Timeline::default())
                .await
                .map_err(|rejection| format!("{rejection:?}"))?;
        }
        Ok(())
    }

    /// If a quorum has other content, the state half ends the process.
    fn warn_of_other_content(&self, warned: &mut Vec<String>) {
        let view = self.backend.current();
        let Some(check) = view.import_check() else { return };
        let differing: Vec<String> = check.differing().map(|other| other.to_string()).collect();
        if differing != *warned {
            tracing::warn!(
                target: "quorate", members = differing.join(","),
                "these members have started from other data than this one; clients are served once a majority has \
                 the same data. Start the other members, or restore all from one snapshot"
            );
            *warned = differing;
        }
    }

    fn on_announced(&self) -> Result<()> {
        tracing::info!(
            target: "quorate", member_id = %self.shared.member.member, name = self.config.name,
            "published local member to cluster through raft"
        );
        self.backup.note_lineage(self.backend.current().lineage());
        force::spend(self.config, self.directory)?;
        self.server.observations().mark_current();
        Ok(())
    }

    /// Returns whether there is a verdict. Only the leader runs the backup.
    async fn check_backup(&self) -> bool {
        let is_checked =
            self.backup.has_saved() || self.backend.current().is_superseded() || self.ask_leader().await;
        if is_checked {
            self.readiness().on_backup_checked();
        } else {
            sleep(PAUSE).await;
        }
        is_checked
    }

    /// Whether another member leads, and no longer waits for its backup.
    async fn ask_leader(&self) -> bool {
        let raft = self.backend.status().raft;
        let leader = raft.leader.filter(|leader| *leader != raft.member);
        let urls =
            leader.and_then(|leader| self.shared.configuration.borrow().peer_urls.get(&leader).cloned());
        let Some(urls) = urls else { return false };
        let answer =
            timeout(ASK_TIMEOUT, Box::pin(inquiry::ask(self.config, self.peer_tls, &urls, true))).await;
        answer.ok().flatten().is_some_and(|answer| answer.presence.is_ok_and(|leader| !leader.awaits_backup))
    }
}
