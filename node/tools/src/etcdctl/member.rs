//! `member`: lists and changes the members of a cluster.

use super::{
    json,
    notation::{Consistency, consistency, member_id, quoted},
    page::{Format, Page},
};
use crate::client::{Client, call::rpc};
use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use prost::Message;
use quorate_web::proto::etcdserverpb::{
    MemberAddRequest, MemberListRequest, MemberListResponse, MemberPromoteRequest, MemberRemoveRequest,
    MemberUpdateRequest, ResponseHeader, cluster_client::ClusterClient,
};
use serde::Serialize;

#[derive(Subcommand, Debug)]
pub enum Request {
    /// Print all members
    List {
        /// `l` (linearizable), or `s` (serializable), which needs no leader but may be outdated
        #[arg(long, default_value = "l", value_parser = consistency)]
        consistency: Consistency,
    },
    /// Add a member, and print the variables for its first start
    Add {
        /// Name of the new member
        name: String,
        /// Peer URLs of the new member, comma separated
        #[arg(long, value_name = "URLS", value_delimiter = ',', required = true)]
        peer_urls: Vec<String>,
        /// The member does not vote until `member promote`
        #[arg(long)]
        learner: bool,
    },
    /// Make a learner a voting member
    Promote(Target),
    /// Change the peer URLs of a member
    Update {
        #[command(flatten)]
        target: Target,
        /// New peer URLs, comma separated
        #[arg(long, value_name = "URLS", value_delimiter = ',', required = true)]
        peer_urls: Vec<String>,
    },
    /// Remove a member for good, unless too few running members would remain for a quorum
    Remove {
        /// ID of the member, in hexadecimal
        #[arg(value_parser = member_id, required_unless_present = "name")]
        id: Option<u64>,
        /// Name of the member, instead of its ID
        #[arg(long, conflicts_with = "id")]
        name: Option<String>,
    },
    /// Prepare a rolling restart: check that these members keep a quorum through it, and remove all others
    Keep {
        /// Names of the members, in the order of their restarts. They need not exist yet
        #[arg(required = true)]
        names: Vec<String>,
    },
}

#[derive(Args, Debug)]
pub struct Target {
    /// ID of the member, in hexadecimal
    #[arg(value_parser = member_id)]
    id: u64,
}

pub async fn run(client: &Client, page: &mut Page, request: Request) -> Result<()> {
    match request {
        Request::List { consistency } => show_list(page, &list(client, consistency).await?),
        Request::Add { name, peer_urls, learner } => {
            let request = MemberAddRequest { peer_ur_ls: peer_urls.clone(), is_learner: learner };
            let added = rpc!(client, Write, ClusterClient::member_add, request)?;
            let id = added.member.as_ref().map_or(0, |member| member.id);
            show_change(
                page,
                &added,
                added.header,
                id,
                if learner { "added as learner to" } else { "added to" },
            );
            if page.format() == Format::Simple {
                let mut cluster = Vec::new();
                for member in &added.members {
                    let name = if member.id == id { &name } else { &member.name };
                    cluster.extend(member.peer_ur_ls.iter().map(|url| format!("{name}={url}")));
                }
                page.write("\nETCD_NAME=").line(quoted(&name));
                page.write("ETCD_INITIAL_CLUSTER=").line(quoted(cluster.join(",")));
                page.write("ETCD_INITIAL_ADVERTISE_PEER_URLS=").line(quoted(peer_urls.join(",")));
                page.line("ETCD_INITIAL_CLUSTER_STATE=\"existing\"");
            }
        }
        Request::Promote(Target { id }) => {
            let promoted = rpc!(client, Write, ClusterClient::member_promote, MemberPromoteRequest { id })?;
            show_change(page, &promoted, promoted.header, id, "promoted in");
        }
        Request::Update { target: Target { id }, peer_urls } => {
            let request = MemberUpdateRequest { id, peer_ur_ls: peer_urls };
            let updated = rpc!(client, Write, ClusterClient::member_update, request)?;
            show_change(page, &updated, updated.header, id, "updated in");
        }
        Request::Remove { id, name } => {
            let id = match id {
                Some(id) => id,
                None => id_of(client, &name.unwrap_or_default()).await?,
            };
            let removed = rpc!(client, Write, ClusterClient::member_remove, MemberRemoveRequest { id });
            let removed = removed.map_err(|mut failure| {
                if failure.message.ends_with("unhealthy cluster") {
                    failure.message += ": the remaining members would have no quorum; first start or remove \
                        the members that are down (`quorate status`)";
                }
                failure
            })?;
            show_change(page, &removed, removed.header, id, "removed from");
        }
        Request::Keep { names } => Box::pin(super::keep::run(client, page, &names)).await?,
    }
    Ok(())
}

async fn id_of(client: &Client, name: &str) -> Result<u64> {
    let mut members = list(client, Consistency::Linearizable).await?.members;
    members.retain(|member| member.name == name && !name.is_empty());
    match &members[..] {
        [member] => Ok(member.id),
        _ => bail!("{} members have the name {name:?}; give an ID from `quorate member list`", members.len()),
    }
}

pub async fn list(client: &Client, consistency: Consistency) -> Result<MemberListResponse> {
    let linearizable = consistency == Consistency::Linearizable;
    Ok(rpc!(client, Read, ClusterClient::member_list, MemberListRequest { linearizable })?)
}

fn show_change(
    page: &mut Page,
    response: &(impl Message + Serialize),
    header: Option<ResponseHeader>,
    id: u64,
    verb: &str,
) {
    let cluster = header.unwrap_or_default().cluster_id;
    match page.format() {
        Format::Simple => page.line(format!("Member {id:16x} {verb} cluster {cluster:16x}")),
        Format::Json => page.line(json::with_ids(response, page.style.hex)),
        _ => page.encoded(response),
    }
}

fn show_list(page: &mut Page, list: &MemberListResponse) {
    match page.format() {
        Format::Json => page.line(json::with_ids(list, page.style.hex)),
        Format::Protobuf => page.encoded(list),
        Format::Fields => {
            page.header(list.header);
            for member in &list.members {
                page.id_field("ID", member.id);
                page.field("Name", quoted(&member.name));
                member.peer_ur_ls.iter().for_each(|url| page.field("PeerURL", quoted(url)));
                member.client_ur_ls.iter().for_each(|url| page.field("ClientURL", quoted(url)));
                page.field("IsLearner", member.is_learner);
                page.line("");
            }
        }
        Format::Simple | Format::Table => {
            let rows = list.members.iter().map(|member| {
                vec![
                    format!("{:x}", member.id),
                    String::from(if member.name.is_empty() { "unstarted" } else { "started" }),
                    member.name.clone(),
                    member.peer_ur_ls.join(","),
                    member.client_ur_ls.join(","),
                    member.is_learner.to_string(),
                ]
            });
            page.rows("ID,STATUS,NAME,PEER ADDRS,CLIENT ADDRS,IS LEARNER", rows);
        }
    }
}
