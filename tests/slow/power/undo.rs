//! Computes the state of a disk after a power cut: undoes a random part of the unsynced changes that
//! `unsynced.c` has recorded.
//!
//! Changes are visited from the newest to the oldest. Each sector of 512 bytes, each length and each rename
//! either survives, together with everything that it depends on, or is undone. A sector therefore has its
//! content from the last sync or from any later write, and a file that was never synced may exist without
//! content. Changes of a failed sync are always undone unless they were written again, because the page cache
//! considers them written.

use rand_core::RngCore;
use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    fs::{self, DirBuilder, File},
    io,
    os::unix::{
        ffi::OsStringExt,
        fs::{DirBuilderExt, FileExt, MetadataExt},
    },
    path::{Path, PathBuf},
};

const SECTOR: u64 = 512;
/// File with the recorded changes, in the undo folder.
const NOTES: &str = "notes";
/// Sizes of `struct note` and `struct change` in `unsynced.c`.
const NOTE_BYTES: usize = 48;
const CHANGE_BYTES: usize = 24 + 256;

type Inode = u64;

/// Changes that a power cut has undone, and related counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Losses {
    pub sectors: u64,
    pub lengths: u64,
    pub names: u64,
    /// Number of renames to the watched name, undone or not.
    pub renames_seen: u64,
    /// Number of removed tables of fjall, undone or not.
    pub tables_removed: u64,
}

impl Losses {
    pub fn add(&mut self, other: Self) {
        self.sectors += other.sectors;
        self.lengths += other.lengths;
        self.names += other.names;
        self.renames_seen += other.renames_seen;
        self.tables_removed += other.tables_removed;
    }

    pub fn any(&self) -> bool {
        self.sectors + self.lengths + self.names > 0
    }
}

#[derive(Debug)]
enum Kind<'a> {
    /// A range was written.
    Data,
    /// The file was truncated or extended to `offset`.
    Length,
    Names(Vec<Change<'a>>),
    /// Changes recorded before position `offset` are durable, or, if the sync failed, only in the page cache.
    Sync {
        failed: bool,
    },
}

/// Result of the next sync after a change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum NextSync {
    Succeeded,
    Failed,
    /// No sync followed.
    Missing,
}

#[derive(Debug)]
struct Note<'a> {
    place: u64,
    kind: Kind<'a>,
    inode: Inode,
    /// Length of the file before the change.
    length: u64,
    offset: u64,
    count: u64,
    /// The previous content of the range. Missing bytes did not exist.
    kept: &'a [u8],
}

#[derive(Debug)]
struct Change<'a> {
    directory: Inode,
    before: Inode,
    after: Inode,
    name: &'a [u8],
}

fn word(bytes: &[u8], number: usize) -> u64 {
    u64::from_le_bytes(bytes[8 * number..][..8].try_into().expect("eight bytes"))
}

/// Parses the notes. The last one may be incomplete, if the process was killed before making the change.
fn read_notes(bytes: &[u8]) -> Vec<Note<'_>> {
    let mut notes = Vec::new();
    let mut place = 0;
    while let Some(head) = bytes.get(place..place + NOTE_BYTES) {
        let start = place + NOTE_BYTES;
        let Some(kept) =
            usize::try_from(word(head, 5)).ok().and_then(|length| bytes.get(start..start + length))
        else {
            break;
        };
        let kind = match word(head, 0) {
            1 => Kind::Data,
            2 => Kind::Length,
            3 => Kind::Names(
                kept.chunks(CHANGE_BYTES).map(Change::read).filter(|change| change.directory != 0).collect(),
            ),
            4 => Kind::Sync { failed: false },
            5 => Kind::Sync { failed: true },
            kind => unreachable!("a note of kind {kind}"),
        };
        let [inode, length, offset, count] = [1, 2, 3, 4].map(|number| word(head, number));
        notes.push(Note { place: place as u64, kind, inode, length, offset, count, kept });
        place = start + kept.len();
    }
    notes
}

impl<'a> Change<'a> {
    fn read(bytes: &'a [u8]) -> Self {
        let name = bytes[24..].split(|byte| *byte == 0).next().unwrap_or_default();
        Self { directory: word(bytes, 0), before: word(bytes, 1), after: word(bytes, 2), name }
    }
}

/// All names in a folder, and a path to each file.
#[derive(Debug, Default)]
struct Tree {
    directories: BTreeMap<Inode, BTreeMap<OsString, Inode>>,
    files: BTreeMap<Inode, PathBuf>,
}

