//! A log file with rotation (`--enable-log-rotation`). Old files are in the same folder and have the names of
//! etcd: `name-TIME.log`, with `.gz` if they are compressed.

use crate::{clock::local_time, storage::durable};
use flate2::{Compression, write::GzEncoder};
use quorate_config::LogRotation;
use std::{
    cmp::Reverse,
    collections::BTreeSet,
    ffi::OsStr,
    fs::{self, File, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown},
    path::{Path, PathBuf},
    sync::mpsc::{SyncSender, sync_channel},
    thread,
    time::Duration,
};
use time::{
    OffsetDateTime, PlainDateTime, format_description::StaticFormatDescription, macros::format_description,
};

/// Format of the time in the names of old files.
const ENDED: StaticFormatDescription =
    format_description!("[year]-[month]-[day]T[hour]-[minute]-[second].[subsecond digits:3]");
const COMPRESSED: &str = "gz";
/// Mode of new files, as in etcd: logs contain data about clients.
const MODE: u32 = 0o600;

/// The current log file.
#[derive(Debug)]
pub struct LogFile {
    old: OldFiles,
    file: File,
    bytes: u64,
    /// The time in the name of the last old file. The next one must be later, so that the names differ.
    ended: PlainDateTime,
    /// Starts the cleanup of old files, which may take long. One pending signal covers all later ones.
    tidy: SyncSender<()>,
}

impl LogFile {
    /// # Errors
    /// A file that cannot be opened, or a folder that cannot be created.
    pub fn open(path: &Path, rotation: LogRotation) -> io::Result<Self> {
        let old = OldFiles { path: path.to_owned(), rotation };
        fs::create_dir_all(old.folder())?;
        let file = OpenOptions::new().create(true).append(true).mode(MODE).open(path)?;
        let (tidy, signals) = sync_channel(1);
        let tidied = old.clone();
        thread::Builder::new().name("log-rotation".into()).spawn(move || {
            while signals.recv().is_ok() {
                // The next run tries again.
                let _ = tidied.tidy();
            }
        })?;
        let _ = tidy.try_send(());
        Ok(Self { bytes: file.metadata()?.len(), ended: PlainDateTime::MIN, old, file, tidy })
    }

    /// Writes a line. Starts a new file before, if the line does not fit into the current one.
    ///
    /// # Errors
    /// The line was not written, or only a part of it.
    pub fn write(&mut self, line: &[u8]) -> io::Result<()> {
        if self.bytes > 0 && self.bytes + line.len() as u64 > self.old.rotation.file_bytes {
            // If there can be no new file, the current one grows.
            let _ = self.rotate();
        }
        self.file.write_all(line)?;
        self.bytes += line.len() as u64;
        Ok(())
    }

    fn rotate(&mut self) -> io::Result<()> {
        let mut ended = self.old.now().max(self.ended + Duration::from_millis(1));
        // The names of a previous process may be ahead of the clock.
        while self.old.is_taken(ended) {
            ended += Duration::from_millis(1);
        }
        match fs::rename(&self.old.path, self.old.path_of(ended)) {
            // The file was moved or deleted by another process.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            renamed => renamed?,
        }
        let before = self.file.metadata()?;
        let file = OpenOptions::new().create(true).append(true).mode(MODE).open(&self.old.path)?;
        file.set_permissions(before.permissions())?;
        // Only root can change the owner. Without root, the file already has the right owner.
        let _ = fchown(&file, Some(before.uid()), Some(before.gid()));
        self.file = file;
        self.bytes = 0;
        self.ended = ended;
        let _ = self.tidy.try_send(());
        Ok(())
    }
}

/// The old files of a log.
#[derive(Clone, Debug)]
struct OldFiles {
    path: PathBuf,
    rotation: LogRotation,
}

impl OldFiles {
    fn now(&self) -> PlainDateTime {
        let now = if self.rotation.local_time { local_time() } else { OffsetDateTime::now_utc() };
        now.date().with_time(now.time())
    }

    fn folder(&self) -> &Path {
        durable::parent(&self.path)
    }

    /// The text before and after the time in the names of old files.
    fn around(&self) -> (String, &str) {
        let name = self.path.file_name().and_then(OsStr::to_str).unwrap_or_default();
        let (name, extension) = name.split_at(name.rfind('.').unwrap_or(name.len()));
        (format!("{name}-"), extension)
    }

    fn path_of(&self, ended: PlainDateTime) -> PathBuf {
        let (before, after) = self.around();
        self.folder().join(format!("{before}{}{after}", ended.format(ENDED).expect("a date with a time")))
    }

    fn is_taken(&self, ended: PlainDateTime) -> bool {
        let path = self.path_of(ended);
        path.exists() || path.with_added_extension(COMPRESSED).exists()
    }

