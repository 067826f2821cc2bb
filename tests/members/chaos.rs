//! Three members under load while their processes are killed or paused.

use harness::{history::WHOLE_LOG, prelude::*};

/// Number of acknowledged writes between two faults.
const WRITES_BETWEEN: u64 = 200;

#[tokio::test]
async fn killing_the_leader_keeps_the_history_linearizable() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 3, &[WHOLE_LOG]).await?;
    let history = History::record(&cluster, Mix::default());
    for _ in 0..sized(2, 20) {
        history.progress(WRITES_BETWEEN).await?;
        let leader = cluster.leader().await?;
        history.kill(&mut cluster, leader)?;
        println!("first write after {:?}", history.outage("kill -9 of the leader").await?);
        cluster.members[leader].start().await?;
    }
    history.progress(WRITES_BETWEEN).await?;
    history.check(&mut cluster).await.map(drop)
}
