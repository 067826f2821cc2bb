//! The requests of operators.

use crate::clients::calls::refusal;
use crate::clients::effect::Effect;
use crate::clients::event::ClientEvent;
use crate::clients::frontend::Frontend;
use crate::clients::logins::Identity;
use crate::clients::rpc::{Channel, decode};
use crate::clients::snapshots::download;
use crate::clients::timer::ClientTimer;
use crate::engine::clock::{MILLISECOND, SECOND};
use crate::engine::text::about;
use crate::setting::phase::Phase;
use bytes::Bytes;
use prost::Message;
use quorate_checker::history::OpId;
use quorate_core::cluster::feature_level::FeatureLevel;
use quorate_core::consensus::MembershipChange;
use quorate_core::types::MemberId;
use quorate_web::api_error::ApiError;
use quorate_web::backend::{Backend as _, Context};
use quorate_web::proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_web::proto::etcdserverpb::{self as pb, AlarmType};
use quorate_web::proto::quoratepb::{FinalizeRequest, Quota};
use std::collections::BTreeMap;
use tonic::Status;

/// Client number of the operator for users, alarms and queries. It is part of every operation id.
const CLIENT: u32 = 6_000;
/// Operators ask for hashes at multiples of this revision, so that different members hash the same.
const HASH_STEP: i64 = 64;

/// No member has this id.
pub(super) const NO_MEMBER: u64 = 999;

pub(crate) const MEMBER_EXISTS: &str = "etcdserver: member ID already exist";
pub(crate) const MEMBER_NOT_FOUND: &str = "etcdserver: member not found";
pub(crate) const NOT_LEARNER: &str = "etcdserver: can only promote a learner member";

#[derive(Clone, Debug)]
pub(crate) enum Order {
    Change(MembershipChange),
    /// Lists the alarms NOSPACE, and disarms each.
    Disarm,
    /// Downloads a snapshot, and checks it.
    Download,
    FinalizeUpgrade,
    SetQuota(Quota),
    /// The method without its package, and the request.
    Rpc(&'static str, Vec<u8>),
}

impl Order {
    pub fn rpc(method: &'static str, request: &impl Message) -> Self {
        Self::Rpc(method, request.encode_to_vec())
    }
}

/// The peer URLs of each member, and whether it is a learner.
pub(crate) type Listed = BTreeMap<MemberId, (Vec<String>, bool)>;
/// The members after a change; none for other requests.
pub(crate) type OrderOutcome = Result<Listed, OrderError>;

#[derive(Clone, PartialEq, Eq, Debug, derive_more::Display)]
pub(crate) enum OrderError {
    #[display("an unknown outcome")]
    Unknown,
    /// The request has had no effect.
    #[display("the error \"{_0}\"")]
    Rejected(String),
}

impl OrderError {
    fn of(text: &str) -> Self {
        refusal(text).map_or(Self::Unknown, |_| Self::Rejected(text.into()))
    }
}

impl From<Status> for OrderError {
    fn from(status: Status) -> Self {
        Self::of(status.message())
    }
}

impl Frontend<'_> {
    /// Sends the request of an operator. It ends with [`ClientEvent::OrderEnded`].
    pub fn order(&mut self, member: usize, op: OpId, order: Order) {
        self.sessions.orders.insert(op, member);
        self.world.after(0, ClientTimer::Order { member, op, order, identity: Identity::Root });
    }

    /// As [`Self::order`], if nobody waits for the outcome.
    pub(super) fn send_order(&mut self, member: usize, order: Order, identity: Identity) {
        let op = self.sessions.next_world_op(CLIENT);
        self.sessions.orders.insert(op, member);
        self.world.after(0, ClientTimer::Order { member, op, order, identity });
    }

    pub(super) fn on_order(&mut self, member: usize, op: OpId, order: Order, identity: Identity) {
        if !self.sessions.orders.contains_key(&op) {
            return;
        }
        if !self.serves(member, self.world.members[member].incarnation) {
            return self.end_order(op, Err(OrderError::Rejected("connection refused".into())));
        }
        if let Order::Rpc(method, _) = order {
            self.world.log(|| about!([member, op], "{member} receives operation {op}: {method}"));
        }
        let credentials = self.credentials_of(identity);
        let worker = self.worker(member);
        let (channel, backend) = (worker.connect(op, Some(credentials), None), worker.backend.clone());
        self.begin_call(member, op, async move {
            Effect::OrderEnded(match order {
                // No RPC replaces several members at once.
                Order::Change(change @ MembershipChange::Replace { .. }) => {
                    let members = backend.reconfigure(change, Context::internal(None)).await;
                    let members =
                        members.map_err(|error| OrderError::of(&ApiError::from(error).reply().text));
                    members
                        .map(|all| all.into_iter().map(|of| (of.id, (of.peer_urls, of.is_learner))).collect())
                }
                Order::Change(change) => change_members(channel, change).await,
                Order::Disarm => disarm(channel).await,
                Order::FinalizeUpgrade => finalize_upgrade(channel).await,
                Order::SetQuota(quota) => set_quota(channel, quota).await,
                Order::Download => {
                    download(channel, &backend).await.map(|()| Listed::new()).map_err(OrderError::from)
                }
                Order::Rpc(method, request) => ask(channel, method, request).await.map(|_| Listed::new()),
            })
        });
    }

