//! Members of one cluster with different flags, as during a rolling change.

use super::{Claim, Fixture, Outcome, REQUEST_LIMIT, require};
use quorate_web::proto::etcdserverpb::{
    MoveLeaderRequest, StatusRequest, StatusResponse, maintenance_client::MaintenanceClient,
};
use std::{error::Error, time::Instant};

pub const CLAIMS: &[Claim] =
    &[("requests within the limits of one member replicate to all members", large_request_of_one_member)];

const MIB: usize = 1 << 20;

fn status(fixture: &Fixture, member: usize) -> Result<StatusResponse, Box<dyn Error>> {
    let address = format!("http://{}", fixture.cluster.members[member].client);
    Ok(fixture
        .runtime
        .block_on(async {
            MaintenanceClient::connect(address)
                .await?
                .status(StatusRequest::default())
                .await
                .map_err(Box::<dyn Error>::from)
        })?
        .into_inner())
}

/// Transfers leadership to a member.
fn make_leader(fixture: &Fixture, member: usize) -> Outcome {
    let target_id = status(fixture, member)?.header.ok_or("no header")?.member_id;
    let deadline = Instant::now() + REQUEST_LIMIT;
    while Instant::now() < deadline {
        for asked in 0..fixture.cluster.members.len() {
            let status = status(fixture, asked)?;
            if status.leader == target_id && asked == member {
                return Ok(());
            }
            if status.leader != 0 && status.header.is_some_and(|header| header.member_id == status.leader) {
                let address = format!("http://{}", fixture.cluster.members[asked].client);
                // The transfer fails if that leader has just lost leadership; the loop then tries again.
                let _ = fixture.runtime.block_on(async {
                    let mut client = MaintenanceClient::connect(address).await?;
                    client.move_leader(MoveLeaderRequest { target_id }).await.map_err(Box::<dyn Error>::from)
                });
            }
        }
    }
    Err(format!("member {} did not become leader", member + 1).into())
}

fn large_request_of_one_member() -> Outcome {
    let mut fixture = Fixture::new(3, &[])?;
    fixture.cluster.members[0].kill()?;
    fixture.cluster.members[0].set("--max-request-bytes", &(60 * MIB).to_string());
    fixture.start_unharmed(0)?;
    for leader in [0, 1] {
        make_leader(&fixture, leader)?;
        fixture.put_many(0, 1, 20 * MIB)?;
        fixture.check_unharmed(&[0, 1, 2])?;
    }
    // The request must also reach members that read it from the log later.
    fixture.cluster.members[2].kill()?;
    fixture.put_many(0, 1, 20 * MIB)?;
    fixture.start_unharmed(2)?;
    let rejected = fixture.try_put_many(1, 1, 20 * MIB)?;
    require(rejected.is_some(), || "a member accepted a request above its own limit".into())?;
    fixture.check_unharmed(&[0, 1, 2])
}
