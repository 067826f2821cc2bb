//! The simulated disk of a member's WAL. It executes the same operations as production and loses unsynced
//! data when the power fails.
//!
//! After a power failure, a segment has everything that was durable, and any subset of the sectors written
//! since its last sync. A sector is written completely or not at all; if `garbage` is set, one of them may
//! have random bytes. Garbage is limited to the bytes that the write changes, because disks do not damage
//! neighbouring data (SQLite calls this powersafe overwrite). Each creation, renaming and removal since the
//! last sync of the directory is kept or lost at random. If one of these changes is lost, all changes that
//! depend on it are lost, too.
//!
//! A failed sync writes nothing, but the page cache marks the data as clean, as with ext4 and XFS: reads
//! return the data, a later sync skips it, and it is lost when the power fails or the cache needs room.

use alloc::{collections::BTreeMap, vec, vec::Vec};
use bytes::Bytes;
use quorate_core::storage::WalOp;
use quorate_core::types::SegmentId;
use quorate_core::wal::{Recovered, Recovery, WalDamage};
use rand_core::RngCore;

const SECTOR: usize = 512;
type Sector = [u8; SECTOR];
const ZEROS: Sector = [0; SECTOR];
/// A segment begins with two copies of its preamble and with its header, each at the start of a sector.
const FRONT_SECTORS: usize = 3;
const FRONT_BYTES: u64 = 48;

/// Why an operation failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, derive_more::Display)]
pub enum DiskError {
    /// See [`SimDisk::full`].
    #[display("no space left on device")]
    Full,
    /// See [`SimDisk::failing_sync`].
    #[display("input/output error")]
    SyncFailed,
    /// An impossible operation: a bug in the WAL planner.
    #[display("segment {_0} does not exist")]
    NoSuchSegment(SegmentId),
    /// An impossible write: a bug in the WAL planner.
    #[display("a write beyond the end of segment {_0}")]
    BeyondEnd(SegmentId),
}

/// The damage that a crash has done.
#[derive(Clone, Copy, Debug, Default)]
pub struct Damage {
    /// A sector or a change of the directory was lost or damaged.
    pub any: bool,
    /// The number of sectors with random bytes.
    pub sectors_garbled: u64,
}

/// Identifies a file independently of its name.
type FileId = u64;

#[derive(Clone, Debug, Default)]
struct File {
    length: u64,
    /// Durable sectors that are not all zeros.
    durable: BTreeMap<u64, Sector>,
    /// Sectors written since the last sync.
    volatile: BTreeMap<u64, Sector>,
    /// Sectors that a failed sync has lost, but that the page cache still has.
    forgotten: BTreeMap<u64, Sector>,
}

#[derive(Clone, Debug)]
enum NameChange {
    Create { segment: SegmentId, file: FileId },
    Rename { from: SegmentId, to: SegmentId },
    Remove { segment: SegmentId },
}

/// The WAL directory of one member.
#[derive(Clone, Debug, Default)]
pub struct SimDisk {
    files: BTreeMap<FileId, File>,
    next_file: FileId,
    names: BTreeMap<SegmentId, FileId>,
    durable_names: BTreeMap<SegmentId, FileId>,
    pending: Vec<NameChange>,
    /// The position of each flipped bit, and the damaged byte.
    flips: Vec<(SegmentId, u64, u8)>,
    /// Every create and write fails while this is set.
    pub full: bool,
    /// Every sync fails while this is set.
    pub failing_sync: bool,
    /// A crash may fill one sector with random bytes.
    pub garbage: bool,
}

fn rename(names: &mut BTreeMap<SegmentId, FileId>, change: &NameChange) -> bool {
    match change {
        NameChange::Create { segment, file } => {
            names.insert(*segment, *file);
            true
        }
        NameChange::Rename { from, to } => names.remove(from).map(|file| names.insert(*to, file)).is_some(),
        NameChange::Remove { segment } => names.remove(segment).is_some(),
    }
}

