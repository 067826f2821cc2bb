//! Damaged, missing and foreign files, and full disks.

use super::{
    Claim, Fixture, Outcome, ended, rejected, require, require_parts, start::files, wait_logged,
    wait_logged_for,
};
use crate::harness::{
    files::{self, copy},
    small_disk::SmallDisk,
};
use std::{
    collections::BTreeMap,
    error::Error,
    fs,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

pub const CLAIMS: &[Claim] = &[
    ("damage after the last WAL record loses no acknowledged write", damaged_tail),
    ("damaged synced WAL records are reported with file and offset", damaged_record),
    ("a flipped bit in any file is reported or harmless", flipped_bits),
    ("a missing WAL segment is reported by name", missing_segment),
    ("a newer WAL format is rejected", newer_log_format),
    ("a newer format of the state store is rejected", newer_state_format),
    ("a state store without its WAL is rejected", missing_log),
    ("a first start without disk space names the data directory", no_room_to_start),
    ("a member that reaches a file size limit exits without data loss", file_size_limit),
    ("a member on a full disk exits without data loss", full_disk),
    ("a full disk of the state store is reported by name", full_disk_under_the_state),
    ("a snapshot that fills the disk is retried once there is space", full_disk_in_a_snapshot),
    ("a member starts and serves on a disk of 96 MiB", small_disk),
    ("an unwritable audit log blocks no request, and lost lines are counted", full_audit_log),
    ("a WAL without its beginning is rejected unchanged", log_without_front),
    ("a truncated WAL segment is rejected unchanged", short_segment),
    ("a WAL directory may contain lost+found", lost_and_found),
];

const MIB: u64 = 1 << 20;
/// Offsets of the two preamble copies in a WAL segment, and of the version and the checksummed part in a
/// preamble (`quorate_core::wal`).
const PREAMBLE_COPIES: [u64; 2] = [0, 4096];
const VERSION_AT: usize = 8;
const PREAMBLE_CHECKED: usize = 32;

fn open(path: &Path) -> std::io::Result<fs::File> {
    fs::File::options().read(true).write(true).open(path)
}

pub(super) fn flip(path: &Path, offset: u64) -> std::io::Result<()> {
    files::flip(path, offset, 4)
}

/// WAL segments of a member, oldest first.
pub(super) fn segments(data_dir: &Path) -> Result<Vec<PathBuf>, Box<dyn Error>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(data_dir.join("member/wal"))? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "wal") {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

fn name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Offset of the zeros at the end of a file.
pub(super) fn content_end(bytes: &[u8]) -> u64 {
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |at| at as u64 + 1)
}

fn damaged_tail() -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    let garbage: Vec<u8> = (1..=255).cycle().take(5_000).collect();
    let damages: [(&str, &[u8]); 3] =
        [("one bit", &garbage[..1]), ("half a sector", &garbage[..256]), ("more than a block", &garbage)];
    for (what, bytes) in damages {
        fixture.put_many(0, 20, 100)?;
        fixture.member().kill()?;
        let newest = segments(&fixture.member().data_dir)?.pop().ok_or("no segment")?;
        // A record may end with up to seven padding zeros.
        let behind = content_end(&fs::read(&newest)?).next_multiple_of(8) + 64;
        open(&newest)?.write_all_at(bytes, behind)?;
        fixture.start_unharmed(0).map_err(|error| format!("{what} at {behind}: {error}"))?;
    }
    // Bytes after the preallocated length of the segment.
    fixture.member().kill()?;
    let newest = segments(&fixture.member().data_dir)?.pop().ok_or("no segment")?;
    let length = fs::metadata(&newest)?.len();
    open(&newest)?.write_all_at(&garbage, length)?;
    fixture.start_unharmed(0).map_err(|error| format!("after the end of the file: {error}"))?;
    // Writes after the damaged area must be recoverable, too.
    fixture.member().kill()?;
    fixture.start_unharmed(0)
}

fn damaged_record() -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    fixture.put_many(0, 200, 100)?;
    fixture.member().kill()?;
    let first = segments(&fixture.member().data_dir)?.remove(0);
    let bytes = fs::read(&first)?;
    let key = b"key 000005";
    let at = bytes
        .windows(key.len())
        .position(|window| window == key)
        .ok_or("the WAL does not contain the fifth put")? as u64;
    flip(&first, at)?;
    let text = rejected(fixture.member(), &[&name(&first), "corrupt at offset", "etcdctl member remove"])?;
    let offset: u64 = text
        .split_once("corrupt at offset ")
        .and_then(|(_, rest)| rest.split(|character: char| !character.is_ascii_digit()).next()?.parse().ok())
        .ok_or("no offset")?;
    require(offset <= at && at - offset < 512, || {
        format!("the flipped byte is at {at}, the message says {offset}")
    })?;
    require(fs::read(&first)?.len() == bytes.len(), || "the damaged segment was truncated".into())?;
    flip(&first, at)?;
    fixture.start_unharmed(0)
}

