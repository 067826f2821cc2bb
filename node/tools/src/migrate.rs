//! `quorate migrate`: copies a running etcd cluster to the data directory of a new member, keeps the copy up
//! to date, and then switches over.
//!
//! ```text
//!  source ── watch ───────> file of changes ──┐
//!     └───── snapshot ────> base ─────────────┴──> import thread ──> data directory
//!
//!  1. copy           base, then changes until few are left
//!  2. confirmation   by the operator, or by the switch-over of another new member
//!  3. fence          the source rejects writes, so its newest revision is final
//!  4. rest           last changes, leases, users; the hash of all keys must be that of the source
//!  5. completion     the fence stays, and the data directory appears under its name
//! ```
//!
//! Until step 5, any failure lowers the fence, and the source continues. The operator runs this command once
//! for each new member. One of these processes raises the fence, and the others notice it.
//!
//! [`attempt`] begins the copy, and [`live_copy`] takes it through all steps.

mod attempt;
mod changes;
mod confirmation;
mod copy;
mod fence;
mod in_place;
mod input;
mod inspection;
mod live_copy;
mod rehearsal;
mod source;

use crate::{
    client::{Client, Connection},
    new_member::{self, NewMember},
    output::{Outcome, print, report},
};
use anyhow::{Result, anyhow};
use clap::Args;
use confirmation::Confirmation;
use indicatif::{ProgressBar, ProgressStyle};
use quorate_node::storage::keep_files_private;
use quorate_web::proto::etcdserverpb::alarm_request::AlarmAction;
use source::Writes;
use std::{cell::Cell, fmt, process::ExitCode, sync::Arc, time::Duration};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    time::{Instant, sleep},
};
use tonic::Status;

/// Interval at which a command looks for the switch-over of another one.
const POLL: Duration = Duration::from_millis(100);

#[derive(Args, Debug)]
pub struct Options {
    /// Client URLs of the etcd cluster to copy, comma separated
    #[arg(long, value_name = "URLS", value_delimiter = ',', required_unless_present = "check")]
    from: Vec<String>,
    /// Change nothing, and list problems. With --from, check a copy of that cluster. Without --from, check a start
    /// of Quorate in the place of the etcd that runs on this machine, with its flags and data
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    in_place: in_place::Flags,
    /// Copy a cluster of etcd 3.4 or 3.5 although its v2 keys and v2 users stay behind
    #[arg(long)]
    without_v2: bool,
    /// Switch over without confirmation as soon as the copy is up to date
    #[arg(long)]
    yes: bool,
    /// Abort the switch-over if it refuses writes for longer than this
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=3600))]
    max_pause: u64,
    /// Run the process that holds the fence
    #[arg(long, hide = true)]
    hold_fence: bool,
    #[command(flatten)]
    member: new_member::Flags,
}

/// The copy must begin again.
#[derive(Debug, thiserror::Error)]
enum Again {
    #[error("the source has changed too much since the copy began")]
    TooManyChanges,
    #[error("the source has compacted changes that were not copied yet")]
    Compacted,
    #[error("the switch-over was aborted by another command")]
    Aborted,
}

pub async fn run(connection: &Connection, options: Options) -> Outcome {
    keep_files_private();
    if options.from.is_empty() {
        return Box::pin(in_place::check(connection, options.in_place)).await;
    }
    let client = Client::new(&connection.to(&options.from))?;
    if options.hold_fence {
        return fence::hold(&client, Duration::from_secs(options.max_pause)).await;
    }
    let mut stops =
        [signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, signal(SignalKind::hangup())?];
    let mut confirmation = Confirmation::new()?;
    let inspection = inspection::inspect(&client, options.without_v2).await?;
    if options.check {
        print(&inspection.to_string())?;
        report(
            "this was the check of a copy. Before a start on etcd's data, run it without --from on each machine",
        );
        return Ok(ExitCode::SUCCESS);
    }
    report(inspection.to_string().trim_end());
    let migration = Migration {
        member: Arc::new(NewMember::new(&options.member)?),
        client,
        bar: ProgressBar::new_spinner(),
        is_final: Cell::new(false),
        options,
    };
    migration.bar.set_style(ProgressStyle::with_template("{spinner} {msg}")?);
    let outcome = tokio::select! {
        outcome = Box::pin(migration.run(&mut confirmation)) => outcome,
        () = migration.stopped(&mut stops) => Err(anyhow!("stopped by a signal; the source is unchanged")),
    };
    migration.bar.finish_and_clear();
    if outcome.is_err() {
        // The unfinished files may have filled the disk.
        let _ = migration.member.unfinished.remove();
    }
    outcome.map(|()| ExitCode::SUCCESS)
}

struct Migration {
    client: Client,
    options: Options,
    member: Arc<NewMember>,
    bar: ProgressBar,
    /// Whether the source may have been told that its data has moved. Then it is too late to stop.
    is_final: Cell<bool>,
}

impl Migration {
    async fn run(&self, confirmation: &mut Confirmation) -> Result<()> {
        self.settle().await?;
        loop {
            match Box::pin(self.attempt(confirmation)).await {
                Err(error) if error.is::<Again>() => {
                    self.say(format_args!("{error}; copying all data again"))
                }
                outcome => return outcome,
            }
        }
    }

    /// Returns when a signal stops the migration.
    async fn stopped(&self, signals: &mut [Signal; 3]) {
        let [interrupt, terminate, hangup] = signals;
        loop {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
                _ = hangup.recv() => {}
            }
            if !self.is_final.get() {
                return;
            }
        }
    }

    /// Waits until no switch-over is in progress. A fence that is still up after `--max-pause` is lowered, on
    /// the assumption that the processes that raised it were killed.
    async fn settle(&self) -> Result<Writes, Status> {
        let began = Instant::now();
        loop {
            match source::writes_of_all(&self.client).await? {
                Writes::Fenced if began.elapsed() < self.max_pause() => sleep(POLL).await,
                Writes::Fenced => {
                    // If the process that raised the fence is still running, it notices any new writes and
                    // aborts its switch-over.
                    source::set_alarm(&self.client, AlarmAction::Deactivate, source::FENCE).await?;
                    self.say(
                        "an interrupted switch-over had left the source without writes; they are resumed",
                    );
                }
                settled => return Ok(settled),
            }
        }
    }

    const fn max_pause(&self) -> Duration {
        Duration::from_secs(self.options.max_pause)
    }

    /// Prints a line above the progress display.
    fn say(&self, line: impl fmt::Display) {
        self.bar.suspend(|| report(line));
    }
}
