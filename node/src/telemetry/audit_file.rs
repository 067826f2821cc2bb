//! The file of the audit log (`--audit-log`). A thread writes it, so that requests do not wait.

use crate::telemetry::TelemetryError;
use crate::telemetry::log_file::LogFile;
use prometheus_client::registry::Registry;
use quorate_config::AuditSettings;
use quorate_web::AuditLog;
use std::{
    io,
    sync::mpsc::{Receiver, channel},
    thread,
    time::Duration,
};

/// Interval between writes. Lines that arrive in between are written together.
const GATHERED: Duration = Duration::from_millis(10);
/// Maximum size of a write. A longer line is written alone.
const WRITE_BYTES: usize = 64 << 10;
/// Time to write the last lines when the process ends.
const END_TIMEOUT: Duration = Duration::from_secs(1);

/// The thread that writes the lines of an [`AuditLog`].
#[derive(Debug)]
pub struct AuditFile {
    pub log: AuditLog,
    /// Disconnected when all lines are written.
    written: Receiver<()>,
}

impl AuditFile {
    /// # Errors
    /// The file cannot be opened.
    pub fn start(settings: &AuditSettings, registry: &mut Registry) -> Result<Self, TelemetryError> {
        let failed = |error| TelemetryError::AuditLog(settings.path.clone(), error);
        let mut file = LogFile::open(&settings.path, settings.rotation).map_err(failed)?;
        let log = AuditLog::new(settings.reads, registry);
        let (writing, written) = channel();
        let lines = log.clone();
        let run = move || {
            let _writing = writing;
            let mut writer = Writer::default();
            while let Some(came) = lines.take() {
                match writer.write(&came, |piece| file.write(piece)) {
                    0 => {}
                    lost => lines.lose(lost),
                }
                thread::sleep(GATHERED);
            }
        };
        thread::Builder::new().name("audit-log".into()).spawn(run).map_err(failed)?;
        Ok(Self { log, written })
    }

    /// Writes the remaining lines, within a timeout.
    pub fn end(&self) {
        self.log.close();
        let _ = self.written.recv_timeout(END_TIMEOUT);
    }
}

/// Writes lines. After an error, the next call tries again.
#[derive(Debug, Default)]
struct Writer {
    /// The last write failed, and may have written a part of a line.
    is_broken: bool,
}

impl Writer {
    /// Returns the number of lost lines.
    fn write(&mut self, mut lines: &[u8], mut write: impl FnMut(&[u8]) -> io::Result<()>) -> u64 {
        let mut lost = 0;
        while !lines.is_empty() {
            let (piece, others) = lines.split_at(whole_lines(lines));
            lines = others;
            // A failed write may have left a part of a line, so the next one begins with a line break.
            let written = if self.is_broken { write(&[b"\n", piece].concat()) } else { write(piece) };
            match &written {
                Ok(()) if self.is_broken => tracing::info!(
                    target: "quorate",
                    "writing to the audit log works again"
                ),
                Err(error) if !self.is_broken => {
                    tracing::error!(
                        target: "quorate", %error,
                        "cannot write the audit log; lines are lost until writing works again (metric \
                         quorate_audit_lines_lost_total)"
                    );
                }
                _ => {}
            }
            self.is_broken = written.is_err();
            if self.is_broken {
                lost += piece.iter().filter(|byte| **byte == b'\n').count() as u64;
            }
        }
        lost
    }
}

/// Number of bytes of the lines that go into the next write.
fn whole_lines(lines: &[u8]) -> usize {
    let is_end = |byte: &u8| *byte == b'\n';
    let window = &lines[..lines.len().min(WRITE_BYTES)];
    window
        .iter()
        .rposition(is_end)
        .or_else(|| lines.iter().position(is_end))
        .map_or(lines.len(), |end| end + 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    #[test]
    fn large_output_is_split_between_lines() {
        let long = [&vec![b'a'; WRITE_BYTES][..], b"\nb\n"].concat();
        assert_eq!((whole_lines(b"a\nb\n"), whole_lines(&long)), (4, WRITE_BYTES + 1));
        let short = b"12345678\n".repeat(WRITE_BYTES / 8);
        assert_eq!(whole_lines(&short), WRITE_BYTES / 9 * 9);
    }

    #[test]
    fn lost_lines_are_counted_and_writing_resumes() {
        let mut writer = Writer::default();
        let mut written = Vec::new();
        assert_eq!(writer.write(b"a\n", |piece| written.write_all(piece)), 0);
        let mut half = |piece: &[u8]| {
            written.push(piece[0]);
            Err(io::ErrorKind::StorageFull.into())
        };
        assert_eq!(writer.write(b"b\nc\n", &mut half), 2);
        assert_eq!(writer.write(b"d\n", |piece| written.write_all(piece)), 0);
        assert_eq!(writer.write(b"e\n", |piece| written.write_all(piece)), 0);
        assert_eq!(String::from_utf8(written).unwrap(), "a\nb\nd\ne\n");
    }
}