    pub(super) fn end_order(&mut self, op: OpId, outcome: OrderOutcome) {
        if self.sessions.orders.remove(&op).is_some() {
            let words = || outcome.as_ref().map_or_else(ToString::to_string, |_| "success".into());
            self.world.log(|| about!([op], "operation {op} ends with {}", words()));
            self.events.push_back(ClientEvent::OrderEnded { op, outcome });
        }
    }

    /// The operator asks a member about the cluster.
    pub(super) fn on_monitor(&mut self) {
        if self.world.phase != Phase::Chaos {
            return;
        }
        let world = &mut *self.world;
        let pause = world.rng.between(100 * MILLISECOND, SECOND);
        world.after(pause, ClientTimer::Monitor);
        let Some(member) = world.members.pick_alive(&mut world.rng) else { return };
        let revision = world.members.process(member).view.revision().0 / HASH_STEP * HASH_STEP;
        let mut processes = world.members.iter().filter_map(|host| host.process.as_ref());
        let may_finalize = processes.all(|process| process.view.supported_level() > FeatureLevel::FIRST);
        let order = match world.rng.below(6) {
            5 if may_finalize => {
                world.is_finalizing = true;
                Order::FinalizeUpgrade
            }
            0 if world.rng.permille(150) => Order::Download,
            0 if world.rng.permille(500) => {
                Order::rpc("Cluster/MemberRemove", &pb::MemberRemoveRequest { id: NO_MEMBER })
            }
            0 => Order::rpc("Maintenance/Status", &pb::StatusRequest {}),
            1 | 2 => Order::rpc("Maintenance/HashKV", &pb::HashKvRequest { revision }),
            kind => Order::rpc("Cluster/MemberList", &pb::MemberListRequest { linearizable: kind > 3 }),
        };
        self.send_order(member, order, Identity::Root);
    }
}

pub(crate) fn listed(members: Vec<pb::Member>) -> Listed {
    members.into_iter().map(|of| (MemberId(of.id), (of.peer_ur_ls, of.is_learner))).collect()
}

async fn ask(channel: Channel, method: &str, request: Vec<u8>) -> Result<Bytes, OrderError> {
    Ok(channel.send(&format!("/etcdserverpb.{method}"), request).await?.only().await?)
}

async fn change_members(channel: Channel, change: MembershipChange) -> OrderOutcome {
    let members = match change {
        MembershipChange::Add { peer_urls, learner, .. } => {
            let request = pb::MemberAddRequest { peer_ur_ls: peer_urls, is_learner: learner };
            let response = ask(channel, "Cluster/MemberAdd", request.encode_to_vec()).await?;
            decode::<pb::MemberAddResponse>(response).members
        }
        MembershipChange::Remove(MemberId(id)) => {
            let request = pb::MemberRemoveRequest { id };
            let response = ask(channel, "Cluster/MemberRemove", request.encode_to_vec()).await?;
            decode::<pb::MemberRemoveResponse>(response).members
        }
        MembershipChange::Update { member: MemberId(id), peer_urls } => {
            let request = pb::MemberUpdateRequest { id, peer_ur_ls: peer_urls };
            let response = ask(channel, "Cluster/MemberUpdate", request.encode_to_vec()).await?;
            decode::<pb::MemberUpdateResponse>(response).members
        }
        MembershipChange::Promote(MemberId(id)) => {
            let request = pb::MemberPromoteRequest { id };
            let response = ask(channel, "Cluster/MemberPromote", request.encode_to_vec()).await?;
            decode::<pb::MemberPromoteResponse>(response).members
        }
        other => unreachable!("no RPC asks to {other}"),
    };
    Ok(listed(members))
}

/// Simulated members do not ask each other for reports, so all others are silent.
async fn finalize_upgrade(channel: Channel) -> OrderOutcome {
    let request = FinalizeRequest { ignore_silent_members: true }.encode_to_vec();
    channel.send("/quoratepb.Upgrade/Finalize", request).await?.only().await?;
    Ok(Listed::new())
}

async fn set_quota(channel: Channel, quota: Quota) -> OrderOutcome {
    channel.send("/quoratepb.Quotas/Set", quota.encode_to_vec()).await?.only().await?;
    Ok(Listed::new())
}

async fn disarm(channel: Channel) -> OrderOutcome {
    let send = |action: AlarmAction, member_id| {
        let request = pb::AlarmRequest { action: action.into(), member_id, alarm: AlarmType::Nospace.into() };
        ask(channel.clone(), "Maintenance/Alarm", request.encode_to_vec())
    };
    for alarm in decode::<pb::AlarmResponse>(send(AlarmAction::Get, 0).await?).alarms {
        send(AlarmAction::Deactivate, alarm.member_id).await?;
    }
    Ok(Listed::new())
}
