//! Bit flips on running members. Flips in memory, where no checksum protects data, are made by this test
//! through `/proc/PID/mem`: it searches the memory of the process for known values.

use super::{
    Claim, Fixture, Outcome, REQUEST_LIMIT,
    disk::{self, content_end, segments},
    members, require,
    start::files,
    wait_logged_for,
};
use crate::harness::process::{Member, metric};
use nix::{sys::stat::Mode, unistd::mkfifo};
use quorate_web::proto::etcdserverpb::{
    HashKvRequest, LeaseGrantRequest, PutRequest, RangeRequest, lease_client::LeaseClient,
    maintenance_client::MaintenanceClient,
};
use std::{
    error::Error,
    fs::{self, File},
    os::unix::fs::FileExt,
    path::Path,
    time::{Duration, Instant},
};
use tonic::transport::{Channel, Endpoint};

pub const CLAIMS: &[Claim] = &[
    ("a flipped bit in the index of one member is detected and repaired", index),
    ("a flipped bit in a cached value of one member is detected and repaired", value),
    ("all members are replaced while one of them waits for its repair", replaced_during_repair),
    ("corrupt tables of one member are detected and repaired", tables),
    ("a corrupt WAL segment is detected and replaced while the member runs", log),
];

const MEMBERS: [usize; 3] = [0, 1, 2];
const CORRUPT_MEMBER: usize = 1;
/// Makes members compare all keys every second.
const FLAGS: [&str; 2] = ["--corrupt-check-time", "1s"];
/// A value that does not occur in memory by chance.
const LEASE: i64 = 0x5eed_1e55_0a7e_d00d;
/// Members compare their applied state at intervals of at most this number of entries.
const COMPARED_AFTER: usize = 4_096;
const DIFFERS: &str = "the state of this member differs from a quorum";
const REPAIRED: &str = "applied database snapshot";
const REPAIR_LIMIT: Duration = Duration::from_secs(60);
const KEY: &[u8] = b"rot";
/// Number of bytes searched at a time.
const WINDOW: usize = 1 << 20;
/// Half of the maximum size of a pattern that is searched.
const NEIGHBOURS: usize = 48;

/// Calls `find` with each piece of the writable memory of a process, and flips the lowest bit at every
/// returned position. Pieces overlap by `NEIGHBOURS` at both ends. Returns the number of flipped bits.
fn flip(member: &Member, find: impl Fn(&[u8]) -> Vec<usize>) -> Result<usize, Box<dyn Error>> {
    let pid = member.pid().ok_or("the member does not run")?;
    let memory = File::options().read(true).write(true).open(format!("/proc/{pid}/mem"))?;
    let mut places = std::collections::BTreeSet::new();
    for line in fs::read_to_string(format!("/proc/{pid}/maps"))?.lines() {
        let mut fields = line.split_whitespace();
        let (Some(range), Some(access)) = (fields.next(), fields.next()) else { continue };
        let Some((start, end)) = range.split_once('-').filter(|_| access.starts_with("rw")) else { continue };
        let (start, end) = (u64::from_str_radix(start, 16)?, u64::from_str_radix(end, 16)?);
        for from in (start..end).step_by(WINDOW - 2 * NEIGHBOURS) {
            let mut piece = vec![0; WINDOW.min(usize::try_from(end - from)?)];
            // Memory that was freed meanwhile cannot be read.
            if memory.read_exact_at(&mut piece, from).is_ok() {
                places.extend(find(&piece).into_iter().map(|at| from + at as u64));
            }
        }
    }
    for at in &places {
        let mut byte = [0];
        memory.read_exact_at(&mut byte, *at)?;
        memory.write_all_at(&[byte[0] ^ 1], *at)?;
    }
    Ok(places.len())
}

/// Positions of a key's version in the index. An index entry has these varints next to each other: the
/// version, the distance between mod and create revision, and the lease.
fn in_index(piece: &[u8], create: i64, modified: i64, version: i64) -> Vec<usize> {
    let mut packed = Vec::new();
    for number in [version, modified - create, LEASE] {
        prost::encoding::encode_varint(number.cast_unsigned(), &mut packed);
    }
    positions(piece, &packed)
}

