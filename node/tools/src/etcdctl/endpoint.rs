//! The commands that ask each endpoint separately: `endpoint`, `defrag` and `move-leader`.

use super::{
    alarm, json, member,
    notation::{Consistency, quoted},
    page::{Format, Page},
};
use crate::{
    client::{Client, boolean, call::rpc, requests::only},
    failure::{BAD_ARGUMENTS, FAILED, Failure},
    output::{etcd_size, report},
};
use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, Subcommand};
use futures::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use quorate_web::proto::etcdserverpb::{
    DefragmentRequest, HashKvRequest, HashKvResponse, MoveLeaderRequest, StatusRequest, StatusResponse,
    kv_client::KvClient, maintenance_client::MaintenanceClient,
};
use serde::Serialize;
use serde_json::json;
use std::time::Instant;

const STATUS_TITLES: &str = "ENDPOINT,ID,VERSION,STORAGE VERSION,DB SIZE,IN USE,PERCENTAGE NOT IN USE,QUOTA,\
    IS LEADER,IS LEARNER,RAFT TERM,RAFT INDEX,RAFT APPLIED INDEX,ERRORS,DOWNGRADE TARGET VERSION,\
    DOWNGRADE ENABLED";

#[derive(Subcommand, Debug)]
pub enum Request {
    /// Check that each endpoint can read with a quorum and has no alarm
    Health(Selection),
    /// Print the version, size and state of Raft of each endpoint
    Status(Selection),
    /// Print the hash of the keys and their history at each endpoint
    Hashkv {
        #[command(flatten)]
        selection: Selection,
        /// Last revision to include (default: the newest)
        #[arg(long, value_name = "REVISION")]
        rev: Option<i64>,
    },
}

#[derive(Args, Clone, Copy, Debug, Default)]
pub struct Selection {
    /// Use the client URLs of all members instead of only --endpoints
    #[arg(long, value_name = "BOOLEAN", env = "ETCDCTL_CLUSTER", default_value_t = false)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(action = clap::ArgAction::Set, value_parser = boolean)]
    cluster: bool,
}

impl Selection {
    /// Each endpoint, with a client that uses no other.
    async fn clients(self, client: &Client) -> Result<Vec<(String, Client)>> {
        let addresses: Vec<String> = if self.cluster {
            let list = member::list(client, Consistency::Linearizable).await;
            let members = list.context("cannot list the members for --cluster")?.members;
            members.into_iter().flat_map(|member| member.client_ur_ls).collect()
        } else {
            client.members().iter().map(|(address, _)| address.clone()).collect()
        };
        addresses.into_iter().map(|address| client.only(&address).map(|client| (address, client))).collect()
    }
}

#[derive(Serialize, Debug)]
struct Health {
    endpoint: String,
    health: bool,
    took: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    error: String,
}

pub async fn run(client: &Client, page: &mut Page, request: Request) -> Result<()> {
    let (Request::Health(selection) | Request::Status(selection) | Request::Hashkv { selection, .. }) =
        request;
    let clients = selection.clients(client).await?;
    match request {
        Request::Health(_) => {
            let all = join_all(clients.iter().map(|(address, client)| health(address, client))).await;
            show_health(page, &all);
            ensure!(all.iter().all(|endpoint| endpoint.health), "unhealthy cluster");
            Ok(())
        }
        Request::Status(_) => {
            let answers = join_all(clients.iter().map(|(_, client)| status(client))).await;
            let layout =
                Layout { name: "Status", titles: STATUS_TITLES, row: status_row, fields: status_fields };
            layout.show(page, &clients, answers)
        }
        Request::Hashkv { rev, .. } => {
            let answers =
                join_all(clients.iter().map(|(_, client)| hash(client, rev.unwrap_or_default()))).await;
            let titles = "ENDPOINT,HASH,HASH REVISION";
            Layout { name: "HashKV", titles, row: hash_row, fields: hash_fields }
                .show(page, &clients, answers)
        }
    }
}

