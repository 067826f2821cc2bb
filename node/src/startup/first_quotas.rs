//! The quotas of `--users-file`. They need a feature level that a new cluster reaches only once all its founders have
//! started. A majority must not wait for that without end, so a member may have to set them while it serves clients.

use super::first_users;
use crate::actors::MemberHandle;
use anyhow::{Result, anyhow, ensure};
use quorate_core::{
    cluster::feature_level::FeatureLevel,
    command::Command,
    kv::{
        auth::ROOT,
        quota::{Quota, QuotaChange},
    },
    types::timeline::Timeline,
};
use quorate_web::{
    api_error::ApiError,
    backend::{Backend as _, Consistency, Context},
    grpc::quotas::quota,
    proto::quoratepb,
};
use std::{
    path::PathBuf,
    time::{Duration, Instant},
};
use tokio::time::sleep;

const PAUSE: Duration = Duration::from_millis(200);
/// A new cluster that lacks a founder serves clients after this time.
const LEVEL_WAIT: Duration = Duration::from_secs(30);

/// Whether the state of this member is below the feature level for quotas, so that it has none.
pub(super) fn are_unavailable(backend: &MemberHandle) -> bool {
    backend.current().feature_levels().cluster() < FeatureLevel::QUOTAS
}

/// Sets the quotas of a cluster without authentication. Returns `false` if they are left to [`set_late`].
pub(super) async fn set_early(backend: &MemberHandle, quotas: &[quoratepb::Quota]) -> Result<bool> {
    let quotas = converted(quotas)?;
    let given_up = Instant::now() + LEVEL_WAIT;
    while are_unavailable(backend) {
        if !quotas.iter().any(Quota::limits) {
            return Ok(true);
        }
        if Instant::now() >= given_up || backend.current().auth().is_enabled() {
            return Ok(false);
        }
        sleep(PAUSE).await;
    }
    for wanted in quotas {
        // Once another member has enabled authentication, root may change the quotas, and this member is denied.
        while !try_set(backend, &wanted, Context::internal(None)).await? {
            if backend.current().auth().is_enabled() {
                return Ok(true);
            }
        }
    }
    Ok(true)
}

/// Waits for the feature level, and then sets each quota of the file unless its prefix has one.
pub(super) async fn set_late(backend: MemberHandle, file: PathBuf) {
    let read = || {
        let quotas = converted(&first_users::read(&file)?.quotas)?;
        anyhow::Ok(Vec::from_iter(quotas.into_iter().filter(Quota::limits)))
    };
    let set = async {
        if are_unavailable(&backend) && read().is_ok_and(|quotas| !quotas.is_empty()) {
            tracing::warn!(
                target: "quorate",
                "the quotas of --users-file do not apply yet, because the cluster has not reached their feature level; \
                 this member sets them then. Start all members, and run `quorate upgrade finalize` if `quorate status` \
                 asks for it"
            );
        }
        while are_unavailable(&backend) {
            sleep(PAUSE).await;
        }
        // The file may have changed during the wait.
        for wanted in read()? {
            set_unless_present(&backend, &wanted).await?;
        }
        anyhow::Ok(())
    };
    if let Err(error) = set.await {
        tracing::error!(
            target: "quorate", error = format!("{error:#}"),
            "cannot set the quotas of --users-file; correct the file, and run `quorate auth apply` with it"
        );
    }
}

async fn set_unless_present(backend: &MemberHandle, wanted: &Quota) -> Result<()> {
    loop {
        let Ok(view) =
            backend.view(Consistency::Linearizable, Context::internal(None), &mut Timeline::default()).await
        else {
            sleep(PAUSE).await;
            continue;
        };
        if view.quotas().iter().any(|found| found.prefix == wanted.prefix) {
            return Ok(());
        }
        // Only root may set a quota. The file speaks for root, because it has defined this user.
        let caller = view.auth().caller(ROOT, view.auth().revision());
        drop(view);
        if try_set(backend, wanted, Context { caller, ..Context::internal(None) }).await? {
            tracing::info!(target: "quorate", prefix = %wanted.prefix.escape_ascii(), "set a quota of --users-file");
            return Ok(());
        }
    }
}

/// Returns `false` after a pause if another attempt may succeed.
async fn try_set(backend: &MemberHandle, wanted: &Quota, context: Context) -> Result<bool> {
    let command = Command::Quota(QuotaChange::Set(wanted.clone()));
    let Err(error) = backend.propose(command.clone(), context, &mut Timeline::default()).await else {
        return Ok(true);
    };
    let reason = ApiError::from(error).reply().text;
    ensure!(backend.current().check_sizes(&command).is_ok(), "cannot use --users-file: {reason}");
    sleep(PAUSE).await;
    Ok(false)
}

fn converted(quotas: &[quoratepb::Quota]) -> Result<Vec<Quota>> {
    quotas.iter().map(|wanted| quota(wanted.clone()).map_err(|error| anyhow!(error.reply().text))).collect()
}
