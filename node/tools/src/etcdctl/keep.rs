//! `member keep`: the step before a rollout. Kubernetes stops pods without a look at the quorum, and removes no member.

use super::{member::list, notation::Consistency, page::Page};
use crate::client::{ANSWER_LIMIT, Client, call::rpc, member_status};
use anyhow::{Context as _, Result, ensure};
use futures::future::join_all;
use quorate_web::proto::etcdserverpb::{Member, MemberRemoveRequest, cluster_client::ClusterClient};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// After a removal, the others may have to elect a leader and connect to it.
const PATIENCE: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(500);

pub async fn run(client: &Client, page: &mut Page, names: &[String]) -> Result<()> {
    let members = list(client, Consistency::Linearizable).await.context("cannot check the members")?.members;
    let kept = voters(&members, names);
    let clients = join_all(kept.iter().map(|member| serving(client, member))).await;
    let down = kept
        .iter()
        .zip(&clients)
        .filter(|(_, client)| client.is_none())
        .map(|(member, _)| member.name.as_str());
    ensure!(
        keeps_quorum(&Vec::from_iter(clients.iter().map(Option::is_some))),
        "a rolling restart could stop the cluster, because only {} of the named members vote and serve (down: {}). \
         Nothing was changed; run `quorate status`, and start the missing members first",
        clients.iter().flatten().count(),
        Vec::from_iter(down).join(", ")
    );
    // A member that is removed cannot answer any more.
    let client = clients.into_iter().flatten().next().context("no member serves")?;
    let end = Instant::now() + PATIENCE;
    loop {
        match remove_one(&client, names).await {
            Ok(Some(name)) => page.line(format!("Member {name} removed")),
            Ok(None) => break,
            Err(_) if Instant::now() < end => sleep(PAUSE).await,
            Err(error) => return Err(error),
        }
    }
    page.line("The members are ready for a rolling restart");
    Ok(())
}

/// The voters with these names, in their order. A repeated name counts once.
fn voters<'a>(members: &'a [Member], names: &[String]) -> Vec<&'a Member> {
    let mut seen = BTreeSet::new();
    let named = |name: &String| members.iter().find(|member| member.name == *name && !member.is_learner);
    names.iter().filter(|name| seen.insert(*name)).filter_map(named).collect()
}

/// `serves` has each voter, in the order of the restarts. A restart waits until its member serves.
fn keeps_quorum(serves: &[bool]) -> bool {
    let serving = serves.iter().filter(|serves| **serves).count();
    let majority = serves.len() / 2 + 1;
    // A single member cannot avoid a pause. A first member that is down may need the rollout to recover.
    serving > majority || serving == majority && serves[1..].iter().all(|serves| *serves)
}

/// A client of this member, if it has a leader.
async fn serving(client: &Client, member: &Member) -> Option<Client> {
    let client = client.only(member.client_ur_ls.first()?).ok()?;
    let status =
        timeout(ANSWER_LIMIT, client.ask_member(&client.member(0).1, member_status)).await.ok()?.ok()?;
    (status.leader != 0 && status.header?.member_id == member.id).then_some(client)
}

/// Returns the name of the removed member. One without a name is still joining, and stays.
async fn remove_one(client: &Client, names: &[String]) -> Result<Option<String>> {
    let members = list(client, Consistency::Linearizable).await?.members;
    let Some(Member { id, name, .. }) =
        members.into_iter().find(|member| !member.name.is_empty() && !names.contains(&member.name))
    else {
        return Ok(None);
    };
    rpc!(client, Write, ClusterClient::member_remove, MemberRemoveRequest { id })
        .with_context(|| format!("cannot remove {name}"))?;
    Ok(Some(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_name_does_not_count_as_a_second_voter() {
        let members = ["a", "b"].map(|name| Member { name: name.into(), ..Member::default() });
        assert_eq!(voters(&members, &["b", "a", "b"].map(String::from)), [&members[1], &members[0]]);
    }

    #[test]
    fn a_rollout_may_stop_a_serving_member_only_if_a_majority_remains() {
        let is_safe =
            |members: &str| keeps_quorum(&Vec::from_iter(members.chars().map(|member| member == '+')));
        assert_eq!(["+", "+++", "-++", "++++-"].map(is_safe), [true; 4]);
        assert_eq!(["", "-", "++-", "+-+", "--+", "-+++-"].map(is_safe), [false; 6]);
    }
}
