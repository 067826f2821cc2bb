//! Three members under load while their processes are killed or paused.

use crate::SERVER;
use harness::{history::WHOLE_LOG, prelude::*};

/// Number of acknowledged writes between two faults.
const WRITES_BETWEEN: u64 = 100;

#[tokio::test]
async fn killing_the_leader_keeps_the_history_linearizable() -> Result<()> {
    let mut cluster = Cluster::start(SERVER, 3, &[WHOLE_LOG]).await?;
    let history = History::record(&cluster, Mix::sized());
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

#[tokio::test]
async fn killing_all_members_keeps_the_history_linearizable() -> Result<()> {
    let mut cluster = Cluster::start(SERVER, 3, &[WHOLE_LOG]).await?;
    let history = History::record(&cluster, Mix::sized());
    for _ in 0..sized(1, 10) {
        history.progress(WRITES_BETWEEN).await?;
        history.kill_all(&mut cluster)?;
        let (outage, ()) = tokio::try_join!(history.outage("kill -9 of all members"), cluster.start_all())?;
        println!("first write after {outage:?}");
    }
    history.progress(WRITES_BETWEEN).await?;
    history.check(&mut cluster).await.map(drop)
}

#[tokio::test]
async fn pausing_the_leader_keeps_the_history_linearizable() -> Result<()> {
    let mut cluster = Cluster::start(SERVER, 3, &[WHOLE_LOG]).await?;
    let history = History::record(&cluster, Mix::sized());
    history.progress(WRITES_BETWEEN).await?;
    let leader = cluster.leader().await?;
    cluster.members[leader].pause()?;
    let pause = tokio::time::sleep(Duration::from_secs(sized(3, 10)));
    println!("first write after {:?}", history.outage("SIGSTOP of the leader").await?);
    // This read waits at the old leader, which lacks the newest write when it resumes.
    let resume = async {
        pause.await;
        cluster.members[leader].resume()
    };
    tokio::join!(history.read_through(leader), resume).1?;
    history.progress(WRITES_BETWEEN).await?;
    history.check(&mut cluster).await.map(drop)
}
