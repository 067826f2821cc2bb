//! Computes the state of a disk after a power cut: undoes a random part of the unsynced changes that
//! `unsynced.c` has recorded.
//!
//! Changes are visited from the newest to the oldest. Each sector of 512 bytes, each length and each rename
//! either survives, together with everything that it depends on, or is undone. A sector therefore has its
//! content from the last sync or from any later write, and a file that was never synced may exist without
//! content. Changes of a failed sync are always undone unless they were written again, because the page cache
//! considers them written.

mod rewinder;

pub use rewinder::Rewinder;

use rand_core::RngCore;
use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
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
pub const NOTES: &str = "notes";
/// Renaming a file to this name makes fjall's list of tables current. If a run sees no such rename, it does
/// not observe all file operations.
pub const CURRENT: &str = "current";
/// Sizes of `struct note` and `struct change` in `unsynced.c`.
const NOTE_BYTES: usize = 48;
const CHANGE_BYTES: usize = 24 + 256;

type Inode = u64;
/// Links or copies a file to a new path.
type PlaceFile = fn(&Path, &Path) -> io::Result<()>;

/// Changes that a power cut has undone, and related counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Losses {
    pub sectors: u64,
    pub lengths: u64,
    pub names: u64,
    /// Number of renames to [`CURRENT`], undone or not.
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

/// For each inode, the positions in the notes up to which it was synced.
#[derive(Debug, Default)]
struct Syncs {
    succeeded: BTreeSet<(Inode, u64)>,
    failed: BTreeSet<(Inode, u64)>,
}

impl Syncs {
    fn of(notes: &[Note]) -> Self {
        let mut syncs = Self::default();
        for note in notes {
            if let Kind::Sync { failed } = note.kind {
                let set = if failed { &mut syncs.failed } else { &mut syncs.succeeded };
                set.insert((note.inode, note.offset));
            }
        }
        syncs
    }

    /// The first successful and the first failed sync that cover a change at `place`.
    fn after(&self, inode: Inode, place: u64) -> [Option<u64>; 2] {
        [&self.succeeded, &self.failed]
            .map(|set| set.range((inode, place + 1)..=(inode, u64::MAX)).next().map(|(_, until)| *until))
    }

    fn next_after(&self, note: &Note) -> NextSync {
        match self.after(note.inode, note.place) {
            [None, None] => NextSync::Missing,
            [Some(succeeded), failed] if failed.is_none_or(|failed| succeeded <= failed) => {
                NextSync::Succeeded
            }
            _ => NextSync::Failed,
        }
    }

    fn has_succeeded(&self, inode: Inode, place: u64) -> bool {
        matches!(self.after(inode, place), [Some(_), _])
    }

    fn has_ever_failed(&self, inode: Inode) -> bool {
        matches!(self.after(inode, 0), [_, Some(_)])
    }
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

impl Note<'_> {
    /// Whether the change deletes a table of fjall. The name of a table is a number.
    fn removes_table(&self) -> bool {
        let Kind::Names(changes) = &self.kind else { return false };
        changes.len() == 1 && changes[0].after == 0 && changes[0].name.iter().all(u8::is_ascii_digit)
    }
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
#[derive(Clone, Debug, Default)]
struct Tree {
    root: Inode,
    directories: BTreeMap<Inode, BTreeMap<OsString, Inode>>,
    files: BTreeMap<Inode, PathBuf>,
}

impl Tree {
    /// Includes the deleted files, which are in `undo`.
    fn of(disk: &Path, undo: &Path) -> io::Result<Self> {
        let mut tree = Self { root: fs::metadata(disk)?.ino(), ..Self::default() };
        tree.read(undo)?;
        tree.files.retain(|_, path| !path.ends_with(NOTES));
        tree.read(disk)?;
        Ok(tree)
    }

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

