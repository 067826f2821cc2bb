//! A control group that limits the memory of a member, as a container does. The page cache counts, too.
//! Creating one needs root.

use crate::prelude::*;
use std::{
    fs,
    io::Write as _,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU32, Ordering},
};

/// The folder of the hierarchy and the file with the limit, in versions 1 and 2 of control groups.
const VERSIONS: [(&str, &str); 2] =
    [("/sys/fs/cgroup/memory", "memory.limit_in_bytes"), ("/sys/fs/cgroup", "memory.max")];

/// Must be dropped after its member has ended.
#[derive(Debug)]
pub struct MemoryLimit(PathBuf);

impl MemoryLimit {
    /// Applies from the member's next start on.
    pub fn set(member: &mut Member, bytes: u64) -> Result<Self> {
        static CREATED: AtomicU32 = AtomicU32::new(0);
        let (root, file) = VERSIONS[usize::from(!Path::new(VERSIONS[0].0).is_dir())];
        let name =
            format!("quorate-tests-{}-{}", std::process::id(), CREATED.fetch_add(1, Ordering::Relaxed));
        let limit = Self(Path::new(root).join(name));
        let folder = limit.0.display();
        // Only the kernel may create the file: in an ordinary folder, the limit would have no effect.
        fs::create_dir(&limit.0)
            .and_then(|()| fs::File::options().write(true).open(limit.0.join(file)))
            .and_then(|mut file| file.write_all(bytes.to_string().as_bytes()))
            .map_err(|error| {
                anyhow!(
                    "cannot limit memory with the control group {folder}: {error}; run as root, on a kernel \
                     with the memory controller"
                )
            })?;
        let enter = format!(r#"echo $$ > {folder}/cgroup.procs && exec "$0" "$@""#);
        member.wrapper.extend(["/bin/sh".into(), "-c".into(), enter]);
        Ok(limit)
    }
}

impl Drop for MemoryLimit {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}
