//! Members that need a snapshot because the log no longer contains all missing entries: an absent member, a
//! new member, a receiver that is killed and resumes, a sender that is killed, and a member behind a slow link.

mod link;

use harness::wire::Speed;
use harness::{
    load::{Until, Writer, numbered_put},
    prelude::*,
    wait::assert_within,
};
use link::Link;

/// Slightly longer than a leader keeps log entries for an unreachable member.
pub const ABSENT: Duration = Duration::from_secs(12);
pub const INSTALLED: &str = "quorate_snapshot_installed_total";
const SENT: &str = "quorate_snapshot_sent_bytes_total";
const INSTALL_LIMIT: Duration = Duration::from_secs(300);
/// Maximum time between two acknowledged writes during a transfer.
const GAP_LIMIT: Duration = Duration::from_secs(1);
/// Bytes of the pending puts while the store is filled.
const FILL_BYTES: usize = 500_000;
/// Upper bound for the bytes that a kill of the receiver loses: less than half of the smallest state.
const IN_TRANSIT_BYTES: f64 = 14e6;
/// Index of the member that needs a snapshot.
const RECEIVER: usize = 2;
/// A link that is slow enough for a kill in the middle of a transfer.
const MODERATE: Speed = Speed { bytes_per_second: 10_000_000, round_trip: Duration::ZERO };
const SLOW: Speed = Speed { bytes_per_second: 1_000_000, ..MODERATE };
const FAST: Speed = Speed { bytes_per_second: 100_000_000, ..MODERATE };
/// Number of writes that must be acknowledged in the middle of a transfer.
const WRITES_IN_TRANSFER: u64 = 100;

/// The state to send, and the writes during the whole test.
#[derive(Clone, Copy, Debug)]
struct Shape {
    keys: usize,
    value_bytes: usize,
    writes_per_second: u32,
    write_bytes: usize,
    /// Minimum number of writes that the receiver misses.
    missed: u64,
}

fn usual() -> Shape {
    let long = Shape {
        keys: 1_000_000,
        value_bytes: 1_000,
        writes_per_second: 2_000,
        write_bytes: 1_000,
        missed: 100_000,
    };
    sized(Shape { keys: 4_000, value_bytes: 10_000, writes_per_second: 100, missed: 0, ..long }, long)
}

#[tokio::test]
async fn an_absent_member_installs_a_snapshot_while_the_others_serve() -> Result<()> {
    let mut test = Transfer::prepare(usual()).await?;
    let whole = test.interrupt_at(0.1).await?;
    test.link.limit(SLOW);
    test.load.progress(WRITES_IN_TRANSFER).await?;
    assert!(test.sent()? < whole * 0.9, "writes had to wait for the end of the transfer");
    test.link.limit(FAST);
    test.install(RECEIVER).await?;
    test.assert_no_gap();
    test.compare().await
}

#[tokio::test]
async fn a_new_member_installs_a_snapshot_while_the_others_serve() -> Result<()> {
    let mut test = Transfer::prepare(usual()).await?;
    test.load.progress(2 * test.snapshot_count).await?;
    test.load.take();
    test.cluster.members.push(test.cluster.new_member("new")?);
    test.cluster.add(3, false).await?;
    test.cluster.members[3].spawn()?;
    test.install(3).await?;
    test.assert_no_gap();
    test.compare().await
}

#[tokio::test]
async fn a_killed_receiver_resumes_the_snapshot() -> Result<()> {
    let mut test = Transfer::prepare(usual()).await?;
    let whole = test.interrupt_at(0.5).await?;
    let term = test.cluster.status().await?.raft_term;
    test.cluster.members[RECEIVER].kill()?;
    test.cluster.members[RECEIVER].spawn()?;
    test.install(RECEIVER).await?;
    test.assert_no_gap();
    let sent = test.sent()?;
    println!("{sent} bytes were sent for a state of {whole}");
    assert_eq!(test.cluster.status().await?.raft_term, term, "a new leader has sent a new snapshot");
    assert!(sent - whole < (whole * 0.2).max(IN_TRANSIT_BYTES), "received data was sent again");
    test.compare().await
}

#[tokio::test]
async fn another_member_sends_a_snapshot_after_the_sender_is_killed() -> Result<()> {
    let mut test = Transfer::prepare(usual()).await?;
    test.interrupt_at(0.25).await?;
    let sender = test.cluster.kill_leader().await?;
    test.install(RECEIVER).await?;
    assert!(test.sent()? > 0.0, "the remaining members have sent nothing");
    test.cluster.members[sender].start().await?;
    test.compare().await
}

#[tokio::test]
async fn a_member_behind_a_slow_link_receives_large_rows_once() -> Result<()> {
    let (keys, value_bytes, bytes_per_second) = sized((100, 100_000, 2_000_000), (4, 8_000_000, 250_000));
    let shape =
        Shape { keys, value_bytes, writes_per_second: 20, write_bytes: sized(5_000, 2_500), missed: 0 };
    catch_up(shape, Speed { bytes_per_second, round_trip: Duration::from_millis(sized(100, 200)) }).await
}

#[tokio::test]
async fn a_member_behind_a_long_link_catches_up_with_many_writes() -> Result<()> {
    let (keys, writes_per_second) = sized((300, 200), (3_000, 1_000));
    let shape = Shape { keys, value_bytes: 100_000, writes_per_second, write_bytes: 5_000, missed: 0 };
    catch_up(shape, Speed { bytes_per_second: 25_000_000, round_trip: Duration::from_millis(200) }).await
}

