//! The output of `quorate recover`: the members, the choice with its reasons, and the steps. Every command is
//! on a line of its own, indented by four spaces.

use super::{
    Options,
    survey::{Origin, Stopped, Survey},
};
use crate::output::table;
use quorate_core::{
    cluster::survivors::{Choice, Objection, Survivor},
    types::{LogId, MemberId},
};
use quorate_node::import::etcd_data::MemberReport;
use std::{collections::BTreeSet, fmt::Write as _, path::Path};

const HEAD: [&str; 9] =
    ["MEMBER", "ID", "ROLE", "DATA", "LAST TERM", "LAST ENTRY", "COMMITTED", "REVISION", "LAST WRITE"];

/// The name of a member or, if it never had one, its id.
fn name(member: &MemberReport) -> &str {
    if member.name.is_empty() { &member.id } else { &member.name }
}

fn list(names: &[String]) -> String {
    match names {
        [] => "no member".into(),
        [one] => one.clone(),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}

/// A word for the shell.
fn word(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-:=,@%+".contains(&byte);
    if !text.is_empty() && text.bytes().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

impl Survey {
    pub fn table(&self) -> String {
        let members = self.members();
        let listed: BTreeSet<&str> = members.iter().map(|member| member.id.as_str()).collect();
        let known = members.iter().map(|member| self.row(member));
        let others =
            self.stopped.iter().filter(|stopped| !listed.contains(stopped.report.member_id.as_str()));
        let others = others.map(|stopped| {
            let directory = stopped.report.directory.display().to_string();
            vec![directory, stopped.report.member_id.clone(), "unknown".into(), "damaged".into()]
        });
        let running = self.answers.iter().filter(|(member, _)| !listed.contains(member.to_string().as_str()));
        let running = running.map(|(member, (url, _))| {
            self.row(&MemberReport { id: member.to_string(), name: url.clone(), ..MemberReport::default() })
        });
        table(&HEAD, known.chain(others).chain(running))
    }

    fn row(&self, member: &MemberReport) -> Vec<String> {
        let role = if member.is_learner { "learner" } else { "voter" };
        let mut row = vec![name(member).to_owned(), member.id.clone(), role.into()];
        let id = u64::from_str_radix(&member.id, 16).ok().map(MemberId);
        if let Some(Stopped { report, .. }) =
            self.stopped.iter().find(|one| one.report.member_id == member.id)
        {
            let damage = if report.needs_state {
                "state lost"
            } else if !report.is_usable {
                "damaged"
            } else if report.is_damaged() {
                "repairable"
            } else {
                "intact"
            };
            let log = &report.log;
            row.extend([damage.into(), log.last_term.to_string(), log.last_index.to_string()]);
            row.extend([log.committed_index.to_string(), report.state.revision.to_string()]);
            row.extend(log.last_write.clone());
        } else if let Some((_, status)) = id.and_then(|id| self.answers.get(&id)) {
            let revision = status.header.as_ref().map_or(0, |header| header.revision);
            row.extend(["member runs".into(), "-".into(), "-".into()]);
            row.extend([status.raft_index.to_string(), revision.to_string()]);
        } else if id.is_some_and(|id| self.listening.contains(&id)) {
            row.push("port is open".into());
        } else {
            row.push("not inspected".into());
        }
        row
    }

    fn name_of(&self, id: MemberId) -> String {
        let id = id.to_string();
        self.members().iter().find(|member| member.id == id).map_or(id, |member| name(member).to_owned())
    }

    /// The chosen survivor, and the writes that may be lost.
    pub fn explain(&self, survivors: &[Survivor], choice: &Choice) -> String {
        let chosen = &survivors[choice.position];
        let own_name = self.name_of(chosen.member);
        let log = &self.stopped(chosen.member).report.log;
        let is_best = choice.given_up.is_empty()
            && !choice.objections.iter().any(|reason| matches!(reason, Objection::Older { .. }));
        let title = if is_best { "Best survivor" } else { "Chosen survivor" };
        let LogId { index, term } = chosen.log_end;
        let mut text = format!("\n{title}: {own_name}. Its log ends at entry {index} of term {term}.");
        let others = survivors.iter().filter(|survivor| survivor.member != chosen.member);
        for other in others {
            let name = self.name_of(other.member);
            let LogId { index, term } = other.log_end;
            let _ = write!(text, " The log of {name} ends at entry {index} of term {term}.");
        }
        if !choice.given_up.is_empty() {
            let names: Vec<String> = choice.given_up.iter().map(|member| self.name_of(*member)).collect();
            let _ = write!(text, "\nThe other side of the fork is {}: keep that data.", list(&names));
        } else if survivors.len() > 1 {
            text += " The newest last term counts first, then the last entry.";
        }
        let _ = write!(text, "\nWrites that {own_name} has never received will be lost");
        if let Some(at) = &log.last_write {
            let _ = write!(text, ". The last change of its log is from {at}");
        }
        text += ".\n";
        if choice.missing_entries > 0 {
            let _ = writeln!(text, "At least {} committed entries are missing.", choice.missing_entries);
        }
        let unseen: Vec<String> = choice.unseen.iter().map(|member| self.name_of(*member)).collect();
        if !unseen.is_empty() {
            let _ = writeln!(
                text,
                "Not inspected: {}. If a disk of these members still exists, inspect it first: it may have \
                 newer writes.",
                list(&unseen)
            );
        }
        text
    }

    /// Replaces the ids of members by their names.
    pub fn with_names(&self, text: &str) -> String {
        let members = self.members();
        members.iter().fold(text.to_owned(), |text, member| text.replace(&member.id, name(member)))
    }

    /// The steps before anything is changed.
    pub fn steps(&self, chosen: &Stopped, options: &Options) -> String {
        let member = MemberId(u64::from_str_radix(&chosen.report.member_id, 16).unwrap_or_default());
        let own_name = self.name_of(member);
        let place = if chosen.origin == Origin::File { " on its machine" } else { "" };
        let mut command = format!("quorate recover {}", word(&chosen.report.directory.display().to_string()));
        if let Some(bump) = options.bump_revision {
            let _ = write!(command, " --bump-revision {bump}");
        }
        let path = |path: &Path| word(&path.display().to_string());
        if let Some(wal) = &options.wal_dir {
            let _ = write!(command, " --wal-dir {}", path(wal));
        }
        if let Some(keys) = &options.encryption_key_file {
            let _ = write!(command, " --encryption-key-file {}", path(keys));
        } else if chosen.report.is_encrypted {
            command += " --encryption-key-file FILE";
        }
        if let Some(urls) = &options.initial_advertise_peer_urls {
            let _ = write!(command, " --initial-advertise-peer-urls {}", word(urls));
        }
        if !options.accept.is_empty() {
            let reasons: Vec<String> = options.accept.iter().map(|reason| reason.name()).collect();
            let _ = write!(command, " --accept {}", reasons.join(","));
        }
        format!(
            "\nNext steps:\n1. Stop {others}, and make sure that nothing starts them again with their old \
             data. A member that was left behind stops as soon as it reaches {own_name}. But if a majority \
             of them runs and cannot reach {own_name}, they elect a leader and serve old data.\n2. Turn the \
             data of {own_name} into a new cluster of one{place}. Run the command as the user that owns the \
             data. By default, the revision jumps, which ends the watches of clients that may have seen lost writes:\n    \
             {command} --yes\n{}",
            self.last_steps(member, 3),
            others = self.names_of_others(member)
        )
    }

    /// The steps after the data was changed.
    pub fn remaining_steps(&self, member: MemberId) -> String {
        let others = self.names_of_others(member);
        let last_steps = self.last_steps(member, 2);
        format!("\nNext steps:\n1. Never start {others} again with their old data.\n{last_steps}")
    }

    fn names_of_others(&self, member: MemberId) -> String {
        list(&self.others(member).iter().map(|other| name(other).to_owned()).collect::<Vec<_>>())
    }

    fn others(&self, member: MemberId) -> Vec<MemberReport> {
        let id = member.to_string();
        self.members().into_iter().filter(|other| other.id != id).collect()
    }

    fn last_steps(&self, member: MemberId, first: usize) -> String {
        let own_name = self.name_of(member);
        let id = member.to_string();
        let own = self.members().into_iter().find(|known| known.id == id).unwrap_or_default();
        let endpoint = own.client_urls.first().map_or("http://localhost:2379", String::as_str);
        let mut text = format!(
            "{first}. Start {own_name} with its usual flags.\n{}. With --auto-join, start the other members with empty \
             data directories. Without it, add them again, one after the other, and start each with an empty data \
             directory and the flags that the command prints:\n",
            first + 1
        );
        for other in self.others(member) {
            let _ = writeln!(
                text,
                "    quorate --endpoints {} member add {} --peer-urls {}{}",
                word(endpoint),
                word(name(&other)),
                word(&other.peer_urls.join(",")),
                if other.is_learner { " --learner" } else { "" }
            );
        }
        let _ = writeln!(
            text,
            "These commands have the addresses from the data. If members have moved, use their new addresses instead, \
             also in --endpoints. If {own_name} has moved, first run `quorate --endpoints CLIENT-URL member update {id} \
             --peer-urls PEER-URL` with its new URLs, so that the others can reach it."
        );
        text
    }

    /// The steps if no data directory was given.
    pub fn stop_and_inspect(&self) -> String {
        if let Some((member, (url, _))) = self.answers.iter().find(|(_, (_, status))| status.leader != 0) {
            return format!(
                "\nNothing to recover: member {member} at {url} has a leader, so a majority of the members \
                 runs.\n"
            );
        }
        let damaged =
            if self.stopped.is_empty() { "" } else { " No log of the given data directories can be read." };
        format!(
            "\nNo member has a leader, or none answers.{damaged} If a majority of the members is lost for \
             good, stop the others, and check the data of each on its machine:\n    quorate check \
             DATA-DIRECTORY -w json > NAME.json\nThen compare them on one machine:\n    quorate recover \
             NAME.json ..\n"
        )
    }
}