/// The path of a file with its digits replaced, as a name for its kind.
fn kind(path: &Path, data_dir: &Path) -> String {
    let relative = path.strip_prefix(data_dir).unwrap_or(path).display().to_string();
    relative.chars().map(|character| if character.is_ascii_digit() { '#' } else { character }).collect()
}

fn flipped_bits() -> Outcome {
    let mut fixture = Fixture::new(1, &["--snapshot-count", "50"])?;
    // Enough data for tables; newer rows are in the store's journal.
    fixture.put_many(0, 300, 100)?;
    fixture.put_many(0, 120, MIB as usize)?;
    fixture.put_many(0, 20, 100)?;
    // A compaction moves rows into new tables. Moved rows are in no log, only in the store.
    fixture.compact()?;
    fixture.put_many(0, 60, 100)?;
    fixture.member().kill()?;
    let data_dir = fixture.member().data_dir.clone();
    let good = fixture.cluster.folder().join("good");
    copy(&data_dir, &good)?;
    // The largest file of each kind, because it contains the most data.
    let mut kinds: BTreeMap<String, (u64, PathBuf)> = BTreeMap::new();
    for path in files(&data_dir)?.into_keys() {
        let (kind, length) = (kind(&path, &data_dir), fs::metadata(&path)?.len());
        // Temporary files and lock files contain no data.
        if !kind.ends_with(".tmp") && !kind.to_ascii_lowercase().ends_with("lock") && length > 0 {
            let largest = kinds.entry(kind).or_default();
            *largest = (length, path).max(std::mem::take(largest));
        }
    }
    for needed in ["wal/", "state/#.jnl", "/tables/", "/current", "/v#", "state/version", "state/synced"] {
        require(kinds.keys().any(|kind| kind.contains(needed)), || {
            format!("no file of kind {needed}: {kinds:?}")
        })?;
    }
    let mut wrong = Vec::new();
    for (kind, (_, path)) in kinds {
        // The previous start may have renamed files.
        copy(&good, &data_dir)?;
        let end = content_end(&fs::read(&path)?);
        for offset in [1, end / 4, end / 2, end / 4 * 3, end.saturating_sub(2)] {
            copy(&good, &data_dir)?;
            flip(&path, offset)?;
            if let Err(error) = rejected_or_harmless(&mut fixture) {
                wrong.push(format!("{kind} at {offset} of {end}: {error}"));
            }
        }
    }
    copy(&good, &data_dir)?;
    fixture.start_unharmed(0)?;
    require(wrong.is_empty(), || wrong.join("\n    "))
}

/// Starts a member with damaged files. The member must either exit with an error or return every acknowledged
/// value.
fn rejected_or_harmless(fixture: &mut Fixture) -> Outcome {
    fixture.member().start()?;
    if fixture.member().wait_ready_or_end()? {
        let kept = fixture.check_kept(0);
        fixture.member().kill()?;
        return kept;
    }
    ended(fixture.member(), &["this member"])?;
    Ok(())
}

fn missing_segment() -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    fixture.put_many(0, 170, MIB as usize)?;
    fixture.member().kill()?;
    let all = segments(&fixture.member().data_dir)?;
    require(all.len() >= 3, || format!("only {} segments", all.len()))?;
    let aside = fixture.cluster.folder().join("aside");
    fs::rename(&all[1], &aside)?;
    rejected(
        fixture.member(),
        &[&name(&all[1]), "is missing between other log segments", "restore the file"],
    )?;
    fs::rename(&aside, &all[1])?;
    fixture.start_unharmed(0)
}

fn newer_log_format() -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    fixture.member().kill()?;
    let first = segments(&fixture.member().data_dir)?.remove(0);
    let set_version = |version: u8| -> Outcome {
        let file = open(&first)?;
        for copy in PREAMBLE_COPIES {
            let mut preamble = [0; PREAMBLE_CHECKED];
            file.read_exact_at(&mut preamble, copy)?;
            preamble[VERSION_AT] = version;
            file.write_all_at(&preamble, copy)?;
            file.write_all_at(&crc32c::crc32c(&preamble).to_le_bytes(), copy + PREAMBLE_CHECKED as u64)?;
        }
        Ok(())
    };
    set_version(2)?;
    rejected(
        fixture.member(),
        &[&name(&first), "format version 2", "start the release that wrote the file"],
    )?;
    set_version(1)?;
    fixture.start_unharmed(0)
}