impl SimDisk {
    /// Executes one operation.
    ///
    /// # Errors
    /// The injected faults, and impossible operations.
    pub fn apply(&mut self, op: &WalOp) -> Result<(), DiskError> {
        match op {
            WalOp::Create { .. } | WalOp::WriteAt { .. } if self.full => return Err(DiskError::Full),
            WalOp::SyncDirectory if self.failing_sync => return Err(DiskError::SyncFailed),
            WalOp::Sync { segment } if self.failing_sync => {
                self.file(*segment)?.forget();
                return Err(DiskError::SyncFailed);
            }
            WalOp::Create { segment, length } => {
                let file = self.next_file;
                self.next_file += 1;
                self.files.insert(file, File { length: *length, ..File::default() });
                self.change(NameChange::Create { segment: *segment, file });
            }
            WalOp::Recycle { from, to } => {
                self.file(*from)?;
                self.change(NameChange::Rename { from: *from, to: *to });
            }
            WalOp::Remove { segment } => {
                self.file(*segment)?;
                self.change(NameChange::Remove { segment: *segment });
            }
            WalOp::WriteAt { segment, offset, bytes } => {
                let file = self.file(*segment)?;
                if offset + bytes.len() as u64 > file.length {
                    return Err(DiskError::BeyondEnd(*segment));
                }
                file.write(*offset, bytes);
            }
            WalOp::Sync { segment } => self.file(*segment)?.sync(),
            WalOp::SyncDirectory => {
                self.durable_names = self.names.clone();
                self.pending.clear();
                self.collect();
            }
        }
        Ok(())
    }

    /// The power fails and returns. A random part of the unsynced data is lost.
    pub fn crash(&mut self, rng: &mut impl RngCore) -> Damage {
        self.full = false;
        self.failing_sync = false;
        let mut damage = Damage::default();
        let mut names = self.durable_names.clone();
        for change in core::mem::take(&mut self.pending) {
            damage.any |= one_in(rng, 2) || !rename(&mut names, &change);
        }
        self.names = names.clone();
        self.durable_names = names;
        self.collect();
        let garbage = self.garbage && one_in(rng, 2);
        // Each crash keeps all, none or some of the sectors.
        let kept_of_four = below(rng, 5);
        for file in self.files.values_mut() {
            file.crash(rng, kept_of_four, garbage, &mut damage);
        }
        damage
    }

    /// The process dies, but the machine continues to run. Only data that a failed sync has marked as clean
    /// may be lost.
    pub fn kill(&mut self, rng: &mut impl RngCore) {
        self.full = false;
        self.failing_sync = false;
        if one_in(rng, 4) {
            self.files.values_mut().for_each(|file| file.forgotten.retain(|_, _| one_in(rng, 2)));
        }
    }

    /// Whether a crash now could lose data.
    pub fn is_dirty(&self) -> bool {
        !self.pending.is_empty()
            || self.files.values().any(|file| !file.volatile.is_empty() || !file.forgotten.is_empty())
    }

    /// The size of all segments.
    pub fn bytes(&self) -> u64 {
        self.names.values().map(|file| self.files[file].length).sum()
    }

    /// All segments in order of ids, as a reader sees them.
    pub fn segments(&self) -> Vec<(SegmentId, Bytes)> {
        self.names
            .iter()
            .map(|(segment, file)| (*segment, self.files[file].read(0, self.files[file].length)))
            .collect()
    }

    /// The segments after a power failure that loses all unsynced sectors. The unsynced changes of the directory are
    /// all kept (`keeps_names`), or all lost.
    pub fn durable_segments(&self, keeps_names: bool) -> Vec<(SegmentId, Bytes)> {
        let names = if keeps_names { &self.names } else { &self.durable_names };
        let read = |file: &File| {
            File { length: file.length, durable: file.durable.clone(), ..File::default() }
                .read(0, file.length)
        };
        names.iter().map(|(segment, file)| (*segment, read(&self.files[file]))).collect()
    }

