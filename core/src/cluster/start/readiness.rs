//! The steps of a running member before it serves clients. Their order is that of [`Task`].

use crate::cluster::lineage::NewLineage;
use crate::command::{Command, MemberAttributes};
use crate::machine::View;
use crate::storage::StateReader;
use crate::types::Monotonic;
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

/// A member waits this long for the verdict of its backup. It must not wait for ever, because the bucket may
/// depend on this cluster.
const BACKUP_PATIENCE: Duration = Duration::from_secs(10);
/// Interval at which a member repeats the hash of its imported content, while no quorum agrees.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The next task of the host. Afterwards, it calls [`Readiness::next`] again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Task {
    /// Propose this step of the comparison of imported content.
    Compare(Command),
    /// Make a linearizable read, and call [`Readiness::on_read`]. The log may hold an announcement that is not applied
    /// yet. And after the read, the member serves no state that is older than before its restart.
    Read,
    /// Propose the lineage of a new cluster, and the name of this member, in this order.
    Announce(Vec<Command>),
    /// Enable authentication, with the users of `--users-file`.
    CreateUsers,
    /// The state is current and names this member. This task comes once.
    Announced,
    /// Ask for a vote. A learner rejects most requests, so clients must not choose this member yet.
    Graduate,
    /// A leader runs its backup, and a follower asks its leader. Call [`Readiness::on_backup_checked`] once the backup
    /// has accepted the cluster, or the alarm for newer data is raised.
    CheckBackup,
    /// Pause.
    Wait,
    /// Serve clients.
    Serve,
}

/// The steps that only some members take.
#[derive(Clone, Copy, Debug, Default)]
pub struct Duties {
    /// `--users-file`.
    pub creates_users: bool,
    /// The member has added itself. A learner that an operator has added stays a learner.
    pub graduates: bool,
    /// `--backup-to`, if the data had a lineage at the start. A new lineage cannot be behind its backup.
    pub checks_backup: bool,
}

/// The progress of one process.
#[derive(Clone, Debug)]
pub struct Readiness {
    attributes: MemberAttributes,
    /// Those that are not done yet.
    duties: Duties,
    reported: Option<Monotonic>,
    has_read: bool,
    is_announced: bool,
    checks_backup_until: Option<Monotonic>,
}

impl Readiness {
    /// `attributes`: the name and the client URLs in the flags.
    #[must_use]
    pub const fn new(attributes: MemberAttributes, duties: Duties) -> Self {
        Self {
            attributes,
            duties,
            reported: None,
            has_read: false,
            is_announced: false,
            checks_backup_until: None,
        }
    }

    /// `is_fresh`: the log has no durable entry of a leader. `lineage` and `token_key` must be random.
    pub fn next<R: StateReader>(
        &mut self,
        view: &View<R>,
        is_fresh: bool,
        now: Monotonic,
        lineage: NewLineage,
        token_key: Bytes,
    ) -> Task {
        let member = self.attributes.member;
        if let Some(check) = view.import_check() {
            if check.has_reported(member) && now.since(*self.reported.get_or_insert(now)) < REPORT_INTERVAL {
                return Task::Wait;
            }
            self.reported = Some(now);
            return Task::Compare(check.next_command(member, token_key));
        }
        if !self.has_read {
            return Task::Read;
        }
        if !self.is_announced {
            // The cluster rejects a member that has a name but starts without data.
            if is_fresh {
                return Task::Wait;
            }
            let commands = announcements(view, &self.attributes, lineage);
            if !commands.is_empty() {
                return Task::Announce(commands);
            }
            if self.duties.creates_users && !view.auth().is_enabled() {
                return Task::CreateUsers;
            }
            self.is_announced = true;
            return Task::Announced;
        }
        if self.duties.graduates && view.configuration().learners.contains(&member) {
            return Task::Graduate;
        }
        if self.awaits_backup() && now < *self.checks_backup_until.get_or_insert(now + BACKUP_PATIENCE) {
            return Task::CheckBackup;
        }
        self.duties = Duties::default();
        Task::Serve
    }

    /// The read of [`Task::Read`] has succeeded.
    pub const fn on_read(&mut self) {
        self.has_read = true;
    }

    /// Ends [`Task::CheckBackup`].
    pub const fn on_backup_checked(&mut self) {
        self.duties.checks_backup = false;
    }

    /// Whether all members may run on old disks, as far as this one knows. Only the backup can tell.
    #[must_use]
    pub const fn awaits_backup(&self) -> bool {
        self.duties.checks_backup
    }
}

/// The commands of [`Task::Announce`] that the state still lacks.
#[must_use]
pub fn announcements<R: StateReader>(
    view: &View<R>,
    attributes: &MemberAttributes,
    lineage: NewLineage,
) -> Vec<Command> {
    let is_known = view.members().iter().any(|known| {
        known.id == attributes.member
            && known.name == attributes.name
            && known.client_urls == attributes.client_urls
    });
    let publish = (!is_known).then(|| Command::Publish(attributes.clone()));
    view.lineage().draw(lineage, view.revision()).into_iter().chain(publish).collect()
}