fn newer_state_format() -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    fixture.member().kill()?;
    let version = fixture.member().data_dir.join("member/state/version");
    let good = fs::read(&version)?;
    let mut newer = good.clone();
    *newer.last_mut().ok_or("the version file is empty")? = 200;
    fs::write(&version, newer)?;
    rejected(fixture.member(), &["state", "unknown format"])?;
    fs::write(&version, good)?;
    fixture.start_unharmed(0)
}

fn missing_log() -> Outcome {
    let mut fixture = Fixture::new(1, &["--snapshot-count", "10"])?;
    fixture.put_many(0, 100, 100)?;
    fixture.member().kill()?;
    let (wal, aside) = (fixture.member().data_dir.join("member/wal"), fixture.cluster.folder().join("aside"));
    fs::rename(&wal, &aside)?;
    rejected(
        fixture.member(),
        &["has no write-ahead log", "data that this member has acknowledged is lost"],
    )?;
    fs::remove_dir_all(&wal)?;
    fs::rename(&aside, &wal)?;
    fixture.start_unharmed(0)
}

fn log_without_front() -> Outcome {
    damaged_log(|path| open(path)?.write_all_at(&[0; 8 << 10], 0))
}

fn short_segment() -> Outcome {
    [0, 100, 5_000, 70_000]
        .into_iter()
        .try_for_each(|length| damaged_log(move |path| open(path)?.set_len(length)))
}

/// A member with a damaged log must exit with an error, keep every file unchanged, and recover completely
/// once the log is restored.
fn damaged_log(damage: impl Fn(&Path) -> std::io::Result<()>) -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    fixture.put_many(0, 50, 1_000)?;
    fixture.member().kill()?;
    let path = segments(&fixture.member().data_dir)?.remove(0);
    let good = fs::read(&path)?;
    damage(&path)?;
    let damaged = fs::read(&path)?;
    for _ in 0..2 {
        rejected(fixture.member(), &[&name(&path), "this member", "remove"])?;
        require(fs::read(&path)? == damaged, || "the damaged log was changed".into())?;
    }
    fs::write(&path, good)?;
    fixture.start_unharmed(0)
}

fn lost_and_found() -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    let mut single = fixture.cluster.single_member("single")?;
    let wal = fixture.cluster.folder().join("own");
    fs::create_dir_all(wal.join("lost+found"))?;
    single.set("--wal-dir", wal.to_str().ok_or("not UTF-8")?);
    single.start()?;
    single.wait_ready()?;
    single.kill()?;
    single.start()?;
    single.wait_ready()?;
    fixture.check_unharmed(&[0])
}

fn no_room_to_start() -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    let mut single = fixture.cluster.single_member("single")?;
    single.wrapper = vec!["prlimit".into(), format!("--fsize={}", 8 * MIB)];
    let folder = single.data_dir.display().to_string();
    rejected(&mut single, &[&folder, "File too large"])?;
    // An unfinished first start does not prevent a later one.
    single.wrapper.clear();
    single.start()?;
    single.wait_ready()?;
    fixture.check_unharmed(&[0])
}

fn file_size_limit() -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    fixture.member().kill()?;
    let first = segments(&fixture.member().data_dir)?.remove(0);
    fixture.member().wrapper = vec!["prlimit".into(), format!("--fsize={}", 8 * MIB)];
    fixture.start_unharmed(0)?;
    fixture.put_until_rejected(MIB as usize / 4)?;
    ended(
        fixture.member(),
        &["cannot write the log any more", &first.display().to_string(), "File too large"],
    )?;
    fixture.member().wrapper.clear();
    fixture.start_unharmed(0)
}

fn full_audit_log() -> Outcome {
    let mut fixture = Fixture::new(1, &["--audit-log=/dev/full"])?;
    wait_logged(fixture.member(), &["cannot write the audit log", "No space left on device"])?;
    fixture.check_unharmed(&[0])?;
    let url = format!("http://{}/metrics", fixture.member().client);
    let metrics = ureq::get(&url).call()?.body_mut().read_to_string()?;
    let lost = metrics
        .lines()
        .find_map(|line| line.strip_prefix("quorate_audit_lines_lost_total ")?.parse::<u64>().ok());
    require(lost.is_some_and(|lost| lost > 0), || format!("lost: {lost:?}"))
}