    /// Deletes old files above the limits of number and age, and compresses the others if configured.
    fn tidy(&self) -> io::Result<()> {
        let LogRotation { files, days, compress, .. } = self.rotation;
        let (before, after) = self.around();
        let ended = |name: &str| {
            let name = name.strip_suffix(&format!(".{COMPRESSED}")).unwrap_or(name);
            PlainDateTime::parse(name.strip_prefix(&before)?.strip_suffix(after)?, ENDED).ok()
        };
        let entries = fs::read_dir(self.folder())?.filter_map(Result::ok);
        // After an interrupted compression, a file exists in both forms.
        let all: BTreeSet<_> =
            entries.filter_map(|entry| ended(entry.file_name().to_str()?)).map(Reverse).collect();
        let age = days.map(|days| Duration::from_secs(days.saturating_mul(24 * 60 * 60)));
        let oldest = age.and_then(|age| self.now().checked_sub(age.try_into().ok()?));
        for (newer, Reverse(ended)) in all.into_iter().enumerate() {
            let path = self.path_of(ended);
            let compressed = path.with_added_extension(COMPRESSED);
            if files.is_some_and(|files| newer >= files) || oldest.is_some_and(|oldest| ended < oldest) {
                let _ = fs::remove_file(path);
                let _ = fs::remove_file(compressed);
            } else if compress && path.exists() {
                let mut old = File::open(&path)?;
                let into = OpenOptions::new()
                    .create(true)
                    .write(true)
                    .truncate(true)
                    .mode(MODE)
                    .open(&compressed)?;
                into.set_permissions(old.metadata()?.permissions())?;
                let mut encoder = GzEncoder::new(into, Compression::default());
                io::copy(&mut old, &mut encoder)?;
                encoder.finish()?;
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::read::GzDecoder;
    use std::io::Read as _;

    const ROTATION: LogRotation =
        LogRotation { file_bytes: 10, days: None, files: None, local_time: false, compress: false };

    /// The contents of all files in a folder, with the current log last.
    fn texts(folder: &Path) -> Vec<String> {
        let mut paths: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
        paths.sort();
        let text = |path: PathBuf| {
            let mut text = String::new();
            match path.extension() == Some("gz".as_ref()) {
                true => GzDecoder::new(File::open(path).unwrap()).read_to_string(&mut text).unwrap(),
                false => File::open(path).unwrap().read_to_string(&mut text).unwrap(),
            };
            text
        };
        paths.into_iter().map(text).collect()
    }

    fn write(folder: &Path, rotation: LogRotation, lines: &[&str]) -> OldFiles {
        let mut file = LogFile::open(&folder.join("q.log"), rotation).unwrap();
        lines.iter().for_each(|line| file.write(line.as_bytes()).unwrap());
        file.old
    }

    #[test]
    fn files_are_rotated_by_size_between_lines() {
        let folder = tempfile::tempdir().unwrap();
        write(folder.path(), ROTATION, &["one\n", "two\n", "three\n", "longer than a file\n", "four\n"]);
        write(folder.path(), ROTATION, &["five\n", "six\n"]);
        assert_eq!(
            texts(folder.path()),
            ["one\ntwo\n", "three\n", "longer than a file\n", "four\nfive\n", "six\n"]
        );
    }

    #[test]
    fn a_restarted_process_overwrites_no_old_file() {
        let folder = tempfile::tempdir().unwrap();
        let lines: Vec<String> = (100..200).map(|number| format!("line {number}\n")).collect();
        for part in lines.chunks(50) {
            write(folder.path(), ROTATION, &part.iter().map(String::as_str).collect::<Vec<_>>());
        }
        assert_eq!(texts(folder.path()), lines);
    }

    #[test]
    fn old_files_are_compressed_and_deleted() {
        let folder = tempfile::tempdir().unwrap();
        for name in [
            "q-2020-01-01T00-00-00.000.log.gz",
            "q-2020-01-01T00-00-00.log",
            "q-other.log",
            "r-2020-01-01T00-00-00.000.log",
        ] {
            fs::write(folder.path().join(name), []).unwrap();
        }
        let lines = ["1 2 3 4 5\n", "2 3 4 5 6\n", "3 4 5 6 7\n", "4 5 6 7 8\n"];
        let old = write(folder.path(), ROTATION, &lines);
        OldFiles { rotation: LogRotation { days: Some(1), compress: true, ..ROTATION }, ..old.clone() }
            .tidy()
            .unwrap();
        let others = ["", "", ""];
        assert_eq!(
            texts(folder.path()),
            [&others[..1], &lines[..3], &others[..1], &lines[3..], &others[..1]].concat()
        );
        OldFiles { rotation: LogRotation { files: Some(1), ..ROTATION }, ..old }.tidy().unwrap();
        assert_eq!(
            texts(folder.path()),
            [&others[..1], &lines[2..3], &others[..1], &lines[3..], &others[..1]].concat()
        );
    }

    #[test]
    fn a_deleted_log_file_is_created_again() {
        let folder = tempfile::tempdir().unwrap();
        let mut file = LogFile::open(&folder.path().join("q.log"), ROTATION).unwrap();
        file.write(b"one two\n").unwrap();
        fs::remove_file(folder.path().join("q.log")).unwrap();
        file.write(b"three\n").unwrap();
        assert_eq!(texts(folder.path()), ["three\n"]);
    }
}
