//! Collects what is known about each member: from data directories, from reports of other machines, and from
//! members that answer.

use super::check;
use crate::{
    client::{Client, Connection},
    offline::{Source, report::Report},
};
use anyhow::{Context as _, Result, bail};
use futures::future::join_all;
use quorate_config::text_file::{self, TEXT_BYTES_MAX};
use quorate_core::{
    cluster::survivors::Survivor,
    types::{ClusterId, MemberId},
};
use quorate_node::{import::etcd_data::MemberReport, storage::data_dir::KEY};
use quorate_web::proto::etcdserverpb::StatusResponse;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::Duration,
};
use tokio::{net::TcpStream, time::timeout};

/// A member that accepts no connection within this time counts as lost.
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
    /// Other members at whose address a process accepts connections. They may need a certificate or a login.
    pub(super) listening: BTreeSet<MemberId>,
}

impl Survey {
    pub fn add(&mut self, given: &str, wal: Option<&Path>, key_file: Option<&Path>) -> Result<()> {
        let path = Path::new(given);
        if path.is_dir() {
            let encryption_key_file = key_file.filter(|_| path.join(KEY).exists());
            let report = check::read(&Source { root: path, wal, encryption_key_file })?;
            self.stopped.push(Stopped { origin: Origin::Directory, report });
        } else if given.contains("://") {
            self.urls.push(given.to_owned());
        } else {
            let text = text_file::read(path, TEXT_BYTES_MAX).with_context(|| {
                format!("{given} is neither a data directory nor a URL such as http://HOST:2379")
            })?;
            let report = serde_json::from_str(&text)
                .with_context(|| format!("{given} was not written by `quorate check DIRECTORY -w json`"))?;
            self.stopped.push(Stopped { origin: Origin::File, report });
        }
        let found = self.stopped.last().map(|stopped| &stopped.report);
        match found.filter(|report| report.format == "etcd") {
            Some(report) => bail!(
                "{} has data of etcd: start one member on it with --force-new-cluster, which imports the \
                 data",
                report.directory.display()
            ),
            None => Ok(()),
        }
    }

    /// Asks every member whose address is known. So a majority that is alive is noticed, even if the operator
    /// does not mention it.
    ///
    /// # Errors
    /// A URL of the operator accepts connections, but it is unknown which member that is.
    pub async fn ask_members(&mut self, connection: &Connection) -> Result<()> {
        let members = self.members();
        let published: BTreeSet<&String> = members.iter().flat_map(|member| &member.client_urls).collect();
        let urls: BTreeSet<String> = self.urls.iter().chain(published.iter().copied()).cloned().collect();
        let asked = join_all(urls.into_iter().map(|url| status(connection, url))).await;
        self.answers = asked.into_iter().flatten().collect();
        let is_stopped =
            |member: &MemberReport| self.stopped.iter().any(|one| one.report.member_id == member.id);
        let listens = async |member: &MemberReport| {
            let id = MemberId(u64::from_str_radix(&member.id, 16).ok()?);
            let tried =
                join_all(member.peer_urls.iter().chain(&member.client_urls).map(|url| accepts(url))).await;
            (tried.contains(&true) && !self.answers.contains_key(&id)).then_some(id)
        };
        let listening = join_all(members.iter().filter(|member| !is_stopped(member)).map(listens)).await;
        self.listening = listening.into_iter().flatten().collect();
        for url in self.urls.iter().filter(|url| !published.contains(url)) {
            if self.answers.values().all(|(answered, _)| answered != url)
                && status(connection, url.clone()).await.is_none()
                && accepts(url).await
            {
                bail!(
                    "{url} accepts connections, but does not tell its status: add --cacert, --cert, --key and \
                     --user as the member needs them, or stop it"
                );
            }
        }
        Ok(())
    }

    /// The cluster of each running member. One that only accepts connections counts for that of the survivors.
    pub fn running(&self) -> BTreeMap<MemberId, ClusterId> {
        let cluster =
            |status: &StatusResponse| ClusterId(status.header.as_ref().map_or(0, |header| header.cluster_id));
        let own = self.survivors().first().map(|survivor| survivor.cluster);
        let listening = self.listening.iter().filter_map(|member| Some((*member, own?)));
        self.answers.iter().map(|(member, (_, status))| (*member, cluster(status))).chain(listening).collect()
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
    pub fn find(&self, wanted: &str) -> Result<MemberId> {
        let known = self.members();
        let found = known.iter().find(|member| member.name == wanted || member.id == wanted);
        found.and_then(|member| u64::from_str_radix(&member.id, 16).ok()).map(MemberId).with_context(|| {
            let names: Vec<&str> = known.iter().map(|member| member.name.as_str()).collect();
            format!("--member {wanted}: the cluster has no such member, only {}", names.join(", "))
        })
    }
}

/// The answer of the member at a client URL.
async fn status(connection: &Connection, url: String) -> Option<(MemberId, (String, StatusResponse))> {
    let client = Client::new(&connection.to(std::slice::from_ref(&url))).ok()?;
    let answer = client.status(&client.members()[0].1, ANSWER_LIMIT).await?;
    Some((MemberId(answer.header.as_ref()?.member_id), (url, answer)))
}

/// Whether a process accepts a connection at the address in a URL.
async fn accepts(url: &str) -> bool {
    let address = url.split_once("://").map_or(url, |(_, address)| address).trim_end_matches('/');
    let connect = async {
        let (host, port) = address.rsplit_once(':')?;
        let found = quorate_config::dns::addresses(host.trim_matches(['[', ']']), port.parse().ok()?).await;
        TcpStream::connect(&found.ok()?[..]).await.ok()
    };
    matches!(timeout(ANSWER_LIMIT, connect).await, Ok(Some(_)))
}
