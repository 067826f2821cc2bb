//! Migrations that a signal aborts. The *fence* is the alarm that makes the source reject writes during the
//! switch-over.

use super::{READY, fill, migrate};
use harness::{
    load::Until,
    prelude::*,
    users::{self, FAST_LOGINS, PASSWORD},
};
use nix::sys::signal::Signal;
use quorate_web::proto::etcdserverpb::alarm_request::AlarmAction;

/// Number of attempts to interrupt a step, which may be faster than the signal.
const ATTEMPTS: usize = 10;
/// Flags for a switch-over without confirmation. If the command does not lower the fence, it is lowered after
/// this pause. The pause must suffice for a switch-over on a busy machine.
const AT_ONCE: [&str; 2] = ["--yes", "--max-pause=8"];
/// Time limit for lowering the fence of a suspended command.
const LOWERING_LIMIT: Duration = Duration::from_secs(20);

/// An etcd with authentication, and the member to which it moves.
struct Move {
    source: Cluster,
    root: Client,
    target: Member,
}

impl Move {
    /// Keys make the copy so slow that it can be interrupted, and leases do so for the switch-over.
    async fn prepare(keys: usize, leases: usize) -> Result<Self> {
        let source = Cluster::start(Server::Etcd, 1, &[FAST_LOGINS]).await?;
        fill(&source, keys).await?;
        load::run(64, Until::Operations(leases), async |_, _| Ok(source.grant(0, 3_600).await.map(drop)?))
            .await?;
        let root = source.with_token(&users::enable(&source).await?);
        let mut target = source.new_member("target")?;
        target.binary = programs::quorate()?;
        Ok(Self { source, root, target })
    }

    fn start(&self, flags: &[&str]) -> Result<Process> {
        migrate(&self.source, &self.target, &[&["--user", &format!("root:{PASSWORD}")], flags].concat())
    }

    async fn alarm(&self, action: AlarmAction, member_id: u64) -> Result<Vec<AlarmMember>> {
        let request = AlarmRequest { action: action.into(), member_id, alarm: AlarmType::Corrupt.into() };
        Ok(self.root.maintenance().alarm(request).await?.into_inner().alarms)
    }

    async fn is_fenced(&self) -> Result<bool> {
        Ok(!self.alarm(AlarmAction::Get, 0).await?.is_empty())
    }

    async fn assert_unharmed(&self, migration: &Process) -> Result<()> {
        // If the command was killed, another process lowers the fence a moment later.
        eventually("the source accepts a write", async || Ok(Some(self.root.set("unharmed", "1").await?)))
            .await?;
        assert!(!self.is_fenced().await?, "{}", migration.last_lines());
        assert!(!self.target.data_dir.join("member").exists(), "{}", migration.last_lines());
        Ok(())
    }

    /// Sends a signal to a new migration once it has printed a text. Returns all its output.
    async fn abort_after(&self, text: &str, signal: Signal) -> Result<String> {
        let mut migration = self.start(&[])?;
        migration.wait_logged(&[text]).await?;
        migration.signal(signal)?;
        assert!(!migration.wait_end().await?.success(), "{}", migration.last_lines());
        self.assert_unharmed(&migration).await?;
        migration.log_text()
    }

    /// Interrupts a migration by a signal while the source rejects writes.
    async fn abort_switch_over(&self, signal: Signal) -> Result<()> {
        for _ in 0..ATTEMPTS {
            let mut migration = self.start(&AT_ONCE)?;
            let raised = eventually("the fence is raised", async || self.is_fenced().await).await;
            raised.with_context(|| migration.last_lines())?;
            migration.signal(signal)?;
            let mut lowered = Ok(());
            if signal == Signal::SIGSTOP {
                let is_lowered = async || Ok(!self.is_fenced().await?);
                lowered = eventually_within(LOWERING_LIMIT, "the fence is lowered", is_lowered).await;
                migration.resume()?;
            }
            if !migration.wait_end().await?.success() {
                lowered?;
                return self.assert_unharmed(&migration).await;
            }
            // The signal came too late.
            for alarm in self.alarm(AlarmAction::Get, 0).await? {
                self.alarm(AlarmAction::Deactivate, alarm.member_id).await?;
            }
            std::fs::remove_dir_all(&self.target.data_dir)?;
        }
        bail!("{ATTEMPTS} migrations were completed before {signal}")
    }

    /// Completes a migration, and returns its output.
    async fn complete(mut self) -> Result<String> {
        let mut migration = self.start(&AT_ONCE)?;
        assert!(migration.wait_end().await?.success(), "{}", migration.last_lines());
        assert_rejected(self.root.set("late", "1").await, Code::DataLoss, "etcdserver: corrupt cluster");
        self.target.start().await?;
        self.target.client.login("root", PASSWORD).await?.set("after", "1").await?;
        migration.log_text()
    }
}

#[tokio::test]
async fn an_aborted_migration_leaves_the_source_unharmed() -> Result<()> {
    let moving = Move::prepare(20_000, 0).await?;
    let mut attempts = 1;
    while moving.abort_after("copying", Signal::SIGINT).await?.contains(READY) {
        attempts += 1;
        assert!(attempts <= ATTEMPTS, "each copy was complete before the signal");
    }
    moving.abort_after(READY, Signal::SIGTERM).await?;
    moving.complete().await.map(drop)
}

#[tokio::test]
async fn an_aborted_switch_over_leaves_the_source_unharmed() -> Result<()> {
    let moving = Move::prepare(1, 2_000).await?;
    for signal in [Signal::SIGINT, Signal::SIGKILL, Signal::SIGSTOP] {
        moving.abort_switch_over(signal).await.context(signal)?;
    }
    moving.complete().await.map(drop)
}

#[tokio::test]
async fn a_migration_lowers_the_fence_of_an_earlier_one() -> Result<()> {
    let moving = Move::prepare(1, 1).await?;
    // As if both processes of an earlier command had been killed before they could lower the fence.
    moving.alarm(AlarmAction::Activate, 0).await?;
    assert_contains(&moving.complete().await?, &["they are resumed"]);
    Ok(())
}
