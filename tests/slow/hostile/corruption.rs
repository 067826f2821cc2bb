//! Bit flips on running members. Flips in memory, where no checksum protects data, are made through
//! `/proc/PID/mem`: the test searches the memory of the process for known values.

use harness::{
    files,
    fixture::{Fixture, SMALL_MEMORY},
    prelude::*,
};
use nix::{sys::stat::Mode, unistd::mkfifo};
use std::{
    collections::BTreeSet,
    fmt::Write as _,
    fs::{self, File},
    os::unix::fs::FileExt,
};

const MEMBERS: [usize; 3] = [0, 1, 2];
const CORRUPT: usize = 1;
/// Makes members compare all keys every second.
const COMPARE: &str = "--corrupt-check-time=1s";
const DIFFERS: &str = "the state of this member differs from a quorum";
const REPAIRED: &str = "applied database snapshot";
const KEY: &str = "rot";
/// Number of bytes searched at a time.
const WINDOW: usize = 1 << 20;

/// Finds `wanted` everywhere in the writable memory of a member, and flips the lowest bit of its byte `at`.
fn flip_in_memory(member: &Member, wanted: &[u8], at: usize) -> Result<()> {
    let mut pattern = String::from("(?-u)");
    wanted.iter().try_for_each(|byte| write!(pattern, "\\x{byte:02x}"))?;
    let (pattern, pid) = (regex::bytes::Regex::new(&pattern)?, member.pid()?);
    let memory = File::options().read(true).write(true).open(format!("/proc/{pid}/mem"))?;
    let mut places = BTreeSet::new();
    for line in fs::read_to_string(format!("/proc/{pid}/maps"))?.lines() {
        let Some((start, end)) = line.split_once(" rw").and_then(|(range, _)| range.split_once('-')) else {
            continue;
        };
        let (start, end) = (u64::from_str_radix(start, 16)?, u64::from_str_radix(end, 16)?);
        for from in (start..end).step_by(WINDOW - wanted.len()) {
            let mut piece = vec![0; WINDOW.min(usize::try_from(end - from)?)];
            // Memory that was freed meanwhile cannot be read.
            if memory.read_exact_at(&mut piece, from).is_ok() {
                places.extend(pattern.find_iter(&piece).map(|found| from + (found.start() + at) as u64));
            }
        }
    }
    ensure!(!places.is_empty(), "the member's memory does not contain {wanted:?}");
    Ok(places.into_iter().try_for_each(|place| memory.write_all_at(&[wanted[at] ^ 1], place))?)
}

/// Waits until the damaged member has logged what it `found` and received a new state. All members must then
/// have equal hashes, and no other member may have been blamed.
async fn check_repaired(fixture: &Fixture, found: &str) -> Result<()> {
    fixture.members[CORRUPT].wait_logged(&[found]).await?;
    fixture.members[CORRUPT].wait_logged(&[REPAIRED]).await?;
    for (index, member) in fixture.running() {
        let times = member.client.metric("quorate_state_differed_total")?;
        assert_eq!(times > 0.0, index == CORRUPT, "{} was reported {times} times as diverged", member.name);
    }
    fixture.check_unharmed(&MEMBERS).await?;
    // A follower may not have applied the last write yet.
    eventually("all members have the same hash", async || {
        let mut hashes = BTreeSet::new();
        for member in &fixture.members {
            let response = member.client.maintenance().hash_kv(HashKvRequest::default()).await?.into_inner();
            hashes.insert((response.hash, response.hash_revision, response.compact_revision));
        }
        Ok(hashes.len() == 1)
    })
    .await
}

#[tokio::test]
async fn a_flipped_bit_in_the_index_of_one_member_is_detected_and_repaired() -> Result<()> {
    /// A value that does not occur in memory by chance.
    const LEASE: i64 = 0x5eed_1e55_0a7e_d00d;
    /// Members compare their applied state at intervals of at most this number of entries.
    const COMPARED_AFTER: usize = 4_096;
    let fixture = Fixture::start(MEMBERS.len(), &[COMPARE]).await?;
    fixture.grant(LEASE, 3_600).await?;
    let leased = |value| PutRequest { lease: LEASE, ..message::put(KEY, value) };
    for _ in 0..7 {
        fixture.put_kept(leased("sound")).await?;
    }
    // This read waits until the member has applied the writes.
    let kv = fixture.members[CORRUPT].client.get(KEY).await?.context("the key is missing")?;
    // An entry of the index has these varints next to each other.
    let mut entry = Vec::new();
    for number in [kv.version, kv.mod_revision - kv.create_revision, LEASE] {
        prost::encoding::encode_varint(number.cast_unsigned(), &mut entry);
    }
    flip_in_memory(&fixture.members[CORRUPT], &entry, 0)?;
    fixture.put_kept(leased("sound again")).await?;
    fixture.put_many(0, COMPARED_AFTER, 10).await?;
    check_repaired(&fixture, DIFFERS).await
}