    /// Reads all segments, as a starting member does.
    ///
    /// # Errors
    /// The log is empty or damaged.
    pub fn recover(&self, mut recovery: Recovery) -> Result<Recovered, WalDamage> {
        self.segments().iter().try_for_each(|(segment, bytes)| recovery.segment(*segment, bytes))?;
        recovery.finish()
    }

    /// The bytes that a reader sees: fewer at the end of the segment, none if the segment does not exist.
    pub fn read(&self, segment: SegmentId, offset: u64, length: u32) -> Bytes {
        let Some(file) = self.names.get(&segment).map(|file| &self.files[file]) else { return Bytes::new() };
        file.read(offset.min(file.length), (offset + u64::from(length)).min(file.length))
    }

    /// Flips one durable bit before `end`: at the front of a segment, in its records, or anywhere in the
    /// file. Returns its position, or `None` if there is no such bit. The flipped bit must be before the
    /// newest sync mark, because damage after that mark looks like a torn tail.
    pub fn rot(&mut self, rng: &mut impl RngCore, end: (SegmentId, u64)) -> Option<(SegmentId, u64)> {
        let segments: Vec<_> = self.durable_names.range(..=end.0).collect();
        let (&segment, file) = *pick(rng, &segments)?;
        let file = self.files.get_mut(file)?;
        let limit = if segment == end.0 { end.1 } else { file.length };
        let starts = file.durable.keys().map(|sector| sector * SECTOR as u64);
        let written: Vec<u64> = starts.filter(|start| start + SECTOR as u64 <= limit).collect();
        let offset = match below(rng, 4) {
            0 => pick(rng, &written[..written.len().min(FRONT_SECTORS)])? + below(rng, FRONT_BYTES),
            1 if limit > 0 => below(rng, limit),
            _ => pick(rng, &written)? + below(rng, SECTOR as u64),
        };
        let sector = offset / SECTOR as u64;
        let byte = offset as usize % SECTOR;
        let bit = below(rng, 8);
        let durable = file.durable.entry(sector).or_insert(ZEROS);
        let before = durable[byte];
        durable[byte] ^= 1 << bit;
        for cached in
            [&mut file.volatile, &mut file.forgotten].into_iter().filter_map(|cache| cache.get_mut(&sector))
        {
            if cached[byte] == before {
                cached[byte] ^= 1 << bit;
            }
        }
        self.flips.push((segment, offset, before ^ 1 << bit));
        Some((segment, offset))
    }

    /// Cuts one file short, or swaps the content of a synced segment with that of any other file. Half of the
    /// swaps take `proven`, the newest segment that is known to be synced.
    pub fn cut_or_swap(&mut self, rng: &mut impl RngCore, proven: SegmentId) {
        let files: Vec<FileId> = self.names.values().copied().collect();
        let synced = self.names.range(..=proven).count() as u64;
        if synced > 0 && files.len() > 1 && !one_in(rng, 4) {
            let at = if one_in(rng, 2) { synced - 1 } else { below(rng, synced) };
            let distance = 1 + below(rng, files.len() as u64 - 1);
            let [one, other] = [at, at + distance].map(|at| files[at as usize % files.len()]);
            let swapped = [(one, self.files[&other].clone()), (other, self.files[&one].clone())];
            self.files.extend(swapped);
        } else if let Some(file) = pick(rng, &files).and_then(|file| self.files.get_mut(file)) {
            file.length = below(rng, file.length);
        }
    }

    /// The segments that still have a flipped bit. A bit is repaired once its segment is removed, or its byte
    /// is written again.
    pub fn rotten(&self) -> impl Iterator<Item = SegmentId> {
        self.flips.iter().filter_map(|(segment, offset, damaged)| {
            let file = &self.files[self.durable_names.get(segment)?];
            let sector = file.durable.get(&(offset / SECTOR as u64)).unwrap_or(&ZEROS);
            (sector[*offset as usize % SECTOR] == *damaged).then_some(*segment)
        })
    }

