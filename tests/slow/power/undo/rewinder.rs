//! Takes a copy of a recorded disk back in time, so that one run serves for many power cuts.

use super::{Kind, Losses, Note, Tree, build_remains, read_notes};
use rand_core::RngCore;
use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::Path,
};

/// The files as their process saw them after the last of `notes`.
#[derive(Debug)]
pub struct Rewinder<'a> {
    tree: Tree,
    notes: Vec<Note<'a>>,
}

impl<'a> Rewinder<'a> {
    /// Copies all files into the new folder `copies`, so the recording stays unchanged.
    pub fn new(disk: &Path, undo: &Path, notes: &'a [u8], copies: &Path) -> io::Result<Self> {
        let mut tree = Tree::of(disk, undo)?;
        fs::create_dir(copies)?;
        for (inode, path) in &mut tree.files {
            let target = copies.join(inode.to_string());
            copy(path, &target)?;
            *path = target;
        }
        Ok(Self { tree, notes: read_notes(notes) })
    }

    /// The position in the notes just before each sync completes, and one after all notes.
    pub fn sync_points(&self) -> Vec<u64> {
        let syncs = self.notes.iter().filter(|note| matches!(note.kind, Kind::Sync { .. }));
        syncs.map(|note| note.place).chain([u64::MAX]).collect()
    }

    /// The position in the notes of the first deletion of a table.
    pub fn first_table_removal(&self) -> Option<u64> {
        self.notes.iter().find(|note| note.removes_table()).map(|note| note.place)
    }

    /// Undoes all changes from this position on, synced or not.
    pub fn rewind(&mut self, position: u64) -> io::Result<()> {
        while let Some(note) = self.notes.pop_if(|note| note.place >= position) {
            match &note.kind {
                Kind::Sync { .. } => {}
                Kind::Names(changes) => {
                    assert!(self.tree.can_undo(changes), "a change after {changes:?} was not recorded");
                    self.tree.undo(changes);
                }
                Kind::Data | Kind::Length => {
                    let file = File::options().write(true).open(&self.tree.files[&note.inode])?;
                    file.write_all_at(note.kept, note.offset)?;
                    file.set_len(note.length)?;
                }
            }
        }
        Ok(())
    }

    /// Creates the folder `target` with the files that remain after a power cut at the current position.
    pub fn cut_power(&self, target: &Path, random: &mut impl RngCore) -> io::Result<Losses> {
        build_remains(self.tree.clone(), &self.notes, target, copy, random)
    }
}

/// The zeros at the end of a preallocated file become a hole.
fn copy(source: &Path, target: &Path) -> io::Result<()> {
    let file = File::create(target)?;
    file.write_all_at(&harness::files::content(source)?, 0)?;
    file.set_len(fs::metadata(source)?.len())
}
