//! Maintenance: status, alarms, hashes and leadership of this member.

mod content;
pub(crate) mod snapshot;
mod upgrade;

use crate::{
    api::grpc::convert,
    api_error::ApiError,
    backend::{Backend, Consistency, Standing},
    observe::metrics::counters::GaugeShare,
    proto::etcdserverpb::{self as pb, alarm_request::AlarmAction, downgrade_request::DowngradeAction},
    service::{Call, SLICE_BYTES, Service, first_bulk_slice, header},
};
use quorate_core::{
    command::{Alarm, AlarmChange, RequestError},
    kv::mvcc::Meter,
    types::{MemberId, Revision},
};
use std::time::Instant;

/// Reported size of an empty store, which is never 0 because monitoring divides by it.
const EMPTY_STORE_BYTES: i64 = 20 << 10;

impl<B: Backend> Service<B> {
    /// The status of this member alone. Learners serve it, too.
    pub(crate) async fn status(&self, call: &Call) -> Result<pb::StatusResponse, ApiError> {
        self.admit(call, true)?;
        self.require_user(call)?;
        let status = self.backend.status();
        let view = self.backend.current();
        let no_leader = status
            .raft
            .leader
            .is_none()
            .then(|| ApiError::from(RequestError::NoLeader).reply().text.into_owned());
        let alarms = view.alarms().iter().map(|alarm| {
            let alarm = convert::alarm(alarm);
            format!("memberID:{} alarm:{}", alarm.member_id, alarm.alarm().as_str_name())
        });
        let versions = &self.server.options().versions;
        Ok(pb::StatusResponse {
            header: Some(header(Standing::new(status.cluster, &status.raft), view.revision())),
            version: versions.server.clone(),
            db_size: status.db_bytes.max(EMPTY_STORE_BYTES),
            leader: status.raft.leader.map_or(0, |leader| leader.0),
            // The state may be newer than the status.
            raft_index: status.raft.committed.max(view.applied().index).0,
            raft_term: status.raft.term.0,
            raft_applied_index: view.applied().index.0,
            errors: no_leader.into_iter().chain(alarms).collect(),
            db_size_in_use: status.db_bytes_in_use.max(EMPTY_STORE_BYTES),
            is_learner: status.raft.is_learner,
            storage_version: versions.storage.clone(),
            db_size_quota: status.quota_bytes,
            downgrade_info: Some(pb::DowngradeInfo::default()),
        })
    }

    /// As in etcd, a request for alarms filters by kind and ignores the member.
    pub(crate) async fn alarm(
        &self,
        request: pb::AlarmRequest,
        call: &Call,
    ) -> Result<pb::AlarmResponse, ApiError> {
        self.admit(call, false)?;
        let kind = convert::alarm_kind(request.alarm)?;
        let response = |revision, alarms| pb::AlarmResponse { header: self.header(revision), alarms };
        let active = match AlarmAction::try_from(request.action).map_err(|_| ApiError::UnknownAlarm)? {
            AlarmAction::Get => {
                self.require_user(call)?;
                let view = self.view(Consistency::Linearizable, call).await?;
                let alarms =
                    view.alarms().iter().filter(|alarm| kind.is_none_or(|kind| alarm.kind.public() == kind));
                return Ok(response(view.revision(), alarms.map(convert::alarm).collect()));
            }
            AlarmAction::Activate => true,
            AlarmAction::Deactivate => false,
        };
        self.require_root(call)?;
        let Some(kind) = kind else { return Ok(response(self.backend.current().revision(), Vec::new())) };
        let change = AlarmChange { alarm: Alarm { member: MemberId(request.member_id), kind }, active };
        let (revision, alarms) = self.propose(change, 0, call).await?;
        Ok(response(revision, alarms.iter().map(convert::alarm).collect()))
    }

    /// The store reclaims most space by itself, but only this removes every compacted value from its files.
    pub(crate) async fn defragment(&self, call: &Call) -> Result<pb::DefragmentResponse, ApiError> {
        let begun = Instant::now();
        self.admit_root(call)?;
        let _running = GaugeShare::new(&self.server.metrics().counters.defragmentations, 1);
        self.backend.defragment(call.context).await?;
        self.server.metrics().durations.defragmentations.observe(begun.elapsed().as_secs_f64());
        Ok(pb::DefragmentResponse { header: None })
    }