fn positions(piece: &[u8], wanted: &[u8]) -> Vec<usize> {
    piece
        .windows(wanted.len())
        .enumerate()
        .filter(|(_, window)| *window == wanted)
        .map(|(at, _)| at)
        .collect()
}

impl Fixture {
    fn channel(&self, member: usize) -> Result<Channel, Box<dyn Error>> {
        let _entered = self.runtime.enter();
        Ok(Endpoint::from_shared(format!("http://{}", self.cluster.members[member].client))?
            .timeout(REQUEST_LIMIT)
            .connect_lazy())
    }

    fn put_marked(&mut self, value: &[u8], lease: i64) -> Outcome {
        let mut client = self.client(0)?;
        let put = PutRequest {
            key: KEY.to_vec().into(),
            value: value.to_vec().into(),
            lease,
            ..PutRequest::default()
        };
        self.runtime.block_on(client.put(put))?;
        self.acknowledged.insert(KEY.to_vec(), value.to_vec());
        Ok(())
    }

    /// Waits until the damaged member has reported the error and received a new state. All members must then
    /// have equal hashes, and no other member may have been blamed.
    fn check_repaired(&mut self, found: &str) -> Outcome {
        let corrupt = &self.cluster.members[CORRUPT_MEMBER];
        wait_logged_for(corrupt, &[found, REPAIRED], REPAIR_LIMIT)?;
        for member in MEMBERS {
            let found = metric(&self.cluster.members[member], "quorate_state_differed_total")?;
            require((found > 0) == (member == CORRUPT_MEMBER), || {
                format!("member {} was reported {found} times as diverged", member + 1)
            })?;
        }
        self.check_unharmed(&MEMBERS)?;
        let deadline = Instant::now() + REPAIR_LIMIT;
        loop {
            let mut hashes = Vec::new();
            for member in MEMBERS {
                let mut client = MaintenanceClient::new(self.channel(member)?);
                let response =
                    self.runtime.block_on(client.hash_kv(HashKvRequest { revision: 0 }))?.into_inner();
                hashes.push((response.hash, response.hash_revision, response.compact_revision));
            }
            if hashes.iter().all(|hash| *hash == hashes[0]) {
                return Ok(());
            }
            // A follower may not have applied the last write yet.
            require(Instant::now() < deadline, || format!("HashKV of the members: {hashes:08x?}"))?;
            std::thread::park_timeout(Duration::from_millis(20));
        }
    }
}

fn index() -> Outcome {
    let mut fixture = Fixture::new(MEMBERS.len(), &FLAGS)?;
    let mut leases = LeaseClient::new(fixture.channel(0)?);
    fixture.runtime.block_on(leases.lease_grant(LeaseGrantRequest { ttl: 3_600, id: LEASE }))?;
    for _ in 0..7 {
        fixture.put_marked(b"sound", LEASE)?;
    }
    // This read waits until the member has applied the writes.
    let mut client = fixture.client(CORRUPT_MEMBER)?;
    let range = RangeRequest { key: KEY.to_vec().into(), ..RangeRequest::default() };
    let kv =
        fixture.runtime.block_on(client.range(range))?.into_inner().kvs.pop().ok_or("the key is missing")?;
    let flipped = flip(&fixture.cluster.members[CORRUPT_MEMBER], |piece| {
        in_index(piece, kv.create_revision, kv.mod_revision, kv.version)
    })?;
    require(flipped > 0, || "no index entry was found in the member's memory".into())?;
    fixture.put_marked(b"sound again", LEASE)?;
    fixture.put_many(0, COMPARED_AFTER, 10)?;
    fixture.check_repaired(DIFFERS)
}

fn value() -> Outcome {
    let mut fixture = Fixture::new(MEMBERS.len(), &FLAGS)?;
    corrupt_value(&mut fixture)?;
    fixture.check_repaired(DIFFERS)
}

fn corrupt_value(fixture: &mut Fixture) -> Outcome {
    let sound = b"a value that is nowhere else in the memory of any process";
    fixture.put_marked(sound, 0)?;
    fixture.check_kept(CORRUPT_MEMBER)?;
    // The value as stored in a row, after its version and length. This pattern does not match copies in
    // requests and in the log.
    let mut row = vec![0x20, 1, 0x2a, u8::try_from(sound.len())?];
    row.extend_from_slice(sound);
    let flipped = flip(&fixture.cluster.members[CORRUPT_MEMBER], |piece| {
        positions(piece, &row).into_iter().map(|at| at + row.len() - 1).collect()
    })?;
    require(flipped > 0, || "the value was not found in the member's memory".into())
}

