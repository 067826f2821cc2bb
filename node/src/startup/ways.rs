//! Carries out the steps of [`Starter`], which chooses the way into the cluster.

use super::{
    applicant,
    inquiry::Inquiry,
    leave_others, outdated,
    recover::{Flags, Inspected, Origin, RecoveredMember},
    restore,
};
use crate::{
    net::{listen::Endpoint, transport::PeerTls},
    storage::{aside::Reason, data_dir::DataDir, earlier_moves},
};
use actix_rt::SystemRunner;
use anyhow::{Context as _, Result, bail};
use quorate_config::{Config, identity::Founding, memory::MemoryBudget};
use quorate_core::{
    cluster::{
        auto_join::REPLACEMENTS_PERIOD,
        start::{Data, Founder, Replaced, StartFlags, Starter, Step, Way},
    },
    types::MemberId,
};
use std::path::PathBuf;

/// The parts of a starting member that a tool lacks: its other flags, and its network.
pub(super) struct Process<'a> {
    pub config: &'a Config,
    pub endpoints: &'a [Endpoint],
    pub tls: &'a PeerTls,
    pub system: &'a SystemRunner,
    pub restore_backup: restore::Restore,
    /// See [`super::force::is_requested`].
    pub is_forced: bool,
}

/// The end of a start that was not refused.
pub(super) enum Entered {
    Member(Box<RecoveredMember>),
    Removed(MemberId),
}

/// Asks the questions of a start, and takes its way. Without a `process`, no peer is asked about itself.
pub(super) fn enter(
    directory: &DataDir,
    flags: &Flags<'_>,
    memory: MemoryBudget,
    process: Option<&Process<'_>>,
) -> Result<Entered> {
    let inspect = || Inspected::read(directory, flags, memory);
    let found = inspect()?;
    let own = || process.context("only a starting member takes this step");
    let (starter, mut step) = begin(directory, flags, &found, process)?;
    let mut founding = None;
    let way = loop {
        step = match step {
            Step::AskFounders { listens } => {
                let founding: &Founding = founding.insert(flags.founders()?);
                let peer_urls = applicant::urls_of(founding, true).concat();
                let listed = applicant::urls_of(founding, false);
                let answers = process.map(|own| Inquiry::new(own, listed).listening(listens).run());
                let founder = Founder { identity: founding.identity(), peer_urls };
                starter.on_founders(&founder, &answers.transpose()?.unwrap_or_default())
            }
            Step::AskMembers(mut members) => {
                members.peer_urls.retain(|member, _| Some(*member) != found.member());
                starter.on_members(&Inquiry::new(own()?, members.peer_urls.into_values().collect()).run()?)
            }
            Step::AskForPlace(known) => {
                let join = flags.join.context("this member has no flags for a join")?;
                starter.on_place(join(known).map_err(|error| format!("{error:#}")))
            }
            Step::Apply { may_found } => {
                let place = applicant::run(own()?, directory, starter.data(), found.lineage(), may_found)?;
                starter.on_application(place)
            }
            Step::Refuse(refusal) => bail!(refusal),
            Step::Take(way) => break way,
        };
    };
    let founders = || founding.clone().context("the founders were not asked");
    let recovered = match way {
        Way::GoOn => found.open(Origin::Log)?,
        Way::ContinueAlone => continue_alone(own()?.config, directory, found.open(Origin::Log)?)?,
        Way::Found => found.open(Origin::Founders(founders()?))?,
        Way::Restore { running, replaces } => {
            // Files must be closed before they move.
            drop(found);
            let Process { config, restore_backup, .. } = own()?;
            restore::run(&config.backup, directory, &founders()?, running, replaces, *restore_backup)?;
            inspect()?.open(Origin::Log)?
        }
        Way::Join { place, replaces: false } => found.open(Origin::Place(place))?,
        Way::Join { place, replaces: true } => {
            drop(found);
            directory.replace_files(Reason::Replaced, None)?;
            inspect()?.open(Origin::Place(place))?
        }
        Way::Leave => return Ok(Entered::Removed(found.member().unwrap_or_default())),
    };
    Ok(Entered::Member(Box::new(recovered)))
}

fn begin(
    directory: &DataDir,
    flags: &Flags<'_>,
    found: &Inspected<'_>,
    process: Option<&Process<'_>>,
) -> Result<(Starter, Step)> {
    let is_existing = flags.join.is_some();
    let data = found.data()?;
    let Some(&Process { config, is_forced, .. }) = process else {
        // A tool may also work on the data of a member that must not run.
        let data = match data {
            Data::Removed | Data::Member(_) => found.member_data(None),
            other => other,
        };
        return Ok(Starter::begin(
            StartFlags { is_existing, ..StartFlags::default() },
            data,
            Replaced::default(),
        ));
    };
    let flags = StartFlags {
        auto_join: config.auto_join,
        is_existing,
        restores: config.backup.restore_from.is_some(),
        is_forced,
        is_sole: flags.founding.as_ref().is_ok_and(|founding| founding.members.len() == 1),
    };
    Ok(Starter::begin(flags, data, count_replaced(directory)))
}

fn count_replaced(directory: &DataDir) -> Replaced {
    let root = directory.root();
    let folders = [Reason::Replaced.folders(&root.join("member")), earlier_moves::replaced(root)].concat();
    let is_recent = |folder: &&PathBuf| {
        let moved = folder.metadata().and_then(|found| found.modified());
        moved.is_ok_and(|moved| moved.elapsed().unwrap_or_default() < REPLACEMENTS_PERIOD)
    };
    Replaced { ever: folders.len(), recently: folders.iter().filter(is_recent).count() }
}

fn continue_alone(
    config: &Config,
    directory: &DataDir,
    mut recovered: RecoveredMember,
) -> Result<RecoveredMember> {
    let peer_urls = config.advertise_peer_urls.iter().map(ToString::to_string).collect();
    if leave_others(&mut recovered, Some(peer_urls), config.force_new_cluster_bump)? {
        tracing::warn!(
            target: "quorate", member_id = %recovered.identity.member, cluster_id = %recovered.identity.cluster,
            "continuing as a new cluster of one (--force-new-cluster): never start the other members with their old \
             data again"
        );
    } else if let Some(reason) = outdated::reason(directory.root(), &recovered.identity)? {
        bail!(reason);
    }
    Ok(recovered)
}
