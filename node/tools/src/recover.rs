//! `quorate recover`: chooses the member that continues after a majority of the members is lost for good, and
//! makes its data a new cluster of one.

mod survey;
mod text;

use crate::{
    check,
    client::Connection,
    new_member::peer_urls,
    offline::{self, Source},
    output::{Outcome, print, report},
};
use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, ValueEnum};
use nix::unistd::{Uid, geteuid};
use quorate_core::{
    cluster::survivors::{Choice, Objection, choose},
    wal::Identity,
};
use std::{
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::ExitCode,
};
use survey::{Origin, Survey};

#[derive(Args, Debug)]
#[command(
    after_help = "Exit code: 0 a member can continue or does, 1 it must not, 2 the command line is wrong."
)]
pub struct Options {
    /// Data directories of stopped members, files written by `quorate check -w json`, and client URLs of
    /// running members
    #[arg(value_name = "DIRECTORY|FILE|URL", required = true)]
    survivors: Vec<String>,
    /// Name or ID of the member that continues (default: the one with the newest log)
    #[arg(long, value_name = "NAME|ID")]
    member: Option<String>,
    /// Change the data of the chosen member, so that it starts as a new cluster of one. Without this option,
    /// nothing is changed
    #[arg(long)]
    yes: bool,
    /// Continue although the choice is unsafe for this reason
    #[arg(long, value_name = "REASON", value_enum, value_delimiter = ',')]
    accept: Vec<Reason>,
    /// Least number to add to the revision, so that clients never see a revision twice with different content. Marks
    /// all earlier revisions as compacted. 0 keeps the history (default: 1000000000, or 0 if the member is alone already)
    #[arg(long, value_name = "REVISIONS")]
    #[arg(value_parser = clap::value_parser!(i64).range(0..1 << 62))]
    bump_revision: Option<i64>,
    /// New peer URLs of the member that continues, if it moves to another address
    #[arg(long, value_name = "URLS")]
    initial_advertise_peer_urls: Option<String>,
    /// Directory of the write-ahead log, if the only data directory belongs to a member with --wal-dir
    #[arg(long, value_name = "DIRECTORY")]
    wal_dir: Option<PathBuf>,
    /// File with the master keys, if the members run with --encryption-key-file
    #[arg(long, value_name = "FILE")]
    encryption_key_file: Option<PathBuf>,
}

/// A risk that an operator can accept.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Reason {
    /// A majority of the members is alive. Their later writes will be missing
    MajorityAlive,
    /// Another member has continued alone already. There will be two clusters with different data
    SecondCluster,
    /// Another survivor has newer writes, which will be missing
    OlderLog,
    /// The data of the member is damaged
    Damaged,
    /// The member is a learner
    Learner,
}

impl Reason {
    const fn of(objection: &Objection) -> Self {
        match objection {
            Objection::MajorityAlive(_) | Objection::ForkedMajorityAlive(..) => Self::MajorityAlive,
            Objection::Continued { .. } => Self::SecondCluster,
            Objection::Older { .. } | Objection::Repairable(_) => Self::OlderLog,
            Objection::Damaged => Self::Damaged,
            Objection::Learner => Self::Learner,
        }
    }

    fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

pub async fn run(connection: &Connection, options: Options) -> Outcome {
    let mut survey = Survey::default();
    let directories = options.survivors.iter().filter(|given| Path::new(given).is_dir()).count();
    if options.wal_dir.is_some() && directories != 1 {
        bail!(
            "--wal-dir belongs to one data directory: run `quorate check DIRECTORY --wal-dir \
             DIRECTORY -w json > FILE` for each of them, and give the files"
        );
    }
    for given in &options.survivors {
        survey.add(given, options.wal_dir.as_deref(), options.encryption_key_file.as_deref())?;
    }
    survey.ask_members(connection).await?;
    print(&survey.table())?;
    let survivors = survey.survivors();
    let wanted = options.member.as_ref().map(|wanted| survey.find(wanted)).transpose()?;
    if survivors.is_empty() {
        print(&survey.stop_and_inspect())?;
        return Ok(ExitCode::FAILURE);
    }
    let choice = choose(&survivors, &survey.running(), wanted)?;
    print(&survey.explain(&survivors, &choice))?;
    if rejects(&survey, &choice, &options.accept) {
        return Ok(ExitCode::FAILURE);
    }
    let chosen = survey.stopped(survivors[choice.position].member);
    if !options.yes {
        print(&survey.steps(chosen, &options))?;
        return Ok(ExitCode::SUCCESS);
    }
    let Origin::Directory = chosen.origin else {
        print(&survey.steps(chosen, &options))?;
        bail!("nothing was changed, because the data of the best survivor is on another machine");
    };
    require_owner(&chosen.report.directory, geteuid())?;
    continue_alone(chosen.report.directory.clone(), options).await?;
    print(&survey.remaining_steps(survivors[choice.position].member))?;
    Ok(ExitCode::SUCCESS)
}

/// Reports the objections that the operator has not accepted.
fn rejects(survey: &Survey, choice: &Choice, accepted: &[Reason]) -> bool {
    let open: Vec<Reason> =
        choice.objections.iter().map(Reason::of).filter(|reason| !accepted.contains(reason)).collect();
    for objection in choice.objections.iter().filter(|objection| open.contains(&Reason::of(objection))) {
        report(format_args!("not safe: {}", survey.with_names(&objection.to_string())));
    }
    if choice.objections.iter().any(|objection| matches!(objection, Objection::MajorityAlive(_)))
        && open.contains(&Reason::MajorityAlive)
    {
        report(
            "if the addresses of all members have changed, the members cannot find each other. Give one its old address \
             again, start all, and run `quorate member update` at that member for each other one. If that is impossible, stop all members, and \
             repeat this command with the data of all, with --accept majority-alive, and with the new peer URL of the \
             best survivor in --initial-advertise-peer-urls",
        );
    }
    if !open.is_empty() {
        let reasons: Vec<String> = open.iter().map(|reason| reason.name()).collect();
        report(format_args!("nothing was changed; to continue anyway, add --accept {}", reasons.join(",")));
    }
    !open.is_empty()
}

/// New files are private, so the member could not read those of another user.
fn require_owner(root: &Path, user: Uid) -> Result<()> {
    let files = root.join("member");
    let owner = files.metadata().with_context(|| format!("cannot read {}", files.display()))?.uid();
    ensure!(
        owner == user.as_raw(),
        "nothing was changed, because {} belongs to user {owner}, and the member could not read files \
         of user {user}: run this command with sudo -u '#{owner}'",
        files.display()
    );
    Ok(())
}

/// Changes the data directory, on a thread that may wait for the disk.
async fn continue_alone(root: PathBuf, options: Options) -> Result<()> {
    let urls = options.initial_advertise_peer_urls.as_deref().map(peer_urls).transpose()?;
    let urls = urls.map(|urls| urls.iter().map(ToString::to_string).collect());
    let change = move || {
        let source = Source {
            root: &root,
            wal: options.wal_dir.as_deref(),
            encryption_key_file: options.encryption_key_file.as_deref(),
        };
        offline::continue_alone(&source, urls, options.bump_revision)
            .with_context(|| format!("cannot change {}", root.display()))
    };
    let changed = tokio::task::spawn_blocking(change).await??;
    report(match changed {
        Some(Identity { member, cluster }) => {
            format!("member {member} is now the only member of the new cluster {cluster}")
        }
        None => "this member is the only one of its cluster already: start it as usual".into(),
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_owner_of_the_data_may_recover_it() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("member")).unwrap();
        require_owner(root.path(), geteuid()).unwrap();
        let other = Uid::from_raw(geteuid().as_raw() + 1);
        assert!(require_owner(root.path(), other).unwrap_err().to_string().contains("sudo -u"));
    }
}
