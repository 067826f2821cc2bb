//! The backup of a leader, and the start of a member from a backup.

use crate::engine::checker::Checker;
use crate::engine::clock::Nanos;
use crate::engine::text::about;
use crate::member::bucket::restore;
use crate::member::event::{Answer, StartStep};
use crate::member::files::{Inspected, wal_seed};
use crate::member::hosts::Hosts;
use crate::member::inquiry::presence;
use crate::member::timer::Job;
use crate::recording::words;
use quorate_core::machine::View;
use quorate_core::member::Body;
use quorate_core::storage::WriteBatch;
use quorate_core::types::Revision;
use quorate_etcd::{BackupWalk, Database, Destination, EtcdState, FileBytes, Importer, Versions};
use quorate_testkit::MemoryStore;
use std::error::Error;

const BACKUP_PIECE_BYTES: usize = 16 << 10;
/// More than any snapshot of a run has.
const BACKUP_BYTES_MAX: usize = 1_000 * BACKUP_PIECE_BYTES;
/// How often per election timeout a leader writes its backup.
const SAVES_PER_TIMEOUT: Nanos = 2;

impl Hosts<'_> {
    /// A leader that is cut off must not compare its old state with the backup, so it first makes a linearizable read.
    pub fn back_up(&mut self, member: usize) {
        if self.world.members[member].leads() && self.world.members.process(member).backup_request.is_none() {
            let local_id = self.world.submit(member, None, None, Body::Read);
            self.world.members.process_mut(member).backup_request = local_id;
        }
        self.world.plan(member, self.world.parameters.election / SAVES_PER_TIMEOUT, Job::BackUp);
    }

    pub fn on_backup_read(&mut self, member: usize, answer: &Answer) {
        let host = &mut self.world.members[member];
        let Some(place) = host.flags.backup_to.filter(|_| answer.is_ok() && host.leads()) else { return };
        match self.world.buckets[place].save(host) {
            Ok(input) => input.into_iter().for_each(|input| self.world.send_to_log_half(member, input)),
            Err(text) => self.world.verdict.blame(Checker::LastCopy, member, text),
        }
    }

    /// A follower asks its leader for the verdict of the backup.
    pub(super) fn check_backup(&mut self, member: usize) {
        let own = self.world.members.process(member);
        let leader = own.log.status().leader.into_iter();
        let urls = Vec::from_iter(leader.flat_map(|leader| own.connections.addresses.of(leader)).cloned());
        if own.view.is_superseded() || presence(self.world, member, &urls).is_some_and(|of| !of.awaits_backup)
        {
            self.world.members.process_mut(member).readiness.on_backup_checked();
        }
    }

    /// `--restore-from`. Returns the new files, unless the process has ended.
    pub(super) fn restore(&mut self, member: usize, replaces: Option<Revision>) -> Option<Inspected> {
        let (wal, seed) = (self.world.parameters.wal, wal_seed(self.world, member));
        let host = &mut self.world.members[member];
        let Some(volume) = restore(&self.world.buckets, &host.flags, replaces, wal, seed) else {
            self.world.lose(member, "it refuses to restore the backup");
            return None;
        };
        if let Some(key) = host.keys.difference(&volume.keys).next() {
            let text = format!("replaces its disk by a backup that lacks the {}", words::key(key));
            self.world.verdict.blame(Checker::LastCopy, member, text);
        }
        host.replace_files(volume);
        self.world.log(|| about!([member], "{member} restores the backup"));
        self.survives(member, StartStep::Files("reads the restored files")).then(|| self.inspect(member))?
    }
}

/// Saves a state as a snapshot file, and imports that file.
pub(crate) fn through_snapshot(
    view: &View<MemoryStore>,
    to: &Destination,
) -> Result<MemoryStore, Box<dyn Error>> {
    let mut walk = BackupWalk::begin(view, Versions::of_release("3.7").expect("a known release"));
    let mut file = Vec::new();
    loop {
        let piece = walk.advance(view, BACKUP_PIECE_BYTES).map_err(words::variant)?;
        if piece.is_empty() {
            break;
        }
        file.extend(piece);
        if file.len() > BACKUP_BYTES_MAX {
            return Err("the snapshot does not end".into());
        }
    }
    let database = Database::open(Backup(file))?;
    let (state, mut store) = (EtcdState::read(&database)?, MemoryStore::default());
    let mut write = |batch: WriteBatch| {
        store.write(&batch);
        Ok::<(), String>(())
    };
    let mut importer = Importer::begin(&state, to, database.newest_revision()?);
    importer.take_all(&database, &mut write)?;
    importer.finish(&state, to, &mut write)?;
    Ok(store)
}

struct Backup(Vec<u8>);

impl FileBytes for Backup {
    fn read(&self, offset: u64, bytes: usize) -> Result<Vec<u8>, String> {
        Ok(self.0.get(offset as usize..offset as usize + bytes).ok_or("the file is too short")?.to_vec())
    }

    fn bytes(&self) -> u64 {
        self.0.len() as u64
    }
}