    /// Creates a folder with these names, and returns the new paths of its files.
    fn build(&self, inode: Inode, folder: &Path, place: PlaceFile) -> io::Result<BTreeMap<Inode, PathBuf>> {
        DirBuilder::new().mode(0o700).create(folder)?;
        let mut files = BTreeMap::new();
        for (name, inode) in self.directories.get(&inode).into_iter().flatten() {
            let path = folder.join(name);
            if let Some(file) = self.files.get(inode) {
                place(file, &path)?;
                files.insert(*inode, path);
            } else {
                files.extend(self.build(*inode, &path, place)?);
            }
        }
        Ok(files)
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
        let mut previous = vec![0; bytes.len().max(note.kept.len())];
        previous[..note.kept.len()].copy_from_slice(note.kept);
        let mut at = note.offset;
        while at < end {
            let next = (at / SECTOR + 1) * SECTOR;
            if !self.survived.contains(&(at / SECTOR)) {
                if chance.survives() {
                    self.survived.insert(at / SECTOR);
                } else {
                    losses.sectors += 1;
                    let [from, to] = [at, next.min(end)].map(|place| (place - note.offset) as usize);
                    bytes[from..to].copy_from_slice(&previous[from..to]);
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

/// Creates the folder `undo` with empty notes, because a process may be killed before it loads `unsynced.c`.
///
/// # Errors
/// Errors of the file system.
pub fn create_notes(undo: &Path) -> io::Result<()> {
    fs::create_dir(undo)?;
    fs::write(undo.join(NOTES), "")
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

/// Makes all recorded syncs of these files or directories void, as if their process had been killed before each.
///
/// # Errors
/// Errors of the file system.
pub fn forget_syncs(undo: &Path, paths: &[PathBuf]) -> io::Result<()> {
    let inodes = paths.iter().map(|path| Ok(fs::metadata(path)?.ino())).collect::<io::Result<Vec<_>>>()?;
    let (bytes, file) = (fs::read(undo.join(NOTES))?, File::options().write(true).open(undo.join(NOTES))?);
    let is_void = |note: &&Note| matches!(note.kind, Kind::Sync { .. }) && inodes.contains(&note.inode);
    // The inode is the second word, and no file has the number 0.
    read_notes(&bytes).iter().filter(is_void).try_for_each(|note| file.write_all_at(&[0; 8], note.place + 8))
}

/// Cuts the power of a disk after its process has ended. Afterwards the notes are empty and all remaining data
/// on the disk is durable.
///
/// # Errors
/// Errors of the file system.
pub fn cut_power(disk: &Path, undo: &Path, random: &mut impl RngCore) -> io::Result<Losses> {
    let (bytes, after) = (fs::read(undo.join(NOTES))?, disk.with_extension("after"));
    let link: PlaceFile = |source, target| fs::hard_link(source, target);
    let losses = build_remains(Tree::of(disk, undo)?, &read_notes(&bytes), &after, link, random)?;
    fs::remove_dir_all(disk)?;
    fs::rename(&after, disk)?;
    fs::remove_dir_all(undo)?;
    create_notes(undo)?;
    Ok(losses)
}

/// Creates the folder `target` with the files that remain if the power is cut after the last note.
fn build_remains(
    mut tree: Tree,
    notes: &[Note],
    target: &Path,
    place: PlaceFile,
    random: &mut impl RngCore,
) -> io::Result<Losses> {
    let syncs = Syncs::of(notes);
    // Each cut has its own probability, including losing everything and losing nothing.
    let quarters = random.next_u64() % 5;
    let mut chance = Chance { random, quarters };
    let mut losses = lose_names(&mut tree, notes, &syncs, &mut chance);
    let files = tree.build(tree.root, target, place)?;
    losses.add(lose_data(&files, notes, &syncs, &mut chance)?);
    Ok(losses)
}

fn lose_names(
    tree: &mut Tree,
    notes: &[Note],
    syncs: &Syncs,
    chance: &mut Chance<'_, impl RngCore>,
) -> Losses {
    let mut losses = Losses::default();
    for note in notes.iter().rev() {
        let Kind::Names(changes) = &note.kind else { continue };
        losses.renames_seen += u64::from(changes.len() == 2 && changes[1].name == CURRENT.as_bytes());
        losses.tables_removed += u64::from(note.removes_table());
        let is_durable = changes.iter().any(|change| syncs.has_succeeded(change.directory, note.place));
        if !is_durable && tree.can_undo(changes) && !chance.survives() {
            losses.names += 1;
            tree.undo(changes);
        }
    }
    losses
}

fn lose_data(
    files: &BTreeMap<Inode, PathBuf>,
    notes: &[Note],
    syncs: &Syncs,
    chance: &mut Chance<'_, impl RngCore>,
) -> io::Result<Losses> {
    let mut losses = Losses::default();
    let mut contents: BTreeMap<Inode, Content> = BTreeMap::new();
    for note in notes.iter().rev().filter(|note| matches!(note.kind, Kind::Data | Kind::Length)) {
        let Some(path) = files.get(&note.inode) else { continue };
        let next_sync = syncs.next_after(note);
        if next_sync == NextSync::Succeeded && !syncs.has_ever_failed(note.inode) {
            continue;
        }
        let content = match contents.entry(note.inode) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(new) => new.insert(Content::open(path)?),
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
    for content in contents.into_values() {
        content.file.set_len(content.length)?;
    }
    Ok(losses)
}
