//! Creates the data directory of a new member that starts with existing data. The directory gets its final
//! name only when it is complete.

use anyhow::{Result, anyhow, bail};
use clap::Args;
use quorate_config::identity::Founding;
use quorate_core::{
    command::MemberAttributes,
    types::{LogId, LogIndex},
    wal::{BOOTSTRAP_TERM, bootstrap_entries},
};
use quorate_etcd::Destination;
use quorate_node::{
    import::LogToContinue,
    storage::{
        data_dir::{self, DataDir},
        unfinished::{RESTORING, Unfinished},
        wal::LOST_AND_FOUND,
    },
};
use quorate_web::url::Url;
use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

#[derive(Args, Debug)]
pub struct Flags {
    /// Name of the new member
    #[arg(long, default_value = "default")]
    name: String,
    /// Data directory to create (default: NAME.etcd)
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Option<PathBuf>,
    /// Directory to create for the write-ahead log (default: inside the data directory)
    #[arg(long, value_name = "DIRECTORY")]
    wal_dir: Option<PathBuf>,
    /// Encrypt the new files with the first master key in this file, as the member with the same flag does. The
    /// keys in the file also decrypt an encrypted backup
    #[arg(long, value_name = "FILE")]
    pub encryption_key_file: Option<PathBuf>,
    /// All members of the new cluster with their peer URLs. Run the command once for each of them
    #[arg(long, value_name = "NAME=URL,..", default_value = "default=http://localhost:2380")]
    initial_cluster: String,
    /// Name of the new cluster, equal on all members. Makes the IDs of the cluster and its members unique
    #[arg(long, value_name = "TOKEN", default_value = "etcd-cluster")]
    initial_cluster_token: String,
    /// Peer URLs of the new member
    #[arg(long, value_name = "URLS", default_value = "http://localhost:2380")]
    initial_advertise_peer_urls: String,
}

/// A member of a new cluster, and the place for its files.
#[derive(Debug)]
pub struct NewMember {
    pub founding: Founding,
    pub data_dir: PathBuf,
    pub unfinished: Unfinished,
    members: BTreeMap<String, Vec<Url>>,
    token: String,
    encryption_key_file: Option<PathBuf>,
}

impl NewMember {
    /// Checks the options, and that the directories have no data.
    ///
    /// # Errors
    /// The text names the flag.
    pub fn new(options: &Flags) -> Result<Self> {
        let advertised = peer_urls(&options.initial_advertise_peer_urls)?;
        let members = quorate_config::initial_cluster(&options.initial_cluster, &options.name, &advertised)?;
        let founding = Founding::new(&members, &options.name, &options.initial_cluster_token)?;
        let data_dir = options.data_dir.clone().unwrap_or_else(|| format!("{}.etcd", options.name).into());
        require_absent(&data_dir, "--data-dir")?;
        // The files of an earlier attempt will be deleted, so it must have ended.
        data_dir::lock_to_read(&data_dir.join(RESTORING))?;
        let wal_dir = data_dir::separate_wal(&data_dir, options.wal_dir.as_deref())?;
        wal_dir.map_or(Ok(()), |wal| require_absent(wal, "--wal-dir"))?;
        Ok(Self {
            founding,
            unfinished: Unfinished::within(&data_dir, wal_dir, RESTORING),
            data_dir,
            members,
            token: options.initial_cluster_token.clone(),
            encryption_key_file: options.encryption_key_file.clone(),
        })
    }

    /// The new cluster.
    #[must_use]
    pub fn destination(&self) -> Destination {
        let names = self.members.keys().filter_map(|name| {
            let member = Founding::new(&self.members, name, &self.token).ok()?.member;
            Some((member, MemberAttributes { member, name: name.clone(), client_urls: Vec::new() }))
        });
        Destination { attributes: names.collect(), ..destination(&self.founding) }
    }

    /// The log of the new member, which has no entries.
    #[must_use]
    pub const fn log(&self) -> LogToContinue {
        LogToContinue::empty(self.founding.identity())
    }

    /// Creates the directory for the unfinished files, without those of earlier attempts.
    ///
    /// # Errors
    /// The disk fails, or the file with the master keys is invalid.
    pub fn create(&self) -> Result<DataDir> {
        Ok(self.unfinished.create(self.encryption_key_file.as_deref())?)
    }
}

/// A new cluster, without the names of its members.
pub fn destination(founding: &Founding) -> Destination {
    let (entries, configuration) = bootstrap_entries(&founding.members);
    Destination {
        // A term above that of new members: this one has data.
        applied: LogId { term: BOOTSTRAP_TERM.next(), index: LogIndex(entries.len() as u64) },
        configuration,
        attributes: [].into(),
        removed: [].into(),
        forks: Vec::new(),
        bump_revision: 0,
        mark_compacted: false,
    }
}

/// An empty directory may exist already: it may be the mount point of a volume. So the files are moved into
/// it when all are complete.
fn require_absent(path: &Path, flag: &str) -> Result<()> {
    let is_foreign = |file: io::Result<fs::DirEntry>| {
        file.map(|file| [RESTORING, LOST_AND_FOUND].iter().all(|own| file.file_name() != *own))
    };
    match fs::read_dir(path).and_then(|files| files.map(is_foreign).collect::<Result<Vec<_>, _>>()) {
        Ok(found) if found.contains(&true) => {
            bail!("{flag} {path:?} is not empty; choose another directory, or delete it")
        }
        Ok(_) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => bail!("cannot read {flag} {path:?}: {error}"),
    }
}

/// Parses the value of `--initial-advertise-peer-urls`.
pub fn peer_urls(text: &str) -> Result<Vec<Url>> {
    Url::list(text.split(',')).map_err(|error| anyhow!("--initial-advertise-peer-urls: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Command, FromArgMatches as _};

    #[test]
    fn a_new_volume_accepts_one_restore_at_a_time() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join(LOST_AND_FOUND)).unwrap();
        let arguments = ["restore", "--data-dir", root.path().to_str().unwrap()];
        let matches = Flags::augment_args(Command::new("restore")).get_matches_from(arguments);
        let flags = Flags::from_arg_matches(&matches).unwrap();
        let _first = NewMember::new(&flags).unwrap().create().unwrap();
        assert!(NewMember::new(&flags).unwrap_err().to_string().contains("in use by another process"));
    }
}