/// While one member has no valid state and another is new, no two members confirm each other's state. This
/// does not mean that their states differ, so there must be no CORRUPT alarm, which would reject all writes.
fn replaced_during_repair() -> Outcome {
    let mut fixture = Fixture::new(MEMBERS.len(), &FLAGS)?;
    // The member can neither create the directory for a snapshot nor move these files away.
    let folder = fixture.cluster.members[CORRUPT_MEMBER].data_dir.join("member");
    let obstacles = [folder.join("state-1"), folder.join("state-1.void")];
    for obstacle in &obstacles {
        mkfifo(obstacle, Mode::S_IRUSR)?;
    }
    corrupt_value(&mut fixture)?;
    let waits = [DIFFERS, "could not store a database snapshot"];
    wait_logged_for(&fixture.cluster.members[CORRUPT_MEMBER], &waits, REPAIR_LIMIT)?;
    let first = members::replace(&mut fixture, 0, 2)?;
    let second = members::replace(&mut fixture, 2, first)?;
    let corrupt = &fixture.cluster.members[CORRUPT_MEMBER];
    require(!corrupt.log_text()?.contains(REPAIRED), || "the member was repaired too early".into())?;
    obstacles.iter().try_for_each(fs::remove_file)?;
    wait_logged_for(corrupt, &[REPAIRED], REPAIR_LIMIT)?;
    fixture.check_unharmed(&[CORRUPT_MEMBER])?;
    let third = members::replace(&mut fixture, CORRUPT_MEMBER, second)?;
    fixture.check_unharmed(&[first, second, third])
}

fn tables() -> Outcome {
    // A cache smaller than the stored data, so that reads reach the disk.
    let flags = [&FLAGS[..], &["--snapshot-count", "50", "--memory-budget-bytes", "67108864"]].concat();
    let mut fixture = Fixture::new(MEMBERS.len(), &flags)?;
    fixture.put_many(0, 1_500, 100 << 10)?;
    // A restart removes rows that are only in memory.
    fixture.cluster.members[CORRUPT_MEMBER].kill()?;
    fixture.start_unharmed(CORRUPT_MEMBER)?;
    corrupt_tables(&fixture.cluster.members[CORRUPT_MEMBER])?;
    fixture.check_repaired("cannot read the state store")?;
    fixture.cluster.members[CORRUPT_MEMBER].kill()?;
    corrupt_tables(&fixture.cluster.members[CORRUPT_MEMBER])?;
    fixture.start_unharmed(CORRUPT_MEMBER)
}

fn corrupt_tables(member: &Member) -> Outcome {
    let is_table = |path: &Path| path.parent().is_some_and(|parent| parent.ends_with("tables"));
    let tables: Vec<_> = files(&member.data_dir)?.into_keys().filter(|path| is_table(path)).collect();
    require(!tables.is_empty(), || "there are no tables".into())?;
    for table in tables {
        for offset in (0..fs::metadata(&table)?.len()).step_by(64 << 10) {
            disk::flip(&table, offset)?;
        }
    }
    Ok(())
}

fn log() -> Outcome {
    let flags = [&FLAGS[..], &["--snapshot-count", "500", "--snapshot-catchup-entries", "100000"]].concat();
    let mut fixture = Fixture::new(1, &flags)?;
    fixture.put_many(0, 1_000, 100)?;
    let oldest = segments(&fixture.member().data_dir)?.swap_remove(0);
    disk::flip(&oldest, content_end(&fs::read(&oldest)?) / 2)?;
    wait_logged_for(
        fixture.member(),
        &["a segment of the write-ahead log is corrupt on disk"],
        REPAIR_LIMIT,
    )?;
    // These writes make the member sync its state twice. Afterwards the log before the second-last sync is no
    // longer needed.
    fixture.put_many(0, 1_000, 100)?;
    fixture.member().kill()?;
    fixture.start_unharmed(0)
}