async fn corrupt_value(fixture: &Fixture) -> Result<()> {
    const SOUND: &str = "a value that is nowhere else in the memory of any process";
    fixture.put_kept(message::put(KEY, SOUND)).await?;
    fixture.check_kept(CORRUPT).await?;
    // The value as stored in a row, after its version and length. This pattern does not match copies in
    // requests and in the log.
    let row = [&[0x20, 1, 0x2a, u8::try_from(SOUND.len())?], SOUND.as_bytes()].concat();
    flip_in_memory(&fixture.members[CORRUPT], &row, row.len() - 1)
}

#[tokio::test]
async fn a_flipped_bit_in_a_cached_value_of_one_member_is_detected_and_repaired() -> Result<()> {
    let fixture = Fixture::start(MEMBERS.len(), &[COMPARE]).await?;
    corrupt_value(&fixture).await?;
    check_repaired(&fixture, DIFFERS).await?;
    let aside = fixture.members[CORRUPT].data_dir.join("member/aside/1-diverged");
    eventually("the diverged state is kept", async || Ok(fixture.set("k", "v").await? > 0 && aside.exists()))
        .await
}

/// Removes a member, then adds a new one. Returns its index once it has accepted a write.
async fn replace(fixture: &mut Fixture, old: usize) -> Result<usize> {
    fixture.remove(fixture.members[old].id().await?).await?;
    fixture.wait_removed(old).await?;
    let new = fixture.add_voter().await?;
    fixture.start_unharmed(new).await.map(|()| new)
}

/// While one member has no valid state and another is new, no two members confirm each other's state. This
/// does not mean that their states differ, so there must be no CORRUPT alarm, which would reject all writes.
#[tokio::test]
async fn all_members_are_replaced_while_one_of_them_waits_for_its_repair() -> Result<()> {
    let mut fixture = Fixture::start(MEMBERS.len(), &[COMPARE]).await?;
    // The member can neither create the directory for a snapshot nor move these files away.
    let folder = fixture.members[CORRUPT].data_dir.join("member");
    let obstacles = [folder.join("state-1"), folder.join("state-1.void")];
    obstacles.iter().try_for_each(|obstacle| mkfifo(obstacle, Mode::S_IRUSR))?;
    corrupt_value(&fixture).await?;
    fixture.members[CORRUPT].wait_logged(&[DIFFERS]).await?;
    fixture.members[CORRUPT].wait_logged(&["could not store a database snapshot"]).await?;
    let first = replace(&mut fixture, 0).await?;
    let second = replace(&mut fixture, 2).await?;
    assert!(!fixture.members[CORRUPT].log_text()?.contains(REPAIRED), "the member was repaired too early");
    obstacles.iter().try_for_each(fs::remove_file)?;
    fixture.members[CORRUPT].wait_logged(&[REPAIRED]).await?;
    fixture.check_unharmed(&[CORRUPT]).await?;
    let third = replace(&mut fixture, CORRUPT).await?;
    fixture.check_unharmed(&[first, second, third]).await
}

fn corrupt_tables(member: &Member) -> Result<()> {
    let mut tables = files::list(&member.data_dir)?;
    tables.retain(|path| path.parent().is_some_and(|parent| parent.ends_with("tables")));
    ensure!(!tables.is_empty(), "there are no tables");
    for table in tables {
        (0..table.metadata()?.len()).step_by(64 << 10).try_for_each(|at| files::flip(&table, at, 4))?;
    }
    Ok(())
}

#[tokio::test]
async fn corrupt_tables_of_one_member_are_detected_and_repaired() -> Result<()> {
    // The cache is smaller than the stored data, so that reads reach the disk.
    let mut fixture = Fixture::start(MEMBERS.len(), &[COMPARE, "--snapshot-count=50", SMALL_MEMORY]).await?;
    fixture.put_many(0, sized(150, 1_500), 100 << 10).await?;
    // A restart removes rows that are only in memory.
    fixture.restart_unharmed(CORRUPT).await?;
    corrupt_tables(&fixture.members[CORRUPT])?;
    check_repaired(&fixture, "cannot read the state store").await?;
    fixture.members[CORRUPT].kill()?;
    corrupt_tables(&fixture.members[CORRUPT])?;
    fixture.start_unharmed(CORRUPT).await
}

#[tokio::test]
async fn a_corrupt_wal_segment_is_detected_and_replaced_while_the_member_runs() -> Result<()> {
    let flags = [COMPARE, "--snapshot-count=500", "--snapshot-catchup-entries=100000"];
    let mut fixture = Fixture::start_unencrypted(&flags).await?;
    fixture.put_many(0, 1_000, 100).await?;
    let oldest = files::segments(&fixture.member().data_dir)?.remove(0);
    // The flip must hit a record, not the padding between two records.
    let used = files::content(&oldest)?;
    let at = used.windows(10).position(|bytes| bytes == b"key 000500").context("the put is missing")?;
    files::flip(&oldest, at as u64, 4)?;
    fixture.member().wait_logged(&["a segment of the write-ahead log is corrupt on disk"]).await?;
    // These writes make the member sync its state twice. Afterwards the log before the second-last sync is no
    // longer needed.
    fixture.put_many(0, 1_000, 100).await?;
    eventually("the corrupt segment is deleted", async || Ok(!oldest.exists())).await?;
    fixture.restart_unharmed(0).await
}
