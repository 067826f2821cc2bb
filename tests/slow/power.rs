//! Simulates power cuts of real processes: all members lose a random part of their unsynced data at the same
//! moment and restart. No acknowledged write may be lost. The variable `QUORATE_SEED` selects the times of
//! the cuts and the lost data.

mod recording;
mod supply;
mod sync_points;
mod tests;
mod undo;
mod workload;

use harness::{
    fixture::SMALL_MEMORY,
    history::{VIOLATION, WHOLE_LOG},
    prelude::*,
};
use nix::sys::signal::Signal;
use rand_chacha::ChaCha8Rng;
use rand_core::{RngCore, SeedableRng};
use std::{fs, os::unix::process::ExitStatusExt, path::PathBuf};
use supply::PowerSupply;
use tokio::time::sleep;
use undo::{CURRENT, Losses, close_notes, create_notes, cut_power, forget_syncs};

/// A small memory budget, so that tables are written and cleaned continuously.
const FLAGS: [&str; 3] = [WHOLE_LOG, "--snapshot-count=1000", SMALL_MEMORY];
/// Number of acknowledged writes before [`Cut::Late`]: more than `--snapshot-count`.
const WRITES: u64 = 1_500;
/// Time from a failed sync to the power cut.
const AFTER_FAILURE: Duration = Duration::from_secs(2);
/// A member exits within this time after a failed sync, or not at all.
const EXIT_LIMIT: Duration = Duration::from_secs(15);
/// Number of clusters with a failed sync. The short form stops as soon as a member has deleted a table.
const CLUSTERS_MAX: u64 = 8;
/// Number of clusters without syncs, of which one must lose data. A cut may leave all data by chance.
const UNSYNCED_CLUSTERS_MAX: usize = 5;

#[tokio::test]
async fn power_cuts_lose_no_acknowledged_write() -> Result<()> {
    cut_repeatedly(false).await
}

#[tokio::test]
async fn power_cuts_lose_no_acknowledged_write_of_encrypted_members() -> Result<()> {
    cut_repeatedly(true).await
}

#[test]
fn a_cut_before_the_first_instruction_of_a_member_changes_nothing() -> Result<()> {
    let root = tempfile::tempdir()?;
    let [disk, undo] = ["disk", "undo"].map(|name| root.path().join(name));
    fs::create_dir(&disk)?;
    create_notes(&undo)?;
    fs::write(disk.join("file"), "synced")?;
    for _ in 0..2 {
        assert_eq!(cut_power(&disk, &undo, &mut random())?, Losses::default());
        assert_eq!(fs::read(disk.join("file"))?, b"synced");
    }
    Ok(())
}

/// A kill may come between any rename and the sync of its directory.
#[tokio::test]
async fn a_start_syncs_the_names_that_a_killed_member_has_left_unsynced() -> Result<()> {
    let (mut cluster, supply) = (Cluster::prepare(Server::Quorate, 1, &[])?, PowerSupply::new()?);
    let member = &mut cluster.members[0];
    attach(member, &supply)?;
    let ([disk, undo], state) = (folders(member), member.data_dir.join("member/state"));
    member.start().await?;
    recording::kill(member, &supply).await?;
    ensure!(close_notes(&undo)?, "the notes cannot be continued after a directory was removed");
    let keyspaces =
        fs::read_dir(state.join("keyspaces"))?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    let above = [state.join("keyspaces"), state.clone(), member.data_dir.join("member")];
    forget_syncs(&undo, &[&keyspaces[..], &above].concat())?;

    member.start().await?;
    recording::kill(member, &supply).await?;
    cut_power(&disk, &undo, &mut nothing_survives())?;
    assert!(!keyspaces.is_empty() && keyspaces.iter().all(|keyspace| keyspace.join(CURRENT).exists()));
    member.check_data()
}

