//! Faults of the disk of one member, and of the disks of all members.

use super::Injection;
use crate::testbed::ALL;
use harness::prelude::*;
use tokio::time::sleep;

impl Injection<'_> {
    pub(super) async fn fill_disk(&mut self) -> Result<bool> {
        self.begin("the disk of VICTIM is full");
        let is_full = self.testbed.disks[self.victim].fill()?;
        self.last(&self.others).await?;
        self.free_disks(&[self.victim]).await.map(|()| is_full)
    }

    pub(super) async fn fill_all_disks(&mut self) -> Result<bool> {
        self.begin("all disks are full");
        let are_full = self.testbed.disks.iter().map(|disk| disk.fill()).collect::<Result<Vec<_>>>()?;
        sleep(self.clients.election_timeout + self.length).await;
        self.free_disks(&ALL).await.map(|()| are_full.contains(&true))
    }

    async fn free_disks(&mut self, members: &[usize]) -> Result<()> {
        members.iter().try_for_each(|member| self.testbed.disks[*member].free())?;
        // A member may exit without room. Its service manager would start it again.
        sleep(self.clients.election_timeout).await;
        for &member in members {
            if self.testbed.ensure_running(&[member]).is_err() {
                self.testbed.kill(member, &self.clients.recorder)?;
                self.testbed.spawn(member)?;
            }
        }
        Ok(())
    }

    pub(super) async fn slow_down_disk(&mut self) -> Result<()> {
        let stall = self.clients.election_timeout / 10 * self.random.of(&[2, 8, 30]);
        self.begin(&format!("the disk of VICTIM stalls for {stall:?} again and again"));
        self.during_stalls(&[self.victim], stall, async |this| Ok(this.last(&this.others).await?)).await
    }

    pub(super) async fn slow_down_all_disks(&mut self) -> Result<()> {
        let stall = self.shared_stall();
        self.begin(&format!("all disks stall for {stall:?} again and again"));
        self.during_stalls(&ALL, stall, async |this| Ok(this.last(&ALL).await?)).await
    }

    /// No member can write meanwhile, so only the time afterwards is probed.
    pub(super) async fn stall_all_disks(&mut self) -> Result<()> {
        let stall = self.clients.election_timeout * self.random.of(&[2, 5, 10]);
        self.begin(&format!("all disks stall for {stall:?}"));
        let stalls = self.testbed.disks.iter().map(|disk| disk.stall(stall));
        futures::future::join_all(stalls).await.into_iter().collect()
    }

    /// A stall with which the whole cluster must still serve. A probe must grant a lease and attach a key within
    /// the lease's short life.
    pub(super) fn shared_stall(&mut self) -> Duration {
        self.clients.election_timeout / 10 * self.random.of(&[1, 2, 4])
    }

    /// Stalls the disks of these members again and again, until `meanwhile` has ended.
    pub(super) async fn during_stalls(
        &mut self,
        members: &[usize],
        stall: Duration,
        meanwhile: impl AsyncFnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        let stalls =
            Vec::from_iter(members.iter().map(|member| self.testbed.disks[*member].keep_stalling(stall)));
        let result = Box::pin(meanwhile(self)).await;
        for stopped in futures::future::join_all(stalls.into_iter().map(Load::stop)).await {
            stopped?.ensure_success().context("cannot stall a disk")?;
        }
        result
    }
}