/// One member after the other, because a member of etcd serves no requests meanwhile.
pub async fn defragment(client: &Client, page: &mut Page, selection: Selection) -> Result<()> {
    let mut failures = 0;
    for (address, client) in selection.clients(client).await? {
        let began = Instant::now();
        let result = rpc!(client, Write, MaintenanceClient::defragment, DefragmentRequest {});
        let took = began.elapsed();
        failures += usize::from(result.is_err());
        match result {
            Ok(_) => page.line(format!("Finished defragmenting etcd member[{address}]. took {took:?}")),
            Err(error) => {
                report(format!("Failed to defragment etcd member[{address}]. took {took:?}. ({error})"))
            }
        }
        page.flush()?;
    }
    ensure!(failures == 0, "defragmentation failed at {failures} of the endpoints");
    Ok(())
}

pub async fn move_leader(client: &Client, page: &mut Page, target_id: u64) -> Result<()> {
    let clients = Selection { cluster: false }.clients(client).await?;
    let mut answers: FuturesUnordered<_> =
        clients.iter().map(|(_, client)| async move { (client, status(client).await) }).collect();
    let mut failure = Failure::new(BAD_ARGUMENTS, "no leader endpoint given: add the leader to --endpoints");
    while let Some((client, answer)) = answers.next().await {
        match answer {
            Ok(StatusResponse { header: Some(header), leader, .. }) if header.member_id == leader => {
                let moved =
                    rpc!(client, Write, MaintenanceClient::move_leader, MoveLeaderRequest { target_id })?;
                match page.format() {
                    Format::Simple => {
                        page.line(format!("Leadership transferred from {leader:x} to {target_id:x}"))
                    }
                    _ => page.encoded(&moved),
                }
                return Ok(());
            }
            Ok(_) => {}
            Err(error) => failure = error,
        }
    }
    bail!(failure)
}

async fn status(client: &Client) -> Result<StatusResponse, Failure> {
    rpc!(client, Read, MaintenanceClient::status, StatusRequest {})
}

async fn hash(client: &Client, revision: i64) -> Result<HashKvResponse, Failure> {
    rpc!(client, Read, MaintenanceClient::hash_kv, HashKvRequest { revision })
}

async fn health(address: &str, client: &Client) -> Health {
    let began = Instant::now();
    let read = rpc!(client, Read, KvClient::range, only("health"));
    let took = format!("{:?}", began.elapsed());
    let error = match read {
        // As in etcdctl, the user needs no permission for the key.
        Err(failure) if failure.message != "etcdserver: permission denied" => failure.message,
        _ => match alarm::list(client).await {
            Ok(found) if found.alarms.is_empty() => String::new(),
            Ok(found) => {
                let names: Vec<_> = found.alarms.iter().map(|alarm| alarm.alarm().as_str_name()).collect();
                format!("Active Alarm(s): {} ", names.join(" "))
            }
            Err(_) => "Unable to fetch the alarm list".to_owned(),
        },
    };
    Health { endpoint: address.to_owned(), health: error.is_empty(), took, error }
}

fn show_health(page: &mut Page, all: &[Health]) {
    match page.format() {
        Format::Json => page.line(json::list(all)),
        Format::Simple => {
            for Health { endpoint, health, took, error } in all {
                if *health {
                    page.line(format!(
                        "{endpoint} is healthy: successfully committed proposal: took = {took}"
                    ));
                } else {
                    report(format_args!("{endpoint} is unhealthy: failed to commit proposal: {error}"));
                }
            }
        }
        Format::Fields => {
            for Health { endpoint, health, took, error } in all {
                page.field("Endpoint", quoted(endpoint));
                page.field("Health", health);
                page.field("Took", took);
                page.field("Error", error);
                page.line("");
            }
        }
        _ => {
            let row = |one: &Health| {
                vec![
                    one.endpoint.clone(),
                    one.health.to_string(),
                    one.took.clone(),
                    one.error.trim().to_owned(),
                ]
            };
            page.rows("ENDPOINT,HEALTH,TOOK,ERROR", all.iter().map(row));
        }
    }
}

