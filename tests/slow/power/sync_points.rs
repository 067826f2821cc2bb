//! Cuts the power at the sync points of one recorded run. After each cut, the start-up code of a member opens
//! the remaining files in this process, and its state is compared with a model.

use super::{
    recording::{Acknowledged, DATA, Life, Recording},
    undo::{Losses, NOTES, Rewinder},
    workload::Workload,
};
use harness::{prelude::*, random::Random};
use quorate_config::{
    identity::Founding,
    memory::{BUDGET_LEAST_BYTES, MemoryBudget},
};
use quorate_core::{
    command::Range,
    kv::mvcc::KeyValue,
    machine::{MachineEffect, MachineInput, View, verify},
    types::{ClusterId, KeyRange, MemberId, Revision},
};
use quorate_node::{
    startup::recover::{Flags, recover},
    storage::{aside::Reason, data_dir::DataDir, state::FjallReader},
};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use std::{collections::BTreeSet, fs, path::Path};
use tempfile::TempDir;

/// Number of sync points that the short form visits.
const SAMPLE: usize = 8;
/// The workload of the short form ends before this revision.
const SHORT_END: i64 = 42;
/// The beginning of the error if a cut has lost data, or prevents the start.
const BROKEN: &str = "the member does not survive a power cut";

/// The long form writes enough to reuse segments of the log, and to replace a journal of fjall.
#[tokio::test]
async fn a_founder_survives_power_cuts_at_its_sync_points() -> Result<()> {
    record_and_cut(Life::Founder, sized(SHORT_END, 300)).await
}

#[tokio::test]
async fn an_encrypted_joiner_survives_power_cuts_at_its_sync_points() -> Result<()> {
    record_and_cut(Life::Joiner, sized(SHORT_END, 60)).await
}

/// Shows that the other tests can fail, and that a failure replays.
#[tokio::test]
async fn a_member_without_syncs_fails_at_the_same_sync_point_twice() -> Result<()> {
    let (folder, seed) = (TempDir::new()?, harness::seed());
    let recording = Recording::at(folder.path());
    recording.record(Life::UnsyncedFounder, &Workload::new(seed), SHORT_END).await?;
    let failure = || cut(&recording, seed, Points::All).expect_err("no data was lost").to_string();
    let first = failure();
    assert_contains(&first, &[BROKEN]);
    assert_eq!(first, failure());
    Ok(())
}

async fn record_and_cut(life: Life, end: i64) -> Result<()> {
    let seed = harness::seed();
    if let Some(folder) = std::env::var_os("QUORATE_RECORDING") {
        let points = harness::variable("QUORATE_SYNC_POINT")?.map_or(Points::All, Points::One);
        return cut(&Recording::at(Path::new(&folder)), seed, points).map(drop);
    }
    let folder = TempDir::with_prefix("quorate-recording-")?;
    let recording = Recording::at(folder.path());
    recording.record(life, &Workload::new(seed), end).await?;
    // The recording outlives an error or a panic.
    let folder = folder.keep();
    println!("to replay a failure, set QUORATE_RECORDING={} QUORATE_SEED={seed}", folder.display());
    let losses = cut(&recording, seed, sized(Points::Sample, Points::All))?;
    assert!(losses.renames_seen > 0, "some file operations are not observed");
    assert!(losses.tables_removed > 0, "no cut can have hit the deletion of tables");
    Ok(fs::remove_dir_all(folder)?)
}

/// The sync points to visit.
#[derive(Clone, Copy, Debug)]
enum Points {
    All,
    /// At equal distances, and the first one after the deletion of a table.
    Sample,
    One(u64),
}