impl Tree {
    fn read(&mut self, folder: &Path) -> io::Result<()> {
        let mut names = BTreeMap::new();
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            let (path, found) = (entry.path(), entry.metadata()?);
            names.insert(entry.file_name(), found.ino());
            if found.is_dir() {
                self.read(&path)?;
            } else {
                self.files.insert(found.ino(), path);
            }
        }
        self.directories.insert(fs::metadata(folder)?.ino(), names);
        Ok(())
    }

    /// Whether the names are still as these changes left them, so that no surviving change depends on them.
    fn can_undo(&self, changes: &[Change]) -> bool {
        changes.iter().all(|change| {
            let names = self.directories.get(&change.directory);
            let now = names.and_then(|names| names.get(&OsString::from_vec(change.name.to_vec())));
            now.copied().unwrap_or(0) == change.after
        })
    }

    fn undo(&mut self, changes: &[Change]) {
        for change in changes {
            let (names, name) = (
                self.directories.entry(change.directory).or_default(),
                OsString::from_vec(change.name.to_vec()),
            );
            if change.before == 0 {
                names.remove(&name)
            } else {
                names.insert(name, change.before)
            };
        }
    }

    /// Creates a folder with these names, using hard links to the files.
    fn build(&self, inode: Inode, folder: &Path) -> io::Result<()> {
        DirBuilder::new().mode(0o700).create(folder)?;
        for (name, inode) in self.directories.get(&inode).into_iter().flatten() {
            match self.files.get(inode) {
                Some(file) => fs::hard_link(file, folder.join(name))?,
                None => self.build(*inode, &folder.join(name))?,
            }
        }
        Ok(())
    }
}

/// A file and the state of undoing its changes.
#[derive(Debug)]
struct Content {
    file: File,
    length: u64,
    length_survived: bool,
    /// Sectors with known final content.
    survived: BTreeSet<u64>,
    /// A surviving truncation removed everything after this offset.
    reach: u64,
}

/// Probability that an unsynced change survives, in quarters.
#[derive(Debug)]
struct Chance<'a, R> {
    random: &'a mut R,
    quarters: u64,
}

impl<R: RngCore> Chance<'_, R> {
    fn survives(&mut self) -> bool {
        self.random.next_u64() % 4 < self.quarters
    }
}

impl Content {
    fn open(path: &Path) -> io::Result<Self> {
        let file = File::options().read(true).write(true).open(path)?;
        let length = file.metadata()?.len();
        Ok(Self { file, length, length_survived: false, survived: BTreeSet::new(), reach: u64::MAX })
    }

    /// Data lost by a failed sync was written again in these sectors.
    fn settle(&mut self, note: &Note) {
        self.survived.extend(note.offset / SECTOR..(note.offset + note.count).div_ceil(SECTOR));
    }

    fn undo_data<R: RngCore>(
        &mut self,
        note: &Note,
        chance: &mut Chance<'_, R>,
        losses: &mut Losses,
    ) -> io::Result<()> {
        // The process may have been killed before this write, so the file may be shorter.
        let end = (note.offset + note.count).min(self.reach).min(self.file.metadata()?.len());
        let mut bytes = vec![0; usize::try_from(end.saturating_sub(note.offset)).map_err(io::Error::other)?];
        self.file.read_exact_at(&mut bytes, note.offset)?;
        let mut at = note.offset;
        while at < end {
            let next = (at / SECTOR + 1) * SECTOR;
            if !self.survived.contains(&(at / SECTOR)) {
                if chance.survives() {
                    self.survived.insert(at / SECTOR);
                } else {
                    losses.sectors += 1;
                    for place in at..next.min(end) {
                        let place = usize::try_from(place - note.offset).map_err(io::Error::other)?;
                        bytes[place] = note.kept.get(place).copied().unwrap_or(0);
                    }
                }
            }
            at = next;
        }
        self.file.write_all_at(&bytes, note.offset)?;
        let grown = (note.offset + note.count).saturating_sub(note.length);
        if grown > 0 && !self.length_survived {
            if chance.survives() {
                // A long write may have reached the disk up to any sector.
                self.length_survived = true;
                let sectors = (note.length + grown).div_ceil(SECTOR) - note.length / SECTOR;
                let kept = (note.length / SECTOR + 1 + chance.random.next_u64() % sectors) * SECTOR;
                self.length = self.length.min(kept);
            } else {
                losses.lengths += 1;
                self.length = note.length;
            }
        }
        Ok(())
    }

    /// Later writes beyond the new end depend on this truncation.
    fn undo_length<R: RngCore>(
        &mut self,
        note: &Note,
        chance: &mut Chance<'_, R>,
        losses: &mut Losses,
    ) -> io::Result<()> {
        if self.length_survived
            || self.survived.range(note.offset / SECTOR..).next().is_some()
            || chance.survives()
        {
            self.length_survived = true;
            self.reach = self.reach.min(note.offset);
        } else {
            losses.lengths += 1;
            self.length = note.length;
            self.file.write_all_at(note.kept, note.offset)?;
        }
        Ok(())
    }
}

