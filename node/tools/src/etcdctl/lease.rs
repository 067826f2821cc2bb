//! `lease`: grants, renews, inspects and revokes leases.

use super::{
    json,
    notation::{lease_id, lease_text, quoted},
    page::{Format, Page},
};
use crate::{
    client::{
        ANSWER_LIMIT, Channel, Client,
        call::{Effect, TIMED_OUT, rpc},
    },
    failure::{BAD_ARGUMENTS, BAD_CONNECTION, Failure},
};
use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use quorate_web::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, ResponseHeader, lease_client::LeaseClient,
};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};
use tokio_stream::StreamExt as _;
use tonic::Status;

#[derive(Subcommand, Debug)]
pub enum Request {
    /// Create a lease
    Grant {
        /// Seconds until the lease expires unless it is renewed
        #[arg(value_parser = |text: &str| text.parse::<i64>().map_err(|error| Failure::new(BAD_ARGUMENTS, error)))]
        ttl: i64,
    },
    /// End a lease and delete its keys
    Revoke(Lease),
    /// Print the remaining time of a lease
    Timetolive {
        #[command(flatten)]
        lease: Lease,
        /// Also print the keys of the lease
        #[arg(long)]
        keys: bool,
    },
    /// Print the IDs of all leases
    List,
    /// Renew a lease until this process ends
    KeepAlive {
        #[command(flatten)]
        lease: Lease,
        /// Renew the lease once and exit
        #[arg(long)]
        once: bool,
    },
}

#[derive(Args, Debug)]
pub struct Lease {
    /// ID of the lease, in hexadecimal
    #[arg(value_parser = lease_id)]
    id: i64,
}

pub async fn run(client: &Client, page: &mut Page, request: Request) -> Result<()> {
    match request {
        Request::Grant { ttl } => {
            let granted = rpc!(client, Write, LeaseClient::lease_grant, LeaseGrantRequest { ttl, id: 0 })?;
            let id = granted.id;
            let ttl = granted.ttl;
            match page.format() {
                Format::Simple => page.line(format!("lease {} granted with TTL({ttl}s)", lease_text(id))),
                Format::Fields => fields(page, granted.header, id, ttl),
                _ => encoded(page, granted.header, &json!({"ID": id, "TTL": ttl, "Error": granted.error})),
            }
        }
        Request::Revoke(Lease { id }) => {
            let revoked = rpc!(client, Write, LeaseClient::lease_revoke, LeaseRevokeRequest { id })?;
            page.done(revoked.header, format!("lease {} revoked", lease_text(id)));
        }
        Request::Timetolive { lease: Lease { id }, keys } => {
            let found =
                rpc!(client, Read, LeaseClient::lease_time_to_live, LeaseTimeToLiveRequest { id, keys });
            show_time(page, &found.map_err(unanswered)?, keys);
        }
        Request::List => {
            let found =
                rpc!(client, Read, LeaseClient::lease_leases, LeaseLeasesRequest {}).map_err(unanswered)?;
            let ids = found.leases.iter().map(|lease| lease.id);
            match page.format() {
                Format::Simple => {
                    page.line(format!("found {} leases", ids.len()));
                    ids.for_each(|id| page.line(lease_text(id)));
                }
                Format::Fields => {
                    page.header(found.header);
                    ids.for_each(|id| page.lease_field("ID", id));
                }
                _ => {
                    let leases: Value = ids.map(|id| json!({"id": id})).collect();
                    encoded(page, found.header, &json!({"leases": leases}));
                }
            }
        }
        Request::KeepAlive { lease: Lease { id }, once } => keep_alive(client, page, id, once).await?,
    }
    Ok(())
}

/// etcdctl has this exit code for every error of some commands.
fn unanswered(failure: Failure) -> Failure {
    Failure::new(BAD_CONNECTION, failure)
}

async fn keep_alive(client: &Client, page: &mut Page, id: i64, once: bool) -> Result<()> {
    let mut lease_end: Option<Instant> = None;
    loop {
        let LeaseKeepAliveResponse { header, ttl, .. } = match client
            .call(Effect::Read, LeaseKeepAliveRequest { id }, renew)
            .await
        {
            Ok(renewed) => renewed,
            Err(failure) if failure.message.starts_with(TIMED_OUT) && lease_end > Some(Instant::now()) => {
                continue;
            }
            Err(failure) => return Err(unanswered(failure).into()),
        };
        if ttl <= 0 {
            ensure!(!once, Failure::new(BAD_CONNECTION, "etcdserver: requested lease not found"));
            if page.format() == Format::Simple {
                page.line(format!("lease {} expired or revoked.", lease_text(id)));
            }
            return Ok(());
        }
        match page.format() {
            Format::Simple => page.line(format!("lease {} keepalived with TTL({ttl})", lease_text(id))),
            Format::Fields => fields(page, header, id, ttl),
            _ => encoded(page, header, &json!({"ID": id, "TTL": ttl})),
        }
        page.flush()?;
        if once {
            return Ok(());
        }
        let ttl = Duration::from_secs(ttl.unsigned_abs());
        lease_end = Instant::now().checked_add(ttl);
        sleep(ttl / 3).await;
    }
}

async fn renew(channel: Channel, request: LeaseKeepAliveRequest) -> Result<LeaseKeepAliveResponse, Status> {
    let requests = tokio_stream::once(request).chain(tokio_stream::pending());
    let exchange =
        async { LeaseClient::new(channel).lease_keep_alive(requests).await?.into_inner().message().await };
    timeout(ANSWER_LIMIT, exchange)
        .await
        .unwrap_or(Ok(None))?
        .ok_or_else(|| Status::unavailable("no response to a renewal"))
}

fn show_time(page: &mut Page, found: &LeaseTimeToLiveResponse, shows_keys: bool) {
    let LeaseTimeToLiveResponse { header, id, ttl, granted_ttl, .. } = *found;
    match page.format() {
        Format::Simple if (granted_ttl, ttl) == (0, -1) => {
            page.line(format!("lease {} already expired", lease_text(id)))
        }
        Format::Simple => {
            page.write(format!(
                "lease {} granted with TTL({granted_ttl}s), remaining({ttl}s)",
                lease_text(id)
            ));
            if shows_keys {
                page.write(", attached keys([").write(found.keys.join(&b' ')).write("])");
            }
            page.line("");
        }
        Format::Fields => {
            fields(page, header, id, ttl);
            page.field("GrantedTTL", granted_ttl);
            found.keys.iter().for_each(|key| page.field("Key", quoted(key)));
        }
        _ => {
            let whole = json!(found);
            encoded(
                page,
                header,
                &json!({"id": id, "ttl": ttl, "granted-ttl": granted_ttl, "keys": whole["keys"]}),
            );
        }
    }
}

fn fields(page: &mut Page, header: Option<ResponseHeader>, id: i64, ttl: i64) {
    page.header(header);
    page.lease_field("ID", id);
    page.field("TTL", ttl);
}

/// For leases, etcdctl's JSON has the fields of the header at the top, and its protobuf has only the header.
fn encoded(page: &mut Page, header: Option<ResponseHeader>, rest: &Value) {
    let header = header.unwrap_or_default();
    if page.format() != Format::Json {
        return page.encoded(&header);
    }
    let mut whole = json!(header);
    for (name, value) in rest.as_object().into_iter().flatten() {
        whole[name] = value.clone();
    }
    page.line(json::text(&whole));
}