/// Visits sync points from the last to the first. The losses depend only on the seed and on the sync point.
fn cut(recording: &Recording, seed: u64, points: Points) -> Result<Losses> {
    let (scratch, notes) = (TempDir::new()?, fs::read(recording.undo.join(NOTES))?);
    let [copies, disk] = ["copies", "disk"].map(|name| scratch.path().join(name));
    let mut rewinder = Rewinder::new(&recording.disk, &recording.undo, &notes, &copies)?;
    let (positions, acknowledged) = (rewinder.sync_points(), recording.acknowledged()?);
    let (count, distance) = (positions.len(), positions.len().div_ceil(SAMPLE));
    let (first, step) = match points {
        Points::All => (0, 1),
        Points::Sample => (Random::new(seed, 0).below(distance as u64) as usize, distance),
        Points::One(point) => (point as usize, count),
    };
    ensure!(first < count, "QUORATE_SYNC_POINT must be below {count}");
    let master_keys = Some(recording.master_keys.as_path()).filter(|path| path.exists());
    let (workload, mut all_losses) = (Workload::new(seed), Losses::default());
    let mut visited: BTreeSet<_> = (first..count).step_by(step).collect();
    if let (Points::Sample, Some(removal)) = (points, rewinder.first_table_removal()) {
        visited.insert(positions.partition_point(|position| *position <= removal));
    }
    for point in visited.into_iter().rev() {
        rewinder.rewind(positions[point])?;
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        random.set_stream(point as u64);
        let losses = rewinder.cut_power(&disk, &mut random)?;
        let place = format!("QUORATE_SYNC_POINT={point} of {count}: {losses:?}");
        println!("{place}");
        let required = acknowledged.iter().rfind(|state| state.position <= positions[point]);
        start(&disk.join(DATA), master_keys, &workload, required.copied().unwrap_or_default())
            .with_context(|| format!("{BROKEN} at {place}"))?;
        fs::remove_dir_all(&disk)?;
        all_losses.add(losses);
    }
    Ok(all_losses)
}

/// Opens a data directory as a member does, applies the whole log, and checks the state.
fn start(root: &Path, master_keys: Option<&Path>, workload: &Workload, required: Acknowledged) -> Result<()> {
    let mut directory = DataDir::open(root, None)?;
    directory.unlock(master_keys)?;
    // Counts only if the first write of the log is lost.
    let members = vec![(MemberId(1), vec!["http://localhost:2380".to_owned()])];
    let founding = Ok(Founding { cluster: ClusterId(1), member: MemberId(1), members });
    let flags = Flags { founding, discover: None, join: None };
    let mut member = recover(&directory, &flags, MemoryBudget::of_process(Some(BUDGET_LEAST_BYTES)))?;
    // A young log could rebuild a lost store, and so hide the loss.
    let aside = Reason::Damaged.folders(&root.join("member"));
    ensure!(required.revision == 0 || aside.is_empty(), "the state store was given up as damaged");
    verify(&member.store.reader(), &mut |_| {}).map_err(anyhow::Error::msg)?;
    let mut effects = Vec::new();
    member.machine.bootstrap(member.bootstrap);
    member.machine.step(MachineInput::Apply(member.log.entries.as_slice().into()), &mut effects);
    member.machine.flush(&mut effects);
    for effect in effects {
        if let MachineEffect::Fatal(reason) = effect {
            bail!("the log cannot be applied: {reason}");
        }
    }
    member.machine.check();
    let view = member.machine.view();
    compare_with_model(&view, workload, required)
}

fn compare_with_model(view: &View<FjallReader>, workload: &Workload, required: Acknowledged) -> Result<()> {
    let (oldest, newest) = (view.compact_revision().max(Revision(1)), view.revision());
    let is_complete = newest.0 >= required.revision && Some(oldest.0) >= required.compact_revision;
    ensure!(is_complete, "the store has the revisions {oldest} to {newest}, but needs {required:?}");
    for revision in [oldest, newest] {
        let range = KeyRange { key: message::bytes(message::OPEN), end: message::bytes(message::OPEN) };
        let reply = view.range(&Range { range, revision, ..Range::default() });
        let reply = reply.map_err(|error| anyhow!("revision {revision} cannot be read: {error:?}"))?;
        let found: Option<Vec<KeyValue>> = reply.kvs.iter().map(|kv| kv.decode()).collect();
        let [found, expected] = [found.context("a key cannot be decoded")?, workload.keys_at(revision)];
        if found != expected {
            bail!("revision {revision} has {:?} instead of {:?}", describe(&found), describe(&expected));
        }
    }
    Ok(())
}

/// Shows checksums in place of values.
fn describe(keys: &[KeyValue]) -> Vec<KeyValue> {
    keys.iter()
        .map(|kv| KeyValue { value: crc32c::crc32c(&kv.value).to_string().into(), ..kv.clone() })
        .collect()
}