/// Removes an incomplete note at the end, so that the next process on the same disk can continue the file.
/// Returns `false` if that process must start a new file, because a directory was removed and its inode
/// number may be reused.
///
/// # Errors
/// Errors of the file system.
pub fn close_notes(undo: &Path) -> io::Result<bool> {
    let path = undo.join(NOTES);
    let bytes = fs::read(&path)?;
    let notes = read_notes(&bytes);
    let end = notes.last().map_or(0, |note| note.place + NOTE_BYTES as u64 + note.kept.len() as u64);
    File::options().write(true).open(path)?.set_len(end)?;
    let is_kept = |change: &Change| change.after != 0 || undo.join(change.before.to_string()).exists();
    Ok(notes.iter().all(|note| match &note.kind {
        Kind::Names(changes) if changes.len() == 1 => changes.iter().all(is_kept),
        _ => true,
    }))
}

/// Cuts the power of a disk after its process has ended. Afterwards `undo` is empty and all remaining data on
/// the disk is durable. Renames to `name` are counted.
///
/// # Errors
/// Errors of the file system.
pub fn cut_power(disk: &Path, undo: &Path, name: &str, random: &mut impl RngCore) -> io::Result<Losses> {
    let bytes = fs::read(undo.join(NOTES))?;
    let notes = read_notes(&bytes);
    let root = fs::metadata(disk)?.ino();
    let mut tree = Tree::default();
    tree.read(undo)?;
    tree.read(disk)?;
    let mut syncs: BTreeMap<Inode, BTreeSet<(u64, bool)>> = BTreeMap::new();
    for note in &notes {
        if let Kind::Sync { failed } = note.kind {
            syncs.entry(note.inode).or_default().insert((note.offset, failed));
        }
    }
    let sync_after = |inode: Inode, place| syncs.get(&inode)?.range((place + 1, false)..).next();
    let mut losses = Losses::default();
    let mut contents: BTreeMap<Inode, Content> = BTreeMap::new();
    // Each cut has its own probability, including losing everything and losing nothing.
    let quarters = random.next_u64() % 5;
    let mut chance = Chance { random, quarters };
    for note in notes.iter().rev() {
        let is_durable = |inode: &Inode| {
            syncs
                .get(inode)
                .is_some_and(|syncs| syncs.iter().any(|(until, failed)| !failed && note.place < *until))
        };
        let next_sync = match sync_after(note.inode, note.place) {
            Some((_, false)) => NextSync::Succeeded,
            Some((_, true)) => NextSync::Failed,
            None => NextSync::Missing,
        };
        match &note.kind {
            Kind::Sync { .. } => {}
            Kind::Names(changes) => {
                losses.renames_seen += u64::from(changes.len() == 2 && changes[1].name == name.as_bytes());
                let is_removal = changes.len() == 1 && changes[0].after == 0;
                losses.tables_removed +=
                    u64::from(is_removal && changes[0].name.iter().all(u8::is_ascii_digit));
                let is_durable = changes.iter().any(|change| is_durable(&change.directory));
                if !is_durable && tree.can_undo(changes) && !chance.survives() {
                    losses.names += 1;
                    tree.undo(changes);
                }
            }
            Kind::Data | Kind::Length
                if next_sync == NextSync::Succeeded
                    && syncs[&note.inode].iter().all(|(_, failed)| !failed) => {}
            Kind::Data | Kind::Length => {
                let content = match contents.entry(note.inode) {
                    std::collections::btree_map::Entry::Occupied(open) => open.into_mut(),
                    std::collections::btree_map::Entry::Vacant(new) => {
                        new.insert(Content::open(&tree.files[&note.inode])?)
                    }
                };
                let quarters = if next_sync == NextSync::Failed { 0 } else { chance.quarters };
                let mut chance = Chance { random: &mut *chance.random, quarters };
                match note.kind {
                    Kind::Data if next_sync == NextSync::Succeeded => content.settle(note),
                    _ if next_sync == NextSync::Succeeded => {}
                    Kind::Data => content.undo_data(note, &mut chance, &mut losses)?,
                    _ => content.undo_length(note, &mut chance, &mut losses)?,
                }
            }
        }
    }
    for content in contents.into_values() {
        content.file.set_len(content.length)?;
    }
    let after = disk.with_extension("after");
    tree.build(root, &after)?;
    fs::remove_dir_all(disk)?;
    fs::rename(&after, disk)?;
    fs::remove_dir_all(undo)?;
    fs::create_dir(undo)?;
    Ok(losses)
}