    /// Whether any segment still has a flipped bit.
    pub fn has_rot(&self) -> bool {
        self.rotten().next().is_some()
    }

    fn file(&mut self, segment: SegmentId) -> Result<&mut File, DiskError> {
        let file = self.names.get(&segment).ok_or(DiskError::NoSuchSegment(segment))?;
        self.files.get_mut(file).ok_or(DiskError::NoSuchSegment(segment))
    }

    fn change(&mut self, change: NameChange) {
        rename(&mut self.names, &change);
        self.pending.push(change);
    }

    /// Removes files that no name leads to, neither now nor after a crash. All names must be durable.
    fn collect(&mut self) {
        self.files.retain(|file, _| self.names.values().any(|named| named == file));
    }
}

impl File {
    fn write(&mut self, offset: u64, bytes: &[u8]) {
        let mut rest = bytes;
        let mut at = offset;
        while !rest.is_empty() {
            let sector = at / SECTOR as u64;
            let from = usize::try_from(at % SECTOR as u64).expect("less than a sector");
            let count = rest.len().min(SECTOR - from);
            let cached = self.forgotten.remove(&sector).or_else(|| self.durable.get(&sector).copied());
            let content = self.volatile.entry(sector).or_insert(cached.unwrap_or(ZEROS));
            content[from..from + count].copy_from_slice(&rest[..count]);
            rest = &rest[count..];
            at += count as u64;
        }
    }

    fn sync(&mut self) {
        for (sector, content) in core::mem::take(&mut self.volatile) {
            self.settle(sector, content);
        }
    }

    fn forget(&mut self) {
        self.forgotten.append(&mut self.volatile);
    }

    fn settle(&mut self, sector: u64, content: Sector) {
        if content == ZEROS {
            self.durable.remove(&sector);
        } else {
            self.durable.insert(sector, content);
        }
    }

    fn crash(&mut self, rng: &mut impl RngCore, kept_of_four: u64, garbage: bool, damage: &mut Damage) {
        damage.any |= !core::mem::take(&mut self.forgotten).is_empty();
        for (sector, mut content) in core::mem::take(&mut self.volatile) {
            let is_kept = below(rng, 4) < kept_of_four;
            damage.any |= !is_kept;
            if is_kept {
                self.settle(sector, content);
            } else if garbage && damage.sectors_garbled == 0 {
                let durable = self.durable.get(&sector).unwrap_or(&ZEROS);
                for (byte, _) in content.iter_mut().zip(durable).filter(|(byte, durable)| byte != durable) {
                    *byte = below(rng, 256).to_le_bytes()[0];
                }
                self.settle(sector, content);
                damage.sectors_garbled += 1;
            }
        }
    }

    fn read(&self, from: u64, to: u64) -> Bytes {
        let mut bytes = vec![0; usize::try_from(to - from).expect("a read that fits memory")];
        let sectors = from / SECTOR as u64..to.div_ceil(SECTOR as u64);
        let oldest_first = [&self.durable, &self.forgotten, &self.volatile];
        for (sector, content) in oldest_first.into_iter().flat_map(|layer| layer.range(sectors.clone())) {
            let start = sector * SECTOR as u64;
            let range = from.max(start)..to.min(start + SECTOR as u64);
            let within = |at: u64, base: u64| usize::try_from(at - base).expect("within the read");
            bytes[within(range.start, from)..within(range.end, from)]
                .copy_from_slice(&content[within(range.start, start)..within(range.end, start)]);
        }
        bytes.into()
    }
}

fn below(rng: &mut impl RngCore, bound: u64) -> u64 {
    rng.next_u64() % bound
}

fn pick<'a, T>(rng: &mut impl RngCore, from: &'a [T]) -> Option<&'a T> {
    from.get(below(rng, from.len().max(1) as u64) as usize)
}

fn one_in(rng: &mut impl RngCore, bound: u64) -> bool {
    below(rng, bound) == 0
}
