//! The status of a cluster that computes no verdict: etcd, or Quorate without its console. The command asks
//! each member over gRPC, which reveals only missing members, a missing leader and alarms.

use super::overview::{Level, Member, MemberStatus, Overview, Verdict};
use crate::client::{Channel, Client, Connection, member_status};
use futures::future::join_all;
use quorate_web::proto::etcdserverpb::{MemberListRequest, StatusResponse, cluster_client::ClusterClient};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::timeout;
use tonic::Status;

/// Time for the answer of one member.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(3);

/// Fails with the reasons if no endpoint lists the members, or no member returns its status.
pub(super) async fn ask(connection: &Connection, client: &Client) -> Result<Overview, String> {
    let list =
        async |channel: Channel| ClusterClient::new(channel).member_list(MemberListRequest::default()).await;
    let list = ask_all(client, list).await?.swap_remove(0).into_inner();

    // The given endpoints may be reachable where the advertised URLs are not.
    let given = client.members().iter().map(|(address, _)| address);
    let advertised =
        list.members.iter().flat_map(|member| &member.client_ur_ls).filter(|url| url.starts_with("http"));
    let urls: Vec<String> = given.chain(advertised).cloned().collect();
    let all = Client::new(&connection.to(&urls)).map_err(|error| format!("{error:#}"))?;
    let answers = ask_all(&all, member_status).await?.into_iter();
    let answers: BTreeMap<u64, StatusResponse> =
        answers.filter_map(|answer| Some((answer.header.as_ref()?.member_id, answer))).collect();

    let leader = answers.values().filter(|answer| answer.leader != 0).max_by_key(|answer| answer.raft_term);
    let leader = leader.map(|answer| answer.leader);
    let commit_index = leader.and_then(|id| answers.get(&id)).map(|answer| answer.raft_index);
    let members = list.members.into_iter().map(|member| {
        let id = format!("{:x}", member.id);
        let answer = answers.get(&member.id);
        Member {
            name: if member.name.is_empty() { id.clone() } else { member.name },
            id,
            is_learner: member.is_learner,
            client_urls: member.client_ur_ls,
            lag: answer
                .zip(commit_index)
                .map(|(answer, index)| index.saturating_sub(answer.raft_applied_index)),
            error: answer.is_none().then(|| "no answer at its client URLs".to_owned()),
            status: answer.map(|answer| MemberStatus {
                version: answer.version.clone(),
                term: answer.raft_term,
                leader: (answer.leader != 0).then(|| format!("{:x}", answer.leader)),
                applied_index: answer.raft_applied_index,
                db_bytes: answer.db_size,
            }),
        }
    });
    let members: Vec<Member> = members.collect();
    let errors = answers.values().flat_map(|answer| &answer.errors);
    let alarms: BTreeSet<&str> =
        errors.map(|error| error.trim()).filter(|error| error.contains("alarm")).collect();
    let verdict = judge(&members, leader.is_some(), &Vec::from_iter(alarms));
    Ok(Overview {
        verdict,
        leader: leader.map(|id| format!("{id:x}")),
        members,
        quotas: Vec::new(),
        cluster: None,
        lineage: None,
    })
}

/// Returns at least one answer, or the reasons of all endpoints.
async fn ask_all<T>(
    client: &Client,
    request: impl AsyncFn(Channel) -> Result<T, Status>,
) -> Result<Vec<T>, String> {
    let asked = client
        .members()
        .iter()
        .map(|(_, channel)| timeout(SURVEY_TIMEOUT, client.ask_member(channel, &request)));
    let mut answers = Vec::new();
    let mut reasons = Vec::new();
    for (result, (address, _)) in join_all(asked).await.into_iter().zip(client.members()) {
        match result {
            Ok(Ok(answer)) => answers.push(answer),
            Ok(Err(status)) => reasons.push(format!("{address}: {}", status.message())),
            Err(_) => reasons.push(format!("{address}: no answer within {SURVEY_TIMEOUT:?}")),
        }
    }
    if answers.is_empty() { Err(reasons.join("; ")) } else { Ok(answers) }
}

fn judge(members: &[Member], has_leader: bool, alarms: &[&str]) -> Verdict {
    let missing =
        members.iter().filter(|member| member.status.as_ref().is_none_or(|status| status.leader.is_none()));
    let missing: Vec<String> = missing.map(|member| member.name.clone()).collect();
    let next_step = "Start the missing members, or read their logs and check their network.";
    let voters = members.iter().filter(|member| !member.is_learner);
    let follows = |member: &&Member| member.status.as_ref().is_some_and(|status| status.leader.is_some());
    let has_majority = 2 * voters.clone().filter(follows).count() > voters.count();
    if !has_leader {
        let cause =
            "No member that answers has a leader. Writes and linearizable reads fail at these members."
                .into();
        Verdict::of(Level::Critical, "no_leader", "No leader", cause, next_step, missing)
    } else if !alarms.is_empty() {
        let cause = format!("The cluster rejects puts because of {}.", alarms.join(", "));
        let next_step = "Remove the cause of the alarm, then run `quorate alarm disarm`.";
        Verdict::of(Level::Critical, "alarm", "Alarm", cause, next_step, Vec::new())
    } else if !has_majority {
        // A member still names its leader for some time after the majority is lost.
        let cause = format!("Writes may fail, because {} did not confirm a leader.", missing.join(", "));
        let next_step = "Start the missing members. If they run, add their addresses to --endpoints.";
        Verdict::of(Level::Unknown, "no_answer", "No majority answers", cause, next_step, missing)
    } else if !missing.is_empty() {
        let cause = format!("These members do not answer or have no leader: {}.", missing.join(", "));
        Verdict::of(Level::Warning, "member_down", "Member down", cause, next_step, missing)
    } else {
        let summary = "All members answer and have a leader, and no alarm is raised. Disks, links, load, quota, \
                       certificates and upgrades were not checked: that needs the console of Quorate at this endpoint.";
        Verdict {
            level: Level::Healthy,
            title: "Available".into(),
            summary: summary.into(),
            findings: Vec::new(),
            reminder: None,
        }
    }
}