fn full_disk() -> Outcome {
    for mebibytes in [16, 160] {
        let mut fixture = Fixture::new(1, &[])?;
        let folder = fixture.cluster.folder().join("small");
        let disk = SmallDisk::mount(&folder, mebibytes)?;
        let mut small = fixture.cluster.single_member("single")?;
        small.set("--data-dir", folder.join("data").to_str().ok_or("not UTF-8")?);
        small.wrapper = disk.enter();
        if mebibytes < 64 {
            // The disk is too small for the first WAL segment.
            rejected(&mut small, &[&folder.display().to_string(), "No space left on device"])?;
            fixture.check_unharmed(&[0])?;
            continue;
        }
        let healthy = fixture.cluster.members.remove(0);
        fixture.acknowledged.clear();
        fixture.cluster.members.push(small);
        fixture.start_unharmed(0)?;
        fixture.put_until_rejected(MIB as usize)?;
        require(!fixture.acknowledged.is_empty(), || {
            "nothing was acknowledged before the disk was full".into()
        })?;
        let text = ended(fixture.member(), &[&folder.display().to_string(), "No space left on device"])?;
        require_parts(&text, &["this member stops"])?;
        // The disk is still full: the member must exit with an error again, or return every acknowledged
        // value.
        rejected_or_harmless(&mut fixture)?;
        disk.resize(&folder, 1024)?;
        fixture.start_unharmed(0)?;
        fixture.member().kill()?;
        drop(healthy);
    }
    Ok(())
}

fn full_disk_under_the_state() -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    let folder = fixture.cluster.folder().join("small");
    let disk = SmallDisk::mount(&folder, 96)?;
    let mut small = fixture.cluster.single_member("single")?;
    small.set("--data-dir", folder.join("data").to_str().ok_or("not UTF-8")?);
    small.set("--wal-dir", fixture.cluster.folder().join("roomy").to_str().ok_or("not UTF-8")?);
    small.wrapper = disk.enter();
    let healthy = fixture.cluster.members.remove(0);
    fixture.acknowledged.clear();
    fixture.cluster.members.push(small);
    fixture.start_unharmed(0)?;
    fixture.put_until_rejected(MIB as usize)?;
    ended(
        fixture.member(),
        &[&folder.display().to_string(), "No space left on device", "this member stops"],
    )?;
    disk.resize(&folder, 1024)?;
    fixture.start_unharmed(0)?;
    fixture.member().kill()?;
    drop(healthy);
    Ok(())
}

/// Longer than a leader keeps log entries for an unreachable member.
const ABSENT: Duration = Duration::from_secs(12);
const SNAPSHOT_LIMIT: Duration = Duration::from_secs(60);

fn full_disk_in_a_snapshot() -> Outcome {
    let mut fixture = Fixture::new(3, &["--snapshot-count=10", "--snapshot-catchup-entries=5"])?;
    fixture.put_many(0, 30, MIB as usize)?;
    fixture.cluster.members[2].kill()?;
    let since = Instant::now();
    let folder = fixture.cluster.folder().join("small");
    let disk = SmallDisk::mount(&folder, 1024)?;
    let (data, moved) = (fixture.cluster.members[2].data_dir.clone(), folder.join("data"));
    let enter = disk.enter();
    let script = "mkdir -p $1/member && cp -a $0/member/[ks]* $1/member && du -sm $1 | cut -f1";
    let output = Command::new(&enter[0])
        .args(&enter[1..])
        .args(["sh", "-c", script])
        .arg(&data)
        .arg(&moved)
        .output()?;
    let used: u64 = String::from_utf8_lossy(&output.stdout).trim().parse()?;
    // Leaves room for a part of the snapshot.
    disk.resize(&folder, used + 12)?;
    let member = &mut fixture.cluster.members[2];
    member.set("--wal-dir", data.join("member/wal").to_str().ok_or("not UTF-8")?);
    member.set("--data-dir", moved.to_str().ok_or("not UTF-8")?);
    member.wrapper = enter;
    fixture.put_many(0, 50, 1_000)?;
    while since.elapsed() < ABSENT {
        fixture.put_many(0, 1, 1_000)?;
    }
    fixture.put_many(0, 50, 1_000)?;
    fixture.cluster.members[2].start()?;
    wait_logged_for(
        &fixture.cluster.members[2],
        &["could not store a database snapshot", "No space left on device"],
        SNAPSHOT_LIMIT,
    )?;
    disk.resize(&folder, 1024)?;
    wait_logged_for(&fixture.cluster.members[2], &["applied database snapshot"], SNAPSHOT_LIMIT)?;
    fixture.cluster.members[2].wait_ready()?;
    fixture.check_unharmed(&[0, 1, 2])?;
    fixture.cluster.members[2].kill()
}

fn small_disk() -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    let folder = fixture.cluster.folder().join("small");
    let disk = SmallDisk::mount(&folder, 96)?;
    let mut small = fixture.cluster.single_member("single")?;
    small.set("--data-dir", folder.join("data").to_str().ok_or("not UTF-8")?);
    small.wrapper = disk.enter();
    let healthy = fixture.cluster.members.remove(0);
    fixture.acknowledged.clear();
    fixture.cluster.members.push(small);
    for _ in 0..2 {
        fixture.start_unharmed(0)?;
        fixture.put_many(0, 50, 10_000)?;
        fixture.member().kill()?;
    }
    drop(healthy);
    Ok(())
}
