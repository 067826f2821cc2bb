//! Collects what is known about each member: from data directories, from reports of other machines, and from
//! members that answer.

use super::check;
use crate::{
    commands::client::{Client, Connection},
    startup::inspect::{MemberReport, Report, Source},
    storage::data_dir::KEY,
};
use futures::future::join_all;
use quorate_core::{
    survivors::Survivor,
    types::{ClusterId, MemberId},
};
use quorate_web::proto::etcdserverpb::{
    StatusRequest, StatusResponse, maintenance_client::MaintenanceClient,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    time::Duration,
};
use tokio::time::timeout;

/// A member that does not answer within this time counts as lost.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// Where a report comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Origin {
    Directory,
    /// Written on another machine.
    File,
}

/// A member that does not run, and its data.
#[derive(Debug)]
pub struct Stopped {
    pub origin: Origin,
    pub report: Report,
}

#[derive(Debug, Default)]
pub struct Survey {
    pub(super) stopped: Vec<Stopped>,
    /// Client URLs that the operator has given.
    urls: Vec<String>,
    /// The answers of running members.
    pub(super) answers: BTreeMap<MemberId, (String, StatusResponse)>,
}

impl Survey {
    pub fn add(&mut self, given: &str, wal: Option<&Path>, key_file: Option<&Path>) -> Result<(), String> {
        let path = Path::new(given);
        if path.is_dir() {
            let encryption_key_file = key_file.filter(|_| path.join(KEY).exists());
            let report = check::read(&Source { root: path, wal, encryption_key_file })?;
            self.stopped.push(Stopped { origin: Origin::Directory, report });
        } else if given.contains("://") {
            self.urls.push(given.to_owned());
        } else {
            let text = fs::read_to_string(path).map_err(|error| {
                format!("{given} is neither a data directory nor a URL such as http://HOST:2379: {error}")
            })?;
            let report = serde_json::from_str(&text).map_err(|error| {
                format!("{given} was not written by `quorate check DIRECTORY -w json`: {error}")
            })?;
            self.stopped.push(Stopped { origin: Origin::File, report });
        }
        let found = self.stopped.last().map(|stopped| &stopped.report);
        match found.filter(|report| report.format == "etcd") {
            Some(report) => Err(format!(
                "{} has data of etcd: start one member on it with --force-new-cluster, which imports the \
                 data",
                report.directory.display()
            )),
            None => Ok(()),
        }
    }

    /// Asks every member whose address is known. So a majority that is alive is noticed, even if the operator
    /// does not mention it.
    pub async fn ask_members(&mut self, connection: &Connection) {
        let published = self.members().into_iter().flat_map(|member| member.client_urls);
        let urls: BTreeSet<String> = self.urls.iter().cloned().chain(published).collect();
        if urls.is_empty() {
            return;
        }
        let Ok(client) = Client::new(&connection.to(&urls.into_iter().collect::<Vec<_>>())) else { return };
        let ask = |(url, channel)| {
            let client = client.clone();
            async move {
                let status = client.ask_member(&channel, async |channel| {
                    MaintenanceClient::new(channel).status(StatusRequest {}).await
                });
                let answer = timeout(ANSWER_LIMIT, status).await.ok()?.ok()?.into_inner();
                let member = MemberId(answer.header.as_ref()?.member_id);
                Some((member, (url, answer)))
            }
        };
        self.answers =
            join_all(client.members().to_vec().into_iter().map(ask)).await.into_iter().flatten().collect();
    }

    /// The cluster in which each running member answers.
    pub fn running(&self) -> BTreeMap<MemberId, ClusterId> {
        let cluster =
            |status: &StatusResponse| ClusterId(status.header.as_ref().map_or(0, |header| header.cluster_id));
        self.answers.iter().map(|(member, (_, status))| (*member, cluster(status))).collect()
    }

    pub fn survivors(&self) -> Vec<Survivor> {
        self.stopped.iter().filter_map(|stopped| stopped.report.survivor()).collect()
    }

    pub fn stopped(&self, member: MemberId) -> &Stopped {
        let id = member.to_string();
        self.stopped.iter().find(|stopped| stopped.report.member_id == id).expect("a survivor was chosen")
    }

    /// The newest list of members.
    pub fn members(&self) -> Vec<MemberReport> {
        let newest = self.stopped.iter().filter(|stopped| !stopped.report.members.is_empty());
        let newest =
            newest.max_by_key(|stopped| (stopped.report.log.last_term, stopped.report.log.last_index));
        newest.map(|stopped| stopped.report.members.clone()).unwrap_or_default()
    }

    /// The member with this name or id.
    pub fn find(&self, wanted: &str) -> Result<MemberId, String> {
        let known = self.members();
        let found = known.iter().find(|member| member.name == wanted || member.id == wanted);
        found.and_then(|member| u64::from_str_radix(&member.id, 16).ok()).map(MemberId).ok_or_else(|| {
            let names: Vec<&str> = known.iter().map(|member| member.name.as_str()).collect();
            format!("--member {wanted}: the cluster has no such member, only {}", names.join(", "))
        })
    }
}