/// The first syncs are those of the disk, the data directory, `member`, the log, and the directory above a separate log.
#[tokio::test]
async fn a_second_start_syncs_the_directories_of_an_interrupted_first_one() -> Result<()> {
    let cases = (1..=4).map(|sync| (sync, false)).chain((1..=5).map(|sync| (sync, true)));
    for (failed_sync, has_wal_dir) in cases {
        let (mut cluster, supply) = (Cluster::prepare(Server::Quorate, 1, &[])?, PowerSupply::new()?);
        let member = &mut cluster.members[0];
        attach(member, &supply)?;
        let [disk, undo] = folders(member);
        if has_wal_dir {
            member.set("--wal-dir", &disk.join("logs/wal").display().to_string());
        }
        supply.fail_at(failed_sync)?;
        member.start_failing(&["cannot sync"]).await?;
        supply.reset()?;
        ensure!(close_notes(&undo)?, "the notes cannot be continued after a directory was removed");
        member.start().await?;
        member.client.set("k", "v").await?;
        recording::kill(member, &supply).await?;
        cut_power(&disk, &undo, &mut nothing_survives())?;
        member.start().await?;
        assert_eq!(member.client.reconnected().value("k").await?, "v", "sync {failed_sync}, {has_wal_dir}");
    }
    Ok(())
}

/// The first number decides how much survives a cut.
fn nothing_survives() -> ChaCha8Rng {
    let mut randoms = (0..).map(ChaCha8Rng::seed_from_u64);
    randoms.find(|random| random.clone().next_u64().is_multiple_of(5)).expect("a seed")
}

/// Shows that the other tests can fail.
#[tokio::test]
async fn a_power_cut_loses_data_with_unsafe_no_fsync() -> Result<()> {
    let mut random = random();
    for _ in 0..UNSYNCED_CLUSTERS_MAX {
        let mut rack = Rack::new(&["--unsafe-no-fsync"], false)?;
        rack.cut(Cut::Late, &mut random).await?;
        if let Err(error) = rack.recover().await {
            let error = format!("{error:#}");
            println!("{error}");
            assert!(reports_lost_data(&error), "an unexpected error");
            return Ok(());
        }
    }
    bail!("no data was lost although nothing was synced")
}

/// Whether an error says that writes are missing, or that a member refuses its data.
fn reports_lost_data(error: &str) -> bool {
    [VIOLATION, "has ended;"].iter().any(|part| error.contains(part))
}

fn random() -> ChaCha8Rng {
    ChaCha8Rng::seed_from_u64(harness::seed())
}

/// The first cluster counts the syncs of a run. In each later cluster one of these syncs fails. The cluster
/// loses power after that, and once more at a random time. [`sync_points`] has the cuts during a sync.
async fn cut_repeatedly(is_encrypted: bool) -> Result<()> {
    let (mut random, mut rack, start) = (random(), Rack::new(&[], is_encrypted)?, Instant::now());
    let mut losses = rack.cut(Cut::Late, &mut random).await?;
    let (syncs, run_time) = (rack.supply.syncs()?, start.elapsed());
    rack.recover().await?;
    let clusters = sized(1, CLUSTERS_MAX);
    for number in 0..CLUSTERS_MAX {
        if number >= clusters && losses.tables_removed > 0 {
            break;
        }
        // Distributes the failures evenly over all syncs.
        let sync = (syncs * (2 * (number % clusters) + 1) / (2 * clusters)).max(1);
        let mut rack = Rack::new(&[], is_encrypted)?;
        for cut in [Cut::AfterFailure(sync), Cut::After(run_time * (random.next_u32() % 1000) / 1000)] {
            losses.add(rack.cut(cut, &mut random).await.with_context(|| format!("the cut {cut:?}"))?);
        }
        rack.recover().await?;
    }
    assert!(losses.any(), "no cut has lost unsynced data");
    assert!(
        losses.renames_seen > 0,
        "no rename to {CURRENT:?} was seen: some file operations are not observed"
    );
    assert!(losses.tables_removed > 0, "no cut can have hit the deletion of tables");
    Ok(())
}

/// Time of a power cut.
#[derive(Clone, Copy, Debug)]
enum Cut {
    /// The sync with this number, counted over all members, fails. Its member exits and restarts, and the
    /// power is cut [`AFTER_FAILURE`] later.
    AfterFailure(u64),
    /// At this time after the start of the members.
    After(Duration),
    /// After [`WRITES`], and some seconds more in the long form.
    Late,
}

/// Members on simulated disks with one power supply, and their clients.
struct Rack {
    cluster: Cluster,
    history: History,
    supply: PowerSupply,
}

