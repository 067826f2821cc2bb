//! A file system of its own for one member: ext4 in a sparse file, mounted in a namespace. It needs root.

use harness::{namespace::Namespace, prelude::*};
use std::{fs, process::Command, sync::Arc};

const ADVICE: &str = "name --faults without those that have \"disk\" in their name, other than old-disk";
const SIZE_BYTES: u64 = 8 << 30;
/// A member may free space right after its disk has filled, for example that of a WAL segment that did not fit.
const FILL_ATTEMPTS: usize = 3;

#[derive(Clone)]
pub struct Disk {
    namespace: Arc<Namespace>,
    /// The mount point.
    folder: String,
}

impl Disk {
    /// Moves the data directory of a member that does not run yet to a new disk.
    pub fn insert(member: &mut Member) -> Result<Self> {
        ensure!(nix::unistd::geteuid().is_root(), "the faults of disks need root; {ADVICE}");
        let (image, folder) = (member.data_dir.with_extension("disk"), member.data_dir.display().to_string());
        fs::create_dir(&folder)?;
        fs::File::create(&image)?.set_len(SIZE_BYTES)?;
        programs::output(Command::new("mkfs.ext4").args(["-q", "-m", "0"]).arg(&image))?;
        let namespace = Namespace::create("mount", "true")?;
        namespace
            .run(&["mount", "-o", "loop", &image.display().to_string(), &folder])
            .with_context(|| format!("cannot mount a loop device; {ADVICE}"))?;
        member.set("--data-dir", &format!("{folder}/data"));
        member.wrapper = namespace.enter();
        Ok(Self { namespace: Arc::new(namespace), folder })
    }

    /// The script finds the mount point in `$0`.
    fn shell(&self, script: &str) -> Command {
        let enter = self.namespace.enter();
        let mut command = Command::new(&enter[0]);
        command.args(&enter[1..]).args(["sh", "-c", script, &self.folder]);
        command
    }

    fn run(&self, script: &str) -> Result<String> {
        programs::output(&mut self.shell(script))
    }

    pub fn wipe(&self) -> Result<()> {
        self.run(r#"rm -r "$0/data""#).map(drop)
    }

    /// Takes all free space, as another program would. Returns whether less than a mebibyte is left.
    pub fn fill(&self) -> Result<bool> {
        let script = format!(r#"fallocate -l {SIZE_BYTES} "$0/filler"; stat -f -c %a "$0""#);
        for _ in 0..FILL_ATTEMPTS {
            if self.run(&script)?.trim().parse::<u64>()? < 256 {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub fn free(&self) -> Result<()> {
        self.run(r#"rm "$0/filler""#).map(drop)
    }

    /// Holds up all writes for a while. The script thaws the disk even if this program is interrupted.
    pub async fn stall(&self, length: Duration) -> Result<()> {
        let seconds = length.as_secs_f64();
        let mut command = self.shell(&format!(
            r#"trap '' HUP INT TERM; fsfreeze -f "$0" && sleep {seconds} && fsfreeze -u "$0""#
        ));
        tokio::task::spawn_blocking(move || programs::output(&mut command).map(drop)).await?
    }

    /// Repeats [`Self::stall`] until the load is stopped.
    pub fn keep_stalling(&self, length: Duration) -> Load {
        let disk = self.clone();
        Load::start(Pace::Clients(1, Duration::ZERO), async move |_, _| disk.stall(length).await)
    }
}
