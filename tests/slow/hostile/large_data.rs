//! Damaged and missing files of members that have much data.

use harness::{
    files::{self, content, copy, segments},
    fixture::{Fixture, SMALL_MEMORY, after_shell},
    prelude::*,
};
use std::{collections::BTreeMap, fs, path::Path};

const MIB: usize = 1 << 20;
/// Flags and writes after which the log no longer begins with the first entry: they fill a WAL segment.
const SHORT_LOG: [&str; 2] = ["--snapshot-count=100", "--snapshot-catchup-entries=100"];
const LONG_WRITES: usize = 700;
const LONG_WRITE_BYTES: usize = 120_000;

/// Starts the member on damaged files. It must either exit with an error (`false`), or return every
/// acknowledged value (`true`). It does not run afterwards.
async fn serves_or_exits(fixture: &mut Fixture) -> Result<bool> {
    fixture.member().spawn()?;
    if !fixture.member().wait_ready_or_end().await? {
        return fixture.member().wait_failure(&["this member"]).await.map(|_| false);
    }
    fixture.check_kept(0).await?;
    fixture.member().kill().map(|()| true)
}

#[tokio::test]
async fn a_flipped_bit_in_any_file_is_reported_or_harmless() -> Result<()> {
    let mut fixture = Fixture::start(1, &["--snapshot-count=50", SMALL_MEMORY]).await?;
    // A few rows among much garbage, which the cleaner copies after the compaction.
    for number in 0..8 {
        fixture.put_many(0, 2, 100).await?;
        fixture.put(PutRequest { value: load::value(number, MIB), ..message::put("garbage", "") }).await?;
    }
    fixture.delete(message::delete("garbage", "")).await?;
    fixture.compact_all().await?;
    let parts = fixture.member().data_dir.join("member/state/keyspaces/4/tables");
    eventually("the cleaner has written a file", async || Ok(!files::list(&parts)?.is_empty())).await?;
    // Enough data for files of the index log, with a checkpoint, and of values. Newer rows are in the journal.
    fixture.put_many(0, 12_000, 10).await?;
    fixture.put_many(0, sized(4, 120), MIB).await?;
    fixture.put_many(0, 60, 100).await?;
    fixture.member().kill()?;
    let (data_dir, good) = (fixture.member().data_dir.clone(), fixture.folder().join("good"));
    copy(&data_dir, &good)?;
    // The largest file of each kind, because it contains the most data.
    let mut kinds = BTreeMap::new();
    for path in files::list(&data_dir)? {
        let name = path.strip_prefix(&data_dir)?.to_string_lossy();
        // The tables of each keyspace are a kind of their own.
        let kind = name.split_once("/tables/").map_or_else(
            || name.replace(char::is_numeric, "#"),
            |(keyspace, _)| format!("{keyspace}/tables/"),
        );
        // Temporary files and lock files contain no data.
        if !kind.ends_with(".tmp") && !kind.to_ascii_lowercase().ends_with("lock") {
            let largest = kinds.entry(kind).or_default();
            *largest = (content(&path)?.len() as u64, path).max(std::mem::take(largest));
        }
    }
    let tables = ["/2/tables/", "/3/tables/", "/4/tables/"];
    for needed in
        ["wal/", "state/#.jnl", "/current", "/v#", "state/version", "state/synced"].into_iter().chain(tables)
    {
        assert!(kinds.keys().any(|kind| kind.contains(needed)), "no file of the kind {needed}: {kinds:?}");
    }
    let mut outcomes = Vec::new();
    for (kind, (end, path)) in kinds {
        let offsets = [1, end / 2, end.saturating_sub(2), end / 4, end / 4 * 3];
        for offset in offsets.into_iter().take(sized(3, 5)) {
            files::flip(&path, offset, 4)?;
            let mut outcome = serves_or_exits(&mut fixture).await;
            // Large files of values are checked after the start, so the member may exit during a read, but only once.
            if sized(false, kind.ends_with("/tables/"))
                && outcome.as_ref().is_err_and(anyhow::Error::is::<Status>)
            {
                let exit = fixture.member().wait_failure(&["this member stops", "is damaged"]).await;
                exit.with_context(|| format!("{kind} at {offset}: {outcome:?}"))?;
                outcome = serves_or_exits(&mut fixture).await;
            }
            outcomes.push(outcome.with_context(|| format!("{kind} at {offset}"))?);
            copy(&good, &data_dir)?;
        }
    }
    assert!(outcomes.contains(&true) && outcomes.contains(&false), "the member served: {outcomes:?}");
    fixture.start_unharmed(0).await
}

/// The start of such a store reads neither its values nor their checksums.
#[tokio::test]
async fn damage_in_a_large_store_is_found_after_the_start() -> Result<()> {
    let mut fixture = Fixture::start_unencrypted(&[]).await?;
    fixture.put_many(0, 100, MIB).await?;
    fixture.member().stop().await?;
    let tables = fixture.member().data_dir.join("member/state/keyspaces/3/tables");
    // The start reads 8 evenly spaced values, but not this large one. Its file depends on timing.
    let key = b"key 000024";
    let in_value = |table| {
        let row = fs::read(&table).ok()?.windows(key.len()).position(|bytes| bytes == key)?;
        Some((table, (row + MIB / 2) as u64))
    };
    let (table, offset) = files::tree(&tables)?.into_iter().find_map(in_value).expect("a table has the key");
    files::flip(&table, offset, 4)?;
    fixture.member().spawn()?;
    fixture.member().wait_failure(&[&table.display().to_string(), "checksum mismatch"]).await?;
    assert_contains(&fixture.member().log_text()?, &["recovered"]);
    // The next start checks everything before it serves.
    fixture.member().start_failing(&["cannot start this member", "is lost", "checksum mismatch"]).await?;
    files::flip(&table, offset, 4)?;
    fixture.start_unharmed(0).await
}