impl Rack {
    /// Starts the clients, but not the members.
    fn new(flags: &[&str], is_encrypted: bool) -> Result<Self> {
        let mut cluster = Cluster::prepare(Server::Quorate, 3, &[&FLAGS, flags].concat())?;
        if is_encrypted {
            cluster.encrypt()?;
        }
        let supply = PowerSupply::new()?;
        for member in &mut cluster.members {
            attach(member, &supply)?;
        }
        // The values are large enough to be compressed, and to give the cleaner work.
        let history = History::record(
            &cluster,
            Mix { writers: sized(16, 32), value_bytes: sized(1_024, 2_048), ..Mix::sized() },
        );
        Ok(Self { cluster, history, supply })
    }

    /// Starts all members, cuts their power, and removes data that a power cut may lose.
    async fn cut(&mut self, cut: Cut, random: &mut ChaCha8Rng) -> Result<Losses> {
        let Self { cluster: Cluster { members, .. }, history, supply } = self;
        match cut {
            Cut::After(_) | Cut::Late => supply.reset()?,
            Cut::AfterFailure(sync) => supply.fail_at(sync)?,
        }
        members.iter_mut().try_for_each(Member::spawn)?;
        let mut losses = Losses::default();
        let ended = async || Ok(members.iter().position(|member| member.has_ended().unwrap_or(true)));
        match cut {
            Cut::After(time) => sleep(time).await,
            Cut::Late => {
                history.progress(WRITES / 3).await?;
                // With a v2 key in the journal, a defragmentation writes and deletes tables. No history has that key.
                let client = &members[0].client;
                let url = format!("http://{}/v2/keys/key?value=1", client.address);
                eventually("a v2 key is written", async || {
                    Ok(client.agent.put(&url).send_empty()?.status().is_success())
                })
                .await?;
                history.progress(WRITES / 3).await?;
                client.maintenance().defragment(DefragmentRequest {}).await?;
                history.progress(WRITES / 3).await?;
                sleep(Duration::from_secs(sized(0, 7))).await;
            }
            Cut::AfterFailure(sync) => {
                eventually("a sync fails", async || Ok(supply.syncs()? >= sync)).await?;
                // If the failed sync concerned a file that was only being prepared, the member continues
                // without it.
                if let Ok(member) = eventually_within(EXIT_LIMIT, "a member exits", ended).await {
                    let [disk, undo] = folders(&members[member]);
                    members[member].wait_end().await?;
                    history.recorder.end_incarnation(member);
                    history.recorder.fault("failed sync");
                    if !close_notes(&undo)? {
                        losses.add(cut_power(&disk, &undo, random)?);
                    }
                    members[member].spawn()?;
                }
                sleep(AFTER_FAILURE).await;
            }
        }
        members.iter().try_for_each(|member| member.signal(Signal::SIGKILL))?;
        history.recorder.fault("power cut");
        for (index, member) in members.iter_mut().enumerate() {
            let status = member.wait_end().await?;
            history.recorder.end_incarnation(index);
            let is_cut = status.signal() == Some(Signal::SIGKILL as i32);
            ensure!(is_cut, "{} exited with {status} before the cut; {}", member.name, member.last_lines());
            let [disk, undo] = folders(member);
            losses.add(cut_power(&disk, &undo, random)?);
        }
        println!("{cut:?}: {losses:?}");
        Ok(losses)
    }

    /// Starts the members after the last cut, and checks the history.
    async fn recover(mut self) -> Result<()> {
        self.supply.reset()?;
        self.cluster.start_all().await?;
        self.history.progress(sized(100, 500)).await?;
        self.history.check(&mut self.cluster).await.map(drop)
    }
}

/// Puts a member without data on a simulated disk of its own.
fn attach(member: &mut Member, supply: &PowerSupply) -> Result<()> {
    member.data_dir.push("data");
    member.set("--data-dir", &member.data_dir.display().to_string());
    let [disk, undo] = folders(member);
    fs::create_dir(&disk)?;
    create_notes(&undo)?;
    member.environment = supply.environment(&disk, &undo);
    Ok(())
}

/// The simulated disk of a member, and the folder of the notes about its unsynced changes.
fn folders(member: &Member) -> [PathBuf; 2] {
    let disk = member.data_dir.parent().expect("the data directory is on a disk");
    [disk.to_owned(), disk.with_extension("undo")]
}
