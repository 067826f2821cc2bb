//! All members have the same slow disk. No member is better than another, so only patience helps.

use harness::{load::RenewedLeases, prelude::*, slow_disk::SlowDisk};
use tokio::time::sleep;

const MEMBERS: usize = 3;
const WRITE_PAUSE: Duration = Duration::from_millis(50);

#[tokio::test]
async fn a_sync_longer_than_the_election_timeout_allows_an_election() -> Result<()> {
    /// Some votes may be split, because a candidate asks for votes only after its own sync.
    const TERMS_MAX: u64 = 5;
    let (mut cluster, disk) = start(Server::tested(), &[]).await?;
    let before = cluster.term().await?;
    disk.delay(Duration::from_millis(1_100))?;
    let survivor = (cluster.kill_leader().await? + 1) % MEMBERS;
    let ends = async || {
        let is_served = cluster.members[survivor].client.set("key", "").await.is_ok();
        let terms = cluster.term().await? - before;
        Ok((is_served || terms > TERMS_MAX).then_some(terms))
    };
    let terms = eventually("a put succeeds", ends).await?;
    println!("{terms} new terms");
    assert!(terms <= TERMS_MAX, "the election has taken {terms} terms");
    Ok(())
}

#[tokio::test]
async fn equally_slow_disks_cause_no_election_and_fail_no_put() -> Result<()> {
    let trial = async || {
        let (cluster, disk) = start(Server::tested(), &[]).await?;
        let before = cluster.term().await?;
        disk.delay(Duration::from_millis(700))?;
        let puts = write(&cluster, MEMBERS, 100);
        sleep(Duration::from_secs(sized(12, 60))).await;
        let (puts, terms) = (puts.stop().await?, cluster.term().await? - before);
        ensure!(terms == 0, "{terms} new terms");
        puts.ensure_success()
    };
    // The short form shares the machine, and other tests can hold up a single member for long enough.
    for _ in 0..sized(2, 0) {
        let Err(error) = Box::pin(trial()).await else { return Ok(()) };
        println!("a trial has failed: {error:#}");
    }
    Box::pin(trial()).await
}

#[tokio::test]
async fn a_stopping_leader_finishes_its_open_put_on_a_slow_disk() -> Result<()> {
    let (mut cluster, disk) = start(Server::Quorate, &[]).await?;
    let leader = cluster.leader().await?;
    let client = cluster.members[leader].client.clone();
    disk.delay(Duration::from_millis(1_500))?;
    client.set("first", "").await?;
    let stop = async {
        sleep(Duration::from_millis(300)).await;
        cluster.members[leader].stop().await
    };
    let (put, stopped) = tokio::join!(client.set("second", ""), stop);
    put?;
    stopped.map(drop)
}

#[tokio::test]
async fn renewed_leases_survive_large_puts_on_slow_disks() -> Result<()> {
    // With this budget, the state store soon flushes, and much of the log waits to be applied meanwhile.
    let (cluster, disk) = start(Server::Quorate, &["--memory-budget-bytes=268435456"]).await?;
    let leases = RenewedLeases::grant(&cluster, 3).await?;
    disk.delay(Duration::from_millis(300))?;
    let puts = write(&cluster, 6 * MEMBERS, 1_000_000);
    tokio::join!(puts.progress(20), sleep(Duration::from_secs(sized(25, 90)))).0?;
    assert_eq!(leases.lost().await?, 0);
    Ok(())
}

/// The disk is still fast.
async fn start(server: Server, flags: &[&str]) -> Result<(Cluster, SlowDisk)> {
    let mut cluster = Cluster::prepare(server, MEMBERS, flags)?;
    let disk = SlowDisk::under(&mut cluster.members)?;
    cluster.start_all().await?;
    Ok((cluster, disk))
}

/// Each writer stays with one member, and repeats no put.
fn write(cluster: &Cluster, writers: usize, value_bytes: usize) -> Load {
    let members = Vec::from_iter(cluster.members.iter().map(|member| member.client.reconnected()));
    Load::start(Pace::Clients(writers, WRITE_PAUSE), async move |writer, number| {
        let put =
            PutRequest { value: load::value(number, value_bytes), ..message::put(&writer.to_string(), "") };
        members[writer % MEMBERS].put(put).await?;
        Ok(())
    })
}