/// The receiver must get the state only once, and then keep up with the log.
async fn catch_up(shape: Shape, speed: Speed) -> Result<()> {
    let mut test = Transfer::prepare(shape).await?;
    test.link.limit(speed);
    test.leave_behind().await?;
    let whole = test.stored()?;
    test.install(RECEIVER).await?;
    let sent = test.sent()?;
    println!("{sent} bytes were sent for a state of {whole}");
    assert!(
        test.link.delayed_bytes() >= shape.keys * shape.value_bytes / 2,
        "the snapshot has bypassed the link"
    );
    assert_eq!(test.cluster.members[RECEIVER].client.metric(INSTALLED)?, 1.0);
    // The excess is for the encoding of rows.
    assert!(sent <= whole * 1.3);
    test.load.take().ensure_success()?;
    test.compare().await
}

/// Three members with a state. Clients write through all members but the receiver.
struct Transfer {
    cluster: Cluster,
    link: Link,
    load: Load,
    shape: Shape,
    /// Number of entries after which a member truncates its log.
    snapshot_count: u64,
}

impl Transfer {
    async fn prepare(shape: Shape) -> Result<Self> {
        let snapshot_count = u64::from(shape.writes_per_second / 2).max(20);
        let flags = [
            &format!("--snapshot-count={snapshot_count}"),
            &format!("--snapshot-catchup-entries={}", snapshot_count / 2),
            "--max-request-bytes=10000000",
            "--quota-backend-bytes=-1",
        ];
        let mut cluster = Cluster::prepare(Server::Quorate, 3, &flags)?;
        let link = Link::new(&mut cluster.members, RECEIVER)?;
        cluster.start_all().await?;
        cluster.move_leader(0).await?;
        // An election may fail some of the writes.
        let (writer, put) = (Writer::new(&cluster.addresses()[..RECEIVER]), |key| {
            numbered_put(key, shape.keys, shape.value_bytes)
        });
        load::run((FILL_BYTES / shape.value_bytes).max(1), Until::Operations(shape.keys), async |_, key| {
            writer.put_retrying(&put(key), key, PATIENCE).await
        })
        .await?;
        let writer = Writer::new(&cluster.addresses()[..RECEIVER]);
        let load = Load::start(Pace::PerSecond(shape.writes_per_second), async move |_, number| {
            let put = PutRequest {
                key: format!("w/{}", number % 1_000).into(),
                ..numbered_put(number, 1, shape.write_bytes)
            };
            writer.put(&put, number).await
        });
        Ok(Self { cluster, link, load, shape, snapshot_count })
    }

    /// Stops the receiver until it needs a snapshot, and starts it again.
    async fn leave_behind(&mut self) -> Result<()> {
        self.cluster.members[RECEIVER].kill()?;
        let (_, missed) = tokio::join!(tokio::time::sleep(ABSENT), self.load.progress(self.shape.missed));
        missed.and(self.load.progress(2 * self.snapshot_count).await)?;
        self.load.take();
        self.cluster.members[RECEIVER].spawn()
    }

    /// Leaves the receiver behind, and returns the size of the state once a part of it has been sent.
    async fn interrupt_at(&mut self, part: f64) -> Result<f64> {
        self.link.limit(sized(MODERATE, FAST));
        self.leave_behind().await?;
        let whole = self.stored()?;
        eventually("a part of the snapshot is sent", async || Ok(self.sent()? >= whole * part)).await?;
        assert!(self.sent()? < whole * 0.9, "the transfer is nearly over");
        Ok(whole)
    }

    /// Waits until a member is ready, which requires that it has caught up.
    async fn install(&self, index: usize) -> Result<()> {
        let (member, start) = (&self.cluster.members[index], Instant::now());
        eventually_within(INSTALL_LIMIT, "the member has caught up", async || Ok(member.is_ready().await))
            .await?;
        println!("{} is ready after {:?}", member.name, start.elapsed());
        assert!(member.client.metric(INSTALLED)? >= 1.0, "{} has caught up without a snapshot", member.name);
        Ok(())
    }

    fn assert_no_gap(&self) {
        let writes = self.load.take();
        assert!(writes.succeeded().count() > 0, "no write was acknowledged: {:?}", writes.first_error);
        assert_within("the next write is acknowledged", writes.longest_gap(), GAP_LIMIT);
    }

    /// Bytes of snapshots that the running members have sent, apart from the receiver.
    fn sent(&self) -> Result<f64> {
        self.cluster
            .running()
            .filter(|(index, _)| *index != RECEIVER)
            .map(|(_, member)| member.client.metric(SENT))
            .sum()
    }

    /// Size of the rows in bytes, approximately the size of a snapshot.
    fn stored(&self) -> Result<f64> {
        self.cluster.metric("etcd_mvcc_db_total_size_in_bytes")
    }

    /// Stops the writes, and compares the hashes of all members.
    async fn compare(self) -> Result<()> {
        self.load.stop().await?;
        let request = HashKvRequest { revision: self.cluster.revision().await? };
        let mut hashes = Vec::new();
        for member in &self.cluster.members {
            let hash =
                async || Ok(Some(member.client.maintenance().hash_kv(request).await?.into_inner().hash));
            hashes.push(eventually("the member has the revision", hash).await?);
        }
        assert!(hashes.iter().all(|hash| *hash == hashes[0]), "the states differ: {hashes:08x?}");
        Ok(())
    }
}
