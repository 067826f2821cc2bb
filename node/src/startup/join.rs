//! Asks the members of a running cluster for the id of a new member. [`Joining`] evaluates the answers.

use crate::{
    net::transport::{PeerTls, hello::JoinRequest, request_join},
    url::Url,
};
use anyhow::{Result, bail};
use futures::{StreamExt, stream::FuturesUnordered};
use quorate_config::resolve::lead_to_same;
use quorate_core::cluster::admission::ClusterMembers;
use quorate_core::cluster::auto_join::JoinReply;
use quorate_core::cluster::joining::{ASK_AGAIN_AFTER, JOIN_TIMEOUT, Joining, Place};
use quorate_core::wal::Identity;
use std::{collections::BTreeMap, time::Duration};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep, timeout_at},
};

/// Asks the running cluster for its members, and finds this one among them. `known`: the identity from an
/// earlier start.
///
/// # Errors
/// No member answers in time, or the flags do not describe the running cluster.
pub async fn join(
    initial_cluster: &BTreeMap<String, Vec<Url>>,
    name: &str,
    known: Option<Identity>,
    tls: &PeerTls,
) -> Result<Place> {
    let texts = initial_cluster
        .iter()
        .map(|(member, urls)| (member.clone(), urls.iter().map(ToString::to_string).collect()));
    let mut joining = Joining::new(texts.collect(), name.to_owned()).known_as(known);
    let ask = |member, pause, before| async move {
        sleep(pause).await;
        let urls: Vec<String> = initial_cluster[&member].iter().map(ToString::to_string).collect();
        let mut answer =
            request_join(&urls, tls, &JoinRequest::Join(None)).await.unwrap_or_else(JoinReply::Wait);
        if let JoinReply::Accepted(running) = answer {
            let flags = initial_cluster.clone();
            let members = spawn_blocking(move || use_urls_of_flags(running, &flags)).await;
            answer = members.map_or_else(|error| JoinReply::Wait(error.to_string()), JoinReply::Accepted);
        }
        if let JoinReply::Wait(reason) = &answer
            && before != *reason
        {
            tracing::warn!(target: "quorate", member, error = reason, "failed to get cluster response");
        }
        (member, answer)
    };
    let mut asked: FuturesUnordered<_> =
        joining.others().map(|(member, _)| ask(member.clone(), Duration::ZERO, String::new())).collect();
    let deadline = Instant::now() + JOIN_TIMEOUT;
    while let Ok(Some((member, answer))) = timeout_at(deadline, asked.next()).await {
        let reason = if let JoinReply::Wait(reason) = &answer { reason.clone() } else { String::new() };
        if let Some(place) = joining.on_answer(&member, answer).map_err(anyhow::Error::msg)? {
            return Ok(place);
        }
        asked.push(ask(member, ASK_AGAIN_AFTER, reason));
    }
    bail!(joining.give_up())
}

/// [`Joining`] compares URLs as text. So if the URLs of a running member lead to the same addresses as URLs
/// in the flags, they are replaced by those in the flags.
fn use_urls_of_flags(mut running: ClusterMembers, flags: &BTreeMap<String, Vec<Url>>) -> ClusterMembers {
    for member in &mut running.members {
        let Ok(urls) = Url::list(&member.peer_urls) else { continue };
        if let Some(same) = flags
            .values()
            .find(|known| **known == urls)
            .or_else(|| flags.values().find(|known| lead_to_same(known, &urls)))
        {
            member.peer_urls = same.iter().map(ToString::to_string).collect();
        }
    }
    running
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::{
        cluster::admission::ClusterMember,
        types::{ClusterId, MemberId},
    };

    #[test]
    fn urls_of_running_members_are_replaced_by_equal_flags() {
        let flags = |name: &str, urls: &str| (name.to_owned(), Url::list(urls.split(',')).unwrap());
        let flags =
            [flags("a", "http://localhost:1"), flags("b", "http://[::1]:2"), flags("c", "http://10.0.0.1:1")]
                .into();
        let member = |url: &str| ClusterMember {
            member: MemberId(1),
            peer_urls: vec![url.into()],
            is_learner: false,
            has_started: true,
        };
        let members =
            ["http://127.0.0.1:1", "http://[0:0:0:0:0:0:0:1]:2", "http://10.0.0.1:2"].map(member).into();
        let members =
            use_urls_of_flags(ClusterMembers { cluster: ClusterId(7), members, lineage: None }, &flags);
        let urls: Vec<&str> = members.members.iter().map(|member| member.peer_urls[0].as_str()).collect();
        assert_eq!(urls, ["http://localhost:1", "http://[::1]:2", "http://10.0.0.1:2"]);
    }
}
