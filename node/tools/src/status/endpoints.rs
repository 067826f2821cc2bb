//! Checks that all endpoints belong to one cluster. Each member knows only its own cluster, so none can see this.

use super::overview::{Level, Overview, Verdict};
use crate::client::{
    Channel, Client,
    console::{Console, ConsoleError},
};
use futures::future::join_all;
use quorate_core::types::ClusterId;
use serde_json::json;
use std::time::Duration;
use tokio::time::timeout;

/// Time for the answer of one endpoint. The verdict reports a member that is silent.
const LIMIT: Duration = Duration::from_secs(3);

/// The answer of one endpoint.
pub(super) struct Answer {
    address: String,
    cluster: Option<String>,
    /// Members with equal flags have equal IDs, even if each has founded its own cluster. Only the lineage differs.
    lineage: Option<String>,
    rejection: Option<String>,
    pub overview: Option<Overview>,
}

pub(super) async fn ask_all(client: &Client, console: &Console) -> Vec<Answer> {
    let ask = async |(address, channel): &(String, Channel)| {
        let mut answer = Answer {
            address: address.clone(),
            cluster: None,
            lineage: None,
            rejection: None,
            overview: None,
        };
        match timeout(LIMIT, console.ask_member::<Overview>(address, "cluster", &json!({}))).await {
            Ok(Ok(overview)) => {
                (answer.cluster, answer.lineage) = (overview.cluster.clone(), overview.lineage.clone());
                answer.overview = Some(overview);
            }
            Ok(Err(ConsoleError::Rejected(cause))) => answer.rejection = Some(cause),
            // The member is etcd, or the port serves only gRPC.
            Ok(Err(_)) => {
                let header = client.status(channel, LIMIT).await.and_then(|status| status.header);
                answer.cluster = header.map(|header| ClusterId(header.cluster_id).to_string());
            }
            Err(_) => {}
        }
        answer
    };
    join_all(client.members().iter().map(ask)).await
}

/// Corrects the verdict of one member by the answers of all endpoints.
pub(super) fn judge(answers: &[Answer], verdict: &mut Verdict) {
    let mut clusters: Vec<Vec<&Answer>> = Vec::new();
    for answer in answers.iter().filter(|answer| answer.cluster.is_some()) {
        let is_same = |other: &&Answer| {
            answer.cluster == other.cluster
                && answer.lineage.as_ref().zip(other.lineage.as_ref()).is_none_or(|(one, other)| one == other)
        };
        match clusters.iter_mut().find(|members| members.iter().all(is_same)) {
            Some(members) => members.push(answer),
            None => clusters.push(vec![answer]),
        }
    }
    if clusters.len() > 1 {
        let describe = |members: &Vec<&Answer>| {
            let addresses = Vec::from_iter(members.iter().map(|member| member.address.as_str())).join(", ");
            let lineage =
                members[0].lineage.as_ref().map(|id| format!(" with lineage {id}")).unwrap_or_default();
            format!("{addresses} in cluster {}{lineage}", members[0].cluster.as_deref().unwrap_or_default())
        };
        let cause = format!(
            "The endpoints belong to {} clusters, which do not share their data: {}. The rest of this status shows only \
             one of them.",
            clusters.len(),
            Vec::from_iter(clusters.iter().map(describe)).join("; ")
        );
        let next_step = "If the clusters are separate on purpose, give --endpoints the members of only one. Otherwise, \
                         give your clients only the cluster with the right data. Save a snapshot of each other one, stop \
                         its members, move their data directories away, and add them with `quorate member add`.";
        verdict.overrule(Verdict::of(
            Level::Critical,
            "several_clusters",
            "Several clusters",
            cause,
            next_step,
            Vec::new(),
        ));
    } else if let (Level::Healthy, Some(cause)) =
        (verdict.level, answers.iter().find_map(|answer| answer.rejection.clone()))
    {
        let next_step = "Other endpoints accept this request, so this one may belong to another cluster. Check \
                         --endpoints, and the login.";
        verdict.overrule(Verdict::of(
            Level::Unknown,
            "rejected",
            "Request rejected",
            cause,
            next_step,
            Vec::new(),
        ));
    }
}
