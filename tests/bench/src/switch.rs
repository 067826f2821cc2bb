//! Measures the pauses of one member with 1 GB: a restart of etcd, the switch to Quorate, and the way back. Each lasts
//! from SIGTERM to the first acknowledged put.

use crate::{
    Options,
    report::{Label, Measure, Row, View},
    servers::Contestant,
    session::Session,
};
use harness::{load::value, prelude::*};
use std::process::Command;

const KEYS: usize = 250_000;
const VALUE_BYTES: usize = 4_000;
/// One entry of the fill has about a hundred puts, so etcd keeps as many puts in its log as with kubeadm.
const FLAGS: [&str; 2] = ["--quota-backend-bytes=8589934592", "--snapshot-count=100"];

pub async fn run(session: &mut Session<'_>) -> Result<()> {
    let options = session.options;
    session.single_row("switch from etcd", 1, 1, async |contestant| measure(contestant, options).await).await
}

pub fn view(rows: &[Row<Vec<Measure>>]) -> View {
    let explanation = "One member with 1 GB. Each pause lasts from SIGTERM to the first acknowledged put.";
    View::of_measures("The switch from etcd", explanation, rows, Label::Measure)
}

async fn measure(ours: &Contestant, options: &Options) -> Result<Vec<Measure>> {
    let etcd = Contestant::new(Server::Etcd, options)?;
    let mut cluster = etcd.start(1, &FLAGS).await?;
    let member = &mut cluster.members[0];
    let put = |number| PutRequest {
        value: value(number, VALUE_BYTES),
        ..message::put(&format!("/objects/{number}"), "")
    };
    load::fill(&member.client, if options.smoke { KEYS / 1_000 } else { KEYS }, put).await?;
    Ok(vec![
        Measure::new("restart of etcd, s", pause_s(member, &etcd).await?),
        Measure::new("switch, s", pause_s(member, ours).await?),
        Measure::new("way back, s", pause_s(member, &etcd).await?),
    ])
}

async fn pause_s(member: &mut Member, next: &Contestant) -> Result<f64> {
    let begun = Instant::now();
    member.stop().await?;
    if next.server == Server::Etcd && member.binary != next.binary {
        programs::output(
            Command::new(&member.binary).env_clear().args(["migrate", "--back"]).arg(&member.data_dir),
        )?;
    }
    member.binary.clone_from(&next.binary);
    member.start().await?;
    member.client.set("/after", "1").await?;
    Ok(begun.elapsed().as_secs_f64())
}
