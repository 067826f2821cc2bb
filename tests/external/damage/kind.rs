//! The kinds of damage. Each changes a file in place, so that it also affects a process that has the file
//! open.

use super::class::Class;
use anyhow::{Result, ensure};
use harness::{files, random::Random};
use std::{
    fs,
    path::{Path, PathBuf},
};

/// Maximum number of blocks that are searched for a used byte. Most of a new WAL segment is zeros.
const BLOCKS_MAX: usize = 10_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    /// Flip one bit.
    Flip,
    /// Cut off the end of the file.
    Truncate,
    /// Exchange the file with another file of the member, of the same class if there is one.
    Swap,
    /// Overwrite the file with the same file of another member.
    Foreign,
    /// Overwrite the file with an older copy.
    RollBack,
}

/// Data directories that no running process changes.
#[derive(Debug)]
pub struct Directories<'a> {
    pub damaged: &'a Path,
    pub old_copy: &'a Path,
    pub other_member: &'a Path,
}

impl Kind {
    pub const ALL: [Self; 5] = [Self::Flip, Self::Truncate, Self::Swap, Self::Foreign, Self::RollBack];

    /// Damages a random file of a class, and describes the damage. `None`: this kind cannot change any file
    /// of the class, for example because the file is equal on all members.
    pub fn apply(
        self,
        class: Class,
        directories: &Directories<'_>,
        random: &mut Random,
    ) -> Result<Option<String>> {
        let candidates = class.files(directories.damaged)?;
        ensure!(!candidates.is_empty(), "the member has no file of this class");
        for path in shuffled(candidates, random) {
            if let Some(change) = self.change(&path, class, directories, random)? {
                return Ok(Some(format!("{} {change}", short(&path))));
            }
        }
        Ok(None)
    }

    fn change(
        self,
        path: &Path,
        class: Class,
        directories: &Directories<'_>,
        random: &mut Random,
    ) -> Result<Option<String>> {
        let sources = match self {
            Self::Flip => {
                let (offset, bit) = (used_byte(path, random)?, random.below(8));
                files::flip(path, offset, bit)?;
                return Ok(Some(format!("has bit {bit} of byte {offset} flipped")));
            }
            Self::Truncate => {
                let used = used_byte(path, random)?;
                // An interrupted copy often ends at a power of two.
                let length = if random.below(2) == 0 { used } else { used.next_power_of_two() / 2 };
                fs::File::options().write(true).open(path)?.set_len(length)?;
                return Ok(Some(format!("is truncated to {length} bytes")));
            }
            Self::Swap => {
                let others = [class.files(directories.damaged)?, files::list(directories.damaged)?];
                others.into_iter().flat_map(|files| shuffled(files, random)).collect()
            }
            Self::Foreign => counterparts(path, directories.damaged, directories.other_member, class)?,
            Self::RollBack => counterparts(path, directories.damaged, directories.old_copy, class)?,
        };
        let own = fs::read(path)?;
        for source in sources {
            let content = fs::read(&source)?;
            if content != own {
                fs::write(path, content)?;
                if self == Self::Swap {
                    fs::write(&source, own)?;
                }
                return Ok(Some(format!("has the content of {}", short(&source))));
            }
        }
        Ok(None)
    }
}

/// The same file in another data directory. Tables and their lists never change but get successors with new
/// names, so the files of the same class and folder follow, newest first.
fn counterparts(path: &Path, own: &Path, other: &Path, class: Class) -> Result<Vec<PathBuf>> {
    let same = other.join(path.strip_prefix(own)?);
    let similar = class.files(other)?.into_iter().rev().filter(|file| file.parent() == same.parent());
    Ok(same.exists().then(|| same.clone()).into_iter().chain(similar).collect())
}

/// The offset of a random byte that is not zero, or 0 if none is found.
fn used_byte(path: &Path, random: &mut Random) -> Result<u64> {
    let found = (0..BLOCKS_MAX).find_map(|_| files::used_byte(path, random).transpose());
    Ok(found.transpose()?.unwrap_or(0))
}

fn shuffled(mut files: Vec<PathBuf>, random: &mut Random) -> Vec<PathBuf> {
    files.sort_by_cached_key(|_| random.below(u64::MAX));
    files
}

/// A path from the name of its data directory on.
fn short(path: &Path) -> String {
    let data_dir = path.ancestors().find(|folder| folder.join("member").is_dir());
    let relative = data_dir.and_then(|folder| path.strip_prefix(folder.parent()?).ok());
    relative.unwrap_or(path).display().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The journal and the version file of a member after damage to a file of this class.
    fn after(kind: Kind, class: Class) -> [Vec<u8>; 2] {
        let root = tempfile::tempdir().expect("a directory");
        let [damaged, old_copy, other_member] = &["own", "old", "other"].map(|name| {
            let folder = root.path().join(name);
            fs::create_dir(&folder).expect("a directory");
            fs::write(folder.join("0.jnl"), name).expect("a file");
            fs::write(folder.join("version"), "3").expect("a file");
            folder
        });
        let directories = Directories { damaged, old_copy, other_member };
        let change = kind.apply(class, &directories, &mut Random::new(1, 0)).expect("files of the class");
        let content = ["0.jnl", "version"].map(|name| fs::read(damaged.join(name)).expect("a file"));
        assert_eq!(change.is_none(), content == [&b"own"[..], b"3"]);
        content
    }

    #[test]
    fn each_kind_changes_a_file_of_the_selected_class() {
        let [flipped, _] = after(Kind::Flip, Class::Journal);
        assert_eq!(flipped.iter().zip(b"own").map(|(new, old)| (new ^ old).count_ones()).sum::<u32>(), 1);
        assert!(after(Kind::Truncate, Class::Journal)[0].len() < 3);
        assert_eq!(after(Kind::Swap, Class::Journal), [&b"3"[..], b"own"]);
        assert_eq!(after(Kind::Foreign, Class::Journal), [&b"other"[..], b"3"]);
        assert_eq!(after(Kind::RollBack, Class::Journal), [&b"old"[..], b"3"]);
    }

    #[test]
    fn an_equal_copy_does_not_count_as_damage() {
        assert_eq!(after(Kind::Foreign, Class::Version), [&b"own"[..], b"3"]);
    }
}