    /// A hash of everything that this member has applied. It is equal on all members with the same applied
    /// index.
    pub(crate) async fn hash(&self, call: &Call) -> Result<pb::HashResponse, ApiError> {
        self.admit_root(call)?;
        let view = self.backend.current();
        let begun = Instant::now();
        let hash = u32::try_from(view.digest() & u128::from(u32::MAX)).expect("the lowest 32 bits");
        self.server.metrics().durations.hashes.observe(begun.elapsed().as_secs_f64());
        Ok(pb::HashResponse { header: self.header(view.revision()), hash })
    }

    pub(crate) async fn hash_kv(
        &self,
        request: pb::HashKvRequest,
        call: &Call,
    ) -> Result<pb::HashKvResponse, ApiError> {
        self.admit_root(call)?;
        let view = self.backend.current();
        let current = view.revision();
        let begun = Instant::now();
        let meter = Meter::new(SLICE_BYTES, 0);
        let work = async move { view.hash_kv_in_slices(Revision(request.revision), meter).await };
        let hash = call.in_turns(&self.server, first_bulk_slice(0), Box::pin(work)).await??;
        self.server.metrics().durations.hashes_by_revision.observe(begun.elapsed().as_secs_f64());
        Ok(pb::HashKvResponse {
            header: self.header(current),
            hash: hash.hash,
            compact_revision: hash.compact_revision.0,
            hash_revision: hash.hash_revision.0,
        })
    }

    pub(crate) async fn move_leader(
        &self,
        request: pb::MoveLeaderRequest,
        call: &Call,
    ) -> Result<pb::MoveLeaderResponse, ApiError> {
        self.admit_root(call)?;
        self.backend.transfer(MemberId(request.target_id), call.context).await?;
        Ok(pb::MoveLeaderResponse { header: None })
    }

    /// Validates the target of a downgrade but never starts one, because older releases cannot read this
    /// data.
    pub(crate) async fn downgrade(
        &self,
        request: pb::DowngradeRequest,
        call: &Call,
    ) -> Result<pb::DowngradeResponse, ApiError> {
        self.admit_root(call)?;
        let cluster = minor_version(&self.server.options().versions.cluster)
            .expect("the version of this process is valid");
        let action = DowngradeAction::try_from(request.action).map_err(|_| ApiError::UnknownMethod)?;
        if action != DowngradeAction::Cancel {
            let target = minor_version(&request.version).ok_or(ApiError::WrongDowngradeVersion)?;
            if target != (cluster.0, cluster.1.saturating_sub(1)) {
                return Err(ApiError::InvalidDowngradeTarget);
            }
        }
        if action == DowngradeAction::Enable {
            return Err(ApiError::NotServed("Downgrade ENABLE"));
        }
        let view = self.view(Consistency::Linearizable, call).await?;
        Ok(pb::DowngradeResponse {
            header: self.header(view.revision()),
            version: format!("{}.{}", cluster.0, cluster.1),
        })
    }
}

/// Parses major and minor version of `3.6`, or of a full version with or without a suffix.
fn minor_version(text: &str) -> Option<(u32, u32)> {
    let (numbers, has_suffix) =
        text.split_once(['-', '+']).map_or((text, false), |(numbers, _)| (numbers, true));
    let numbers = numbers.split('.').map(|number| number.parse().ok()).collect::<Option<Vec<u32>>>()?;
    match numbers[..] {
        [major, minor] if !has_suffix => Some((major, minor)),
        [major, minor, _] => Some((major, minor)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_have_two_or_three_numbers() {
        for text in ["3.6", "3.06", "3.6.9", "3.6.0-rc.1"] {
            assert_eq!(minor_version(text), Some((3, 6)), "{text}");
        }
        for text in ["", "3", "x", "v3.6", "3.6.1.2", "3.6-rc", "-3.6", "3. 6", "+3.6"] {
            assert_eq!(minor_version(text), None, "{text}");
        }
    }
}
