//! Members on small disks, which only root can mount.

use harness::{fixture::Fixture, load::Until, namespace::Namespace, prelude::*, random::Random};
use std::{cell::Cell, path::Path};

const MIB: usize = 1 << 20;
const FULL: &str = "etcdserver: mvcc: database space exceeded";
/// Size of a disk in MiB that no test fills.
const ROOMY: u64 = 1_024;

/// Mounts a disk, and lets the next start of a member use a data directory on it. Also returns the mount point.
fn small_disk(fixture: &mut Fixture, member: usize, mebibytes: u64) -> Result<(Namespace, String)> {
    let folder = fixture.path(&format!("small-{member}"));
    let disk = Namespace::small_disk(folder.as_ref(), mebibytes)?;
    fixture.members[member].set("--data-dir", &format!("{folder}/data"));
    fixture.members[member].wrapper = disk.enter();
    Ok((disk, folder))
}

fn incompressible(bytes: usize) -> bytes::Bytes {
    let mut random = Random::new(harness::seed(), 0);
    (0..bytes / 8).flat_map(|_| random.below(u64::MAX).to_le_bytes()).collect()
}

/// Overwrites 100 keys with values that do not compress, until the alarm is raised. Returns the number of puts.
async fn fill(client: &Client) -> Result<usize> {
    let value = incompressible(MIB / 2);
    let accepted = Cell::new(0);
    let put = async |_, number: usize| {
        let key = format!("fill {}", number % 100).into();
        match client.put(PutRequest { key, value: value.clone(), ..PutRequest::default() }).await {
            Ok(_) => accepted.set(accepted.get() + 1),
            // A busy machine may cause an election.
            Err(status) if status.code() == Code::Unavailable && status.message().starts_with("etcd") => {}
            Err(status) => bail!(status),
        }
        Ok(())
    };
    // A burst is rejected before the disk is full. Its alarm may be over before a client sees it.
    for _ in 0..1_000 {
        let error =
            load::run(8, Until::Operations(10_000), &put).await.err().context("the disk never fills")?;
        ensure!(format!("{error:?}").contains(FULL), error);
        if has_alarm(client).await? {
            return Ok(accepted.get());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    bail!("puts are rejected without the NOSPACE alarm")
}

async fn has_alarm(client: &Client) -> Result<bool> {
    Ok(client.status().await?.errors.concat().contains("NOSPACE"))
}

async fn wait_alarm(client: &Client, is_raised: bool) -> Result<()> {
    let change = if is_raised { "the NOSPACE alarm is raised" } else { "the NOSPACE alarm is cleared" };
    eventually(change, async || Ok(has_alarm(client).await? == is_raised)).await
}

/// Deletes the keys of [`fill`] through the first member, and waits until the alarm is cleared.
async fn make_room(fixture: &Fixture) -> Result<()> {
    let client = fixture.reconnected();
    client.delete(message::delete("fill", "film")).await?;
    fixture.compact_all().await?;
    wait_alarm(&client, false).await
}

#[tokio::test]
async fn a_member_rejects_puts_on_a_full_disk_until_a_compaction() -> Result<()> {
    let mut fixture = Fixture::prepare(1, &[])?;
    let _disk = small_disk(&mut fixture, 0, 700)?;
    fixture.start_unharmed(0).await?;
    let quota = fixture.status().await?.db_size_quota;
    assert!((350 << 20..470 << 20).contains(&quota), "the quota is {quota}");
    fixture.grant(7, 600).await?;
    let puts = fill(&fixture).await?;
    assert!(puts > 200, "only {puts} puts of half a mebibyte fit");
    make_room(&fixture).await?;
    fixture.check_unharmed(&[0]).await?;
    // The alarm of an earlier process is cleared, too.
    fill(&fixture).await?;
    fixture.revoke(7).await?;
    fixture.member().restart().await?;
    make_room(&fixture).await?;
    fixture.check_unharmed(&[0]).await
}

/// A delete writes each key again, so for small values it needs more space than the data takes.
#[tokio::test]
async fn a_disk_that_is_full_of_keys_has_room_to_delete_all_of_them() -> Result<()> {
    let mut fixture = Fixture::prepare(1, &[])?;
    let _disk = small_disk(&mut fixture, 0, 400)?;
    fixture.start_unharmed(0).await?;
    let put = async |_, batch: usize| {
        let key = |number| format!("fill {}", Random::new(batch as u64, number).below(u64::MAX)).repeat(8);
        let puts: Vec<_> = (0..100).map(|number| message::op(message::put(&key(number), "v"))).collect();
        fixture.kv().txn(message::all(puts)).await?;
        Ok(())
    };
    for _ in 0..2 {
        let error =
            load::run(2, Until::Operations(10_000), put).await.err().context("the disk never fills")?;
        ensure!(format!("{error:?}").contains(FULL), error);
        make_room(&fixture).await?;
    }
    fixture.check_unharmed(&[0]).await
}

#[tokio::test]
async fn puts_stop_once_no_majority_has_room() -> Result<()> {
    let mut fixture = Fixture::prepare(3, &[])?;
    let _disks = [small_disk(&mut fixture, 1, 600)?, small_disk(&mut fixture, 2, 600)?];
    fixture.start_all().await?;
    fixture.move_leader(0).await?;
    fixture.check_unharmed(&[2]).await?;
    fill(&fixture).await?;
    make_room(&fixture).await?;
    wait_alarm(&fixture.members[1].client, false).await?;
    wait_alarm(&fixture.members[2].client, false).await?;
    fixture.check_unharmed(&[0, 1, 2]).await
}

#[tokio::test]
async fn small_txns_that_write_large_values_again_end_no_member() -> Result<()> {
    let mut fixture = Fixture::prepare(3, &[])?;
    let _disks = (0..3).map(|member| small_disk(&mut fixture, member, 512)).collect::<Result<Vec<_>>>()?;
    fixture.start_all().await?;
    let (value, keys) = (incompressible(1_400_000), Vec::from_iter((0..45).map(|of| format!("fill {of}"))));
    for key in &keys {
        fixture.put(PutRequest { value: value.clone(), ..message::put(key, "") }).await?;
    }
    for count in [45, 15] {
        let keep = |key: &String| message::op(PutRequest { ignore_value: true, ..message::put(key, "") });
        let keep = message::all(Vec::from_iter(keys[..count].iter().map(keep)));
        let send =
            async |member: usize, _: usize| match fixture.members[member].client.txn(keep.clone()).await {
                Err(status) if status.message() == FULL => bail!(status),
                _ => Ok(()),
            };
        load::run(3, Until::Operations(60), send).await.err().context("the disks never fill")?;
    }
    make_room(&fixture).await?;
    for member in &fixture.members {
        eventually("each member accepts a put", async || Ok(member.client.set("a", "1").await.is_ok()))
            .await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_member_survives_another_program_that_fills_the_disk() -> Result<()> {
    let mut fixture = Fixture::prepare(1, &["--quota-backend-bytes=8589934592"])?;
    let (disk, folder) = small_disk(&mut fixture, 0, 300)?;
    fixture.start_unharmed(0).await?;
    let leave = |bytes: usize| {
        let script = r#"head -c $(($(df --output=avail -B1 "$0" | tail -1) - $1)) /dev/zero >> "$0/other""#;
        disk.run(&["sh", "-c", script, &folder, &bytes.to_string()])
    };
    fixture.put_many(0, 2, MIB).await?;
    leave(50 * MIB)?;
    wait_alarm(&fixture, true).await?;
    assert_rejected(fixture.set("a", "").await, Code::ResourceExhausted, FULL);
    let url = format!("http://{}/v2/keys/a?value=1", fixture.address);
    assert!(!fixture.agent.put(&url).send("")?.status().is_success(), "a v2 write was accepted");
    assert_eq!([fixture.get_page("/health")?.0, fixture.get_page("/readyz")?.0], [503, 200]);
    assert_eq!(fixture.status().await?.db_size_quota, 8 << 30);
    leave(2 * MIB)?;
    fixture.member().wait_logged(&["the disk of the data directory is full"]).await?;
    leave(0)?;
    for _ in 0..200 {
        fixture.delete(message::delete("a", "")).await?;
    }
    disk.run(&["rm", &format!("{folder}/other")])?;
    wait_alarm(&fixture, false).await?;
    fixture.restart_unharmed(0).await
}

#[tokio::test]
async fn a_separate_disk_of_the_state_store_is_guarded() -> Result<()> {
    let mut fixture = Fixture::prepare(1, &[])?;
    let wal = fixture.path("roomy");
    fixture.member().set("--wal-dir", &wal);
    let (disk, folder) = small_disk(&mut fixture, 0, 200)?;
    fixture.start_unharmed(0).await?;
    fill(&fixture).await?;
    disk.resize(Path::new(&folder), ROOMY)?;
    wait_alarm(&fixture, false).await?;
    fixture.check_unharmed(&[0]).await
}

#[tokio::test]
async fn a_wal_disk_without_room_for_a_segment_raises_the_alarm() -> Result<()> {
    let mut fixture = Fixture::prepare(1, &[])?;
    let (_disk, folder) = small_disk(&mut fixture, 0, 16)?;
    let data = fixture.path("roomy");
    fixture.member().set("--data-dir", &data);
    fixture.member().set("--wal-dir", &format!("{folder}/wal"));
    fixture.member().start().await?;
    assert_eq!(fill(&fixture).await?, 0);
    Ok(())
}

#[tokio::test]
async fn a_member_starts_and_serves_on_a_disk_of_96_mib() -> Result<()> {
    let mut fixture = Fixture::prepare(1, &[])?;
    let _disk = small_disk(&mut fixture, 0, 96)?;
    for _ in 0..2 {
        fixture.start_unharmed(0).await?;
        fixture.put_many(0, 50, 10_000).await?;
        fixture.member().kill()?;
    }
    Ok(())
}

#[tokio::test]
async fn a_member_that_is_short_of_room_ends_a_slow_read_of_a_compacted_state() -> Result<()> {
    let mut fixture = Fixture::prepare(1, &[])?;
    let (disk, folder) = small_disk(&mut fixture, 0, ROOMY)?;
    fixture.start_unharmed(0).await?;
    let (client, keys) = (fixture.reconnected(), (0..20).map(|number| format!("large {number}")));
    for key in keys.clone() {
        client.put(PutRequest { value: vec![0; MIB].into(), ..message::put(&key, "") }).await?;
    }
    let keep = keys.map(|key| message::op(PutRequest { ignore_value: true, ..message::put(&key, "") }));
    let keep = message::all(Vec::from_iter(keep));
    let mut ends = Vec::new();
    for mebibytes in [ROOMY, 200] {
        disk.resize(folder.as_ref(), mebibytes + 60)?;
        let (mut stalled, _) = client.with_window(65_535).watch(message::watch("large", "largf")).await?;
        client.txn(keep.clone()).await?;
        // The hub has measured the revision once another watch has it.
        let start_revision = client.revision().await?;
        client
            .watch(WatchCreateRequest { start_revision, ..message::watch("large 1", "") })
            .await?
            .0
            .events(1)
            .await?;
        client.compact_physically(client.set("later", "").await?).await?;
        if mebibytes < ROOMY {
            let other = format!(
                "fallocate -l $(($(df -B1 --output=avail {folder} | tail -1) - 140000000)) {folder}/other"
            );
            disk.run(&["sh", "-c", &other])?;
        }
        tokio::time::sleep(Duration::from_secs(4)).await;
        ends.push(stalled.events(20).await.map_or_else(|status| status.to_string(), |_| "complete".into()));
    }
    assert_eq!(ends[0], "complete");
    // The status follows a part of a message, so the client reports only that this message is incomplete.
    assert_contains(&ends[1], &["Unexpected EOF"]);
    let labels = r#"grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream""#;
    assert_eq!(
        client.metric(&format!(r#"grpc_server_handled_total{{grpc_code="Unavailable",{labels}}}"#))?,
        1.0
    );
    fixture.check_unharmed(&[0]).await
}
