//! A fault of one member that comes on top of another fault.

use super::{Fault, Injection};
use crate::testbed::ALL;
use harness::prelude::*;

/// The faults that an overlap draws from. A replacement of a member is missing, because it needs a majority.
const SECOND_FAULTS: [Fault; 5] = [Fault::Kill, Fault::Pause, Fault::Partition, Fault::OneWay, Fault::Reset];

impl Injection<'_> {
    /// The other two members must serve, and may need an election for that.
    pub(super) async fn beside_slow_disks(&mut self) -> Result<()> {
        let (stall, second) = (self.shared_stall(), self.random.of(&SECOND_FAULTS));
        self.backdrop = format!(" while all disks stall for {stall:?} again and again");
        self.during_stalls(&ALL, stall, async |this| this.inject(second).await.map(drop)).await
    }

    /// Once the second fault has ended, the two living members must serve without the help of the third.
    pub(super) async fn beside_dead_member(&mut self) -> Result<()> {
        let [dead, healthy] = self.others;
        let fills_disk = !self.testbed.disks.is_empty() && self.random.one_in(2);
        let second = if fills_disk { Fault::FullDisk } else { self.random.of(&SECOND_FAULTS) };
        self.backdrop = format!(" while m{} is dead", dead + 1);
        self.has_majority = false;
        self.testbed.kill(dead, &self.clients.recorder)?;
        self.inject(second).await?;
        let living = [self.victim, healthy];
        let served = self.clients.probe(&living).await;
        self.testbed.ensure_running(&living).and(served)?;
        self.testbed.spawn(dead)
    }
}