/// The formats of a response of each endpoint.
struct Layout<T> {
    /// The field in JSON.
    name: &'static str,
    titles: &'static str,
    row: fn(&str, &T) -> Vec<String>,
    fields: fn(&mut Page, &str, &T),
}

impl<T: Serialize> Layout<T> {
    fn show(
        &self,
        page: &mut Page,
        clients: &[(String, Client)],
        answers: Vec<Result<T, Failure>>,
    ) -> Result<()> {
        let name = self.name;
        let mut all = Vec::new();
        let mut code = FAILED;
        for ((address, _), answer) in clients.iter().zip(answers) {
            match answer {
                Ok(response) => all.push((address.as_str(), response)),
                Err(error) => {
                    report(format_args!(
                        "Failed to get the {} of endpoint {address} ({error})",
                        name.to_lowercase()
                    ));
                    code = error.code;
                }
            }
        }
        match page.format() {
            Format::Json => {
                let objects =
                    all.iter().map(|(address, response)| json!({"Endpoint": address, name: response}));
                page.line(json::list(&objects.collect::<Vec<_>>()));
            }
            Format::Fields => {
                all.iter().for_each(|(address, response)| (self.fields)(page, address, response))
            }
            _ => page.rows(self.titles, all.iter().map(|(address, response)| (self.row)(address, response))),
        }
        let failed = clients.len() - all.len();
        ensure!(failed == 0, Failure::new(code, format!("{failed} of {} endpoints failed", clients.len())));
        Ok(())
    }
}

fn status_row(address: &str, status: &StatusResponse) -> Vec<String> {
    let id = status.header.unwrap_or_default().member_id;
    let downgrade = status.downgrade_info.clone().unwrap_or_default();
    vec![
        address.to_owned(),
        format!("{id:x}"),
        status.version.clone(),
        status.storage_version.clone(),
        etcd_size(status.db_size as u64),
        etcd_size(status.db_size_in_use as u64),
        format!("{}%", 100 - status.db_size_in_use * 100 / status.db_size.max(1)),
        etcd_size(status.db_size_quota as u64),
        (status.leader == id).to_string(),
        status.is_learner.to_string(),
        status.raft_term.to_string(),
        status.raft_index.to_string(),
        status.raft_applied_index.to_string(),
        status.errors.join(", "),
        downgrade.target_version,
        downgrade.enabled.to_string(),
    ]
}

fn status_fields(page: &mut Page, address: &str, status: &StatusResponse) {
    let downgrade = status.downgrade_info.clone().unwrap_or_default();
    page.header(status.header);
    page.field("Version", quoted(&status.version));
    page.field("StorageVersion", quoted(&status.storage_version));
    page.field("DBSize", status.db_size);
    page.field("DBSizeInUse", status.db_size_in_use);
    page.field("DBSizeQuota", status.db_size_quota);
    page.field("Leader", status.leader);
    page.field("IsLearner", status.is_learner);
    page.field("RaftIndex", status.raft_index);
    page.field("RaftAppliedIndex", status.raft_applied_index);
    page.field("Errors", format!("[{}]", status.errors.join(" ")));
    page.field("Endpoint", quoted(address));
    page.field("DowngradeTargetVersion", quoted(&downgrade.target_version));
    page.field("DowngradeEnabled", downgrade.enabled);
    page.line("");
}

fn hash_row(address: &str, hash: &HashKvResponse) -> Vec<String> {
    vec![address.to_owned(), hash.hash.to_string(), hash.hash_revision.to_string()]
}

fn hash_fields(page: &mut Page, address: &str, hash: &HashKvResponse) {
    page.header(hash.header);
    page.field("Endpoint", quoted(address));
    page.field("Hash", hash.hash);
    page.field("HashRevision", hash.hash_revision);
    page.line("");
}