#[tokio::test]
async fn a_missing_wal_segment_is_reported_by_name() -> Result<()> {
    let mut fixture = Fixture::start(1, &[harness::history::WHOLE_LOG]).await?;
    fixture.put_many(0, 40, MIB).await?;
    fixture.member().kill()?;
    let (all, aside) = (segments(&fixture.member().data_dir)?, fixture.path("aside"));
    let [_, second, _, ..] = &all[..] else { bail!("too few segments: {all:?}") };
    fs::rename(second, &aside)?;
    let parts = ["0000000000000002.wal", "is missing between other log segments", "restore the file"];
    fixture.member().start_failing(&parts).await?;
    fs::rename(&aside, second)?;
    fixture.start_unharmed(0).await
}

#[tokio::test]
async fn a_low_limit_of_open_files_gets_a_clear_error() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &[])?;
    let inherited = "exec 5</dev/null 6</dev/null 7</dev/null 8</dev/null && ulimit -n 163";
    for command in ["ulimit -n 10", "ulimit -n 159", inherited] {
        cluster.members[0].wrapper = after_shell(command);
        cluster.members[0].start_failing(&["a member needs at least 160", "ulimit -n"]).await?;
    }
    Ok(())
}

/// A library that lowers the limit of open files when the member binds a socket, which follows its check of the limit.
const LATE_LIMIT: &str = r#"
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>
int bind(int socket, const struct sockaddr *address, socklen_t bytes) {
    rlim_t limit = atol(getenv("LATE_LIMIT"));
    setrlimit(RLIMIT_NOFILE, &(struct rlimit){limit, limit});
    return syscall(SYS_bind, socket, address, bytes);
}
"#;

/// The member runs out of descriptors at each step of its start, as on a machine with a full table of open files.
/// The state store may then open, but not be completely readable.
#[tokio::test]
async fn a_start_with_too_few_file_descriptors_changes_no_data() -> Result<()> {
    /// Below this range no program starts, above it every member serves.
    const DESCRIPTORS: std::ops::Range<usize> = 10..256;
    let mut fixture = Fixture::start(1, &[SMALL_MEMORY]).await?;
    fixture.put_many(0, sized(200, 600), 60_000).await?;
    fixture.member().kill()?;
    let folder = fixture.member().data_dir.join("member");
    let parts =
        || files::tree(&folder).map(|all| all.into_iter().filter(|path| path.parent() == Some(&folder)));
    let before: Vec<_> = parts()?.collect();
    let library = fixture.path("limit.so");
    programs::compile(LATE_LIMIT, &["-shared", "-fPIC"], library.as_ref())?;
    for limit in DESCRIPTORS.step_by(3) {
        let member = fixture.member();
        member.environment =
            vec![("LD_PRELOAD".into(), library.clone()), ("LATE_LIMIT".into(), limit.to_string())];
        member.spawn()?;
        // A member that has started may have no descriptor left for a probe.
        let has_started = eventually("the member ends or starts", async || {
            let has_started = member.log_text()?.contains("ready to serve client requests");
            Ok((has_started || member.has_ended()?).then_some(has_started))
        })
        .await?;
        fixture.member().kill()?;
        // tokio panics if it cannot open the descriptors of a runtime.
        fixture.member().forget_output();
        assert_eq!(parts()?.collect::<Vec<_>>(), before, "with {limit} descriptors, the state was discarded");
        if has_started {
            assert!(limit > DESCRIPTORS.start, "no limit was too low");
            fixture.member().environment.clear();
            return fixture.start_unharmed(0).await;
        }
    }
    bail!("the member does not serve with {} descriptors", DESCRIPTORS.end)
}

fn delete_states(data_dir: &Path) -> Result<()> {
    for entry in fs::read_dir(data_dir.join("member"))? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with("state") {
            fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}

/// The founder's flags name no other member, and its log no longer contains every entry.
#[tokio::test]
async fn a_founding_member_that_lost_its_state_recovers_it_by_snapshot() -> Result<()> {
    let mut fixture = Fixture::start(1, &SHORT_LOG).await?;
    let second = fixture.add_voter().await?;
    fixture.start_unharmed(second).await?;
    fixture.put_many(0, sized(LONG_WRITES, 1_300), LONG_WRITE_BYTES).await?;
    for lost in [0, second] {
        fixture.members[lost].stop().await?;
        delete_states(&fixture.members[lost].data_dir)?;
        fixture.start_unharmed(lost).await?;
        fixture.members[lost].wait_logged(&["applied database snapshot"]).await?;
    }
    Ok(())
}

/// The only member with a state has the shortest log, so it cannot be elected.
#[tokio::test]
async fn two_of_three_members_lose_their_states_and_recover_without_a_leader() -> Result<()> {
    let mut fixture = Fixture::start(3, &SHORT_LOG).await?;
    fixture.put_many(0, LONG_WRITES, LONG_WRITE_BYTES).await?;
    fixture.member().stop().await?;
    fixture.put_many(1, 1, 100).await?;
    fixture.kill_all()?;
    fixture.members[1..].iter().try_for_each(|member| delete_states(&member.data_dir))?;
    fixture.start_all().await?;
    for member in &fixture.members[1..] {
        // If a member has rebuilt its state from its log, the test proves nothing.
        assert_contains(&member.log_text()?, &["has lost its state"]);
    }
    fixture.check_kept(0).await
}
