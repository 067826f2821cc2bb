//! Delays, stalls and counts the syncs (`fsync` and `fdatasync`) of any program, etcd and a static Quorate
//! included. It needs a C compiler and Linux 5.19, but no root. Reads and writes keep their speed.

use crate::{member::Member, programs};
use anyhow::Result;
use std::{fs::File, os::unix::fs::FileExt as _, time::Duration};
use tempfile::TempDir;

/// The fields of `struct control` in `slow_disk.c`, in their order.
enum Field {
    DelayUs,
    IsStalled,
    Syncs,
}

impl Field {
    fn offset(self) -> u64 {
        self as u64 * size_of::<u64>() as u64
    }
}

/// One disk for any number of programs. It is fast at first, and its syncs do not wait for each other. It must
/// exist whenever one of the programs starts.
#[derive(Debug)]
pub struct SlowDisk {
    folder: TempDir,
    control: File,
}

impl SlowDisk {
    pub fn new() -> Result<Self> {
        let folder = TempDir::with_prefix("quorate-tests-")?;
        programs::compile(include_str!("slow_disk.c"), &[], &folder.path().join("slow-disk"))?;
        let disk = Self { control: File::create_new(folder.path().join("control"))?, folder };
        // Writing the last field gives the file its size.
        disk.set(Field::Syncs, 0).map(|()| disk)
    }

    /// A disk for these members, from their next start on. Their [`Member::wrapper`] stays in effect.
    pub fn under<'a>(members: impl IntoIterator<Item = &'a mut Member>) -> Result<Self> {
        let disk = Self::new()?;
        for member in members {
            member.wrapper = [disk.wrapper(), std::mem::take(&mut member.wrapper)].concat();
        }
        Ok(disk)
    }

    /// The command prefix that runs a program on this disk.
    pub fn wrapper(&self) -> Vec<String> {
        ["slow-disk", "control"].map(|name| self.folder.path().join(name).display().to_string()).into()
    }

    /// Lets each sync take this much longer, also those that have begun.
    pub fn delay(&self, delay: Duration) -> Result<()> {
        self.set(Field::DelayUs, delay.as_micros().try_into()?)
    }

    /// Holds all syncs until [`Self::resume`].
    pub fn stall(&self) -> Result<()> {
        self.set(Field::IsStalled, 1)
    }

    pub fn resume(&self) -> Result<()> {
        self.set(Field::IsStalled, 0)
    }

    /// The number of syncs that have begun on this disk.
    pub fn syncs(&self) -> Result<u64> {
        let mut bytes = [0; size_of::<u64>()];
        self.control.read_exact_at(&mut bytes, Field::Syncs.offset())?;
        Ok(u64::from_ne_bytes(bytes))
    }

    fn set(&self, field: Field, value: u64) -> Result<()> {
        Ok(self.control.write_all_at(&value.to_ne_bytes(), field.offset())?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::prelude::*;
    use std::process::Command;

    const DELAY: Duration = Duration::from_millis(200);

    /// `sync` calls `fsync` for a file, or `fdatasync` with `--data`.
    fn start_sync(disk: &SlowDisk, options: &[&str]) -> Result<Process> {
        let wrapper = disk.wrapper();
        Process::spawn(Command::new(&wrapper[0]).args([&wrapper[1], "sync", &wrapper[1]]).args(options))
    }

    #[tokio::test]
    async fn both_kinds_of_syncs_are_delayed_and_counted() -> Result<()> {
        let disk = SlowDisk::new()?;
        disk.delay(DELAY)?;
        for options in [&[][..], &["--data"]] {
            let start = Instant::now();
            start_sync(&disk, options)?.wait_success().await?;
            assert!(start.elapsed() >= DELAY);
        }
        assert_eq!(disk.syncs()?, 2);
        Ok(())
    }

    #[tokio::test]
    async fn a_stall_holds_syncs_until_its_end_or_a_kill() -> Result<()> {
        let disk = SlowDisk::new()?;
        disk.stall()?;
        let (mut held, mut killed) = (start_sync(&disk, &[])?, start_sync(&disk, &[])?);
        eventually("both syncs begin", async || Ok(disk.syncs()? == 2)).await?;
        killed.kill()?;
        tokio::time::sleep(DELAY).await;
        assert!(!held.has_ended()?);
        disk.resume()?;
        held.wait_success().await.map(drop)
    }
}
