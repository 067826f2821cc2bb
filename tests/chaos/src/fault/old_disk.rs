//! A machine returns to a snapshot of its disk.

use super::{Injection, administer};
use harness::prelude::*;
use std::process::Command;
use tokio::time::sleep;

const AGE: Duration = Duration::from_secs(1);

impl Injection<'_> {
    pub(super) async fn roll_back(&mut self) -> Result<()> {
        let (victim, clients) = (self.victim, self.clients);
        self.begin("VICTIM restarts on an old copy of its data");
        let id = administer(clients, "name a member", self.testbed.cluster.members[victim].id()).await?;
        self.testbed.cluster.members[victim].pause()?;
        self.with_data(r#"rm -rf "$1.old" "$1.new" && cp -a "$0" "$1.old""#)?;
        self.testbed.cluster.members[victim].resume()?;
        // The copy is old only if the member has acknowledged a write since, and the others have heard of that.
        clients.probe(&[victim]).await?;
        sleep(AGE).await;
        self.testbed.kill(victim, &clients.recorder)?;
        self.with_data(r#"mv "$0" "$1.new" && mv "$1.old" "$0""#)?;
        self.testbed.spawn(victim)?;
        self.last(&self.others).await?;
        if self.joins_itself() {
            return self.wait_replaced(id).await;
        }
        let member = &self.testbed.cluster.members[victim];
        administer(clients, "stop the old copy", eventually("it exits", async || member.has_ended())).await?;
        self.testbed.kill(victim, &clients.recorder)?;
        self.with_data(r#"rm -r "$0" && mv "$1.new" "$0""#)?;
        self.testbed.spawn(victim)
    }

    /// Runs a script where the victim runs. `$0` is its data directory, and names that begin with `$1.` are free.
    fn with_data(&self, script: &str) -> Result<()> {
        let member = &self.testbed.cluster.members[self.victim];
        let data = member.option("--data-dir").context("the member has no data directory")?;
        let mut command = Command::new("env");
        command.args(&member.wrapper).args(["sh", "-c", script, data]).arg(&member.data_dir);
        programs::output(&mut command).map(drop)
    }
}
