//! The pipe through which the output of a member reaches its log file, as under a container runtime.

use harness::prelude::*;
use nix::{sys::stat::Mode, unistd::mkfifo};
use std::{
    fs::File,
    io::{self, Read as _, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

/// A pipe holds 64 KiB, so a member can log 3 MB per second.
const DRAIN_PERIOD: Duration = Duration::from_millis(20);
/// The byte that fills a pipe. It is left out of the file.
const FILLER: u8 = 0;

pub struct LogPipe {
    pub file: PathBuf,
    ends: Arc<Ends>,
}

struct Ends {
    /// Open for reading and writing, and never blocks.
    pipe: File,
    file: File,
    is_clogged: AtomicBool,
}

impl LogPipe {
    /// Sends the output of all incarnations of a member to a file in `folder`.
    pub fn insert(member: &mut Member, folder: &Path) -> Result<Self> {
        let (path, file) =
            (member.data_dir.with_extension("pipe"), folder.join(format!("{}.log", member.name)));
        mkfifo(&path, Mode::S_IRWXU)?;
        member
            .wrapper
            .extend(["sh", "-c", r#"exec "$@" >"$0" 2>&1"#, &path.display().to_string()].map(String::from));
        let pipe = File::options().read(true).write(true).custom_flags(nix::libc::O_NONBLOCK).open(path)?;
        let ends = Arc::new(Ends { pipe, file: File::create(&file)?, is_clogged: AtomicBool::new(false) });
        let weak = Arc::downgrade(&ends);
        tokio::spawn(async move {
            while weak.upgrade().inspect(|ends| ends.drain()).is_some() {
                tokio::time::sleep(DRAIN_PERIOD).await;
            }
        });
        Ok(Self { file, ends })
    }

    /// Stops reading, and fills the pipe. Returns whether it is full.
    pub fn clog(&self) -> bool {
        self.ends.is_clogged.store(true, Relaxed);
        // Single bytes leave no room in the last page.
        let error = std::iter::repeat_with(|| (&self.ends.pipe).write(&[FILLER])).find_map(Result::err);
        error.is_some_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    pub fn unclog(&self) {
        self.ends.is_clogged.store(false, Relaxed);
    }
}

impl Ends {
    fn drain(&self) {
        if !self.is_clogged.load(Relaxed) {
            let mut bytes = Vec::new();
            // An empty pipe ends the read with an error. A log that cannot be saved must not stop the member.
            let _ = (&self.pipe).read_to_end(&mut bytes);
            bytes.retain(|byte| *byte != FILLER);
            let _ = (&self.file).write_all(&bytes);
        }
    }
}

impl Drop for LogPipe {
    fn drop(&mut self) {
        self.unclog();
        self.ends.drain();
    }
}
