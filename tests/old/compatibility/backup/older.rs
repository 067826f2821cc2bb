//! Imports data directories of older releases of etcd, which are kept in `tests/fixtures`. Each etcd was
//! restarted once. Later it was killed before it had written users, roles and the last changes of keys to its
//! database.

use super::{Outcome, start};
use crate::harness::{
    process::{Cluster, Server, Site},
    programs,
};
use std::process::Command;

const RELEASES: [&str; 2] = ["3.5", "3.6"];
/// Arguments of etcdctl, and the output after the import.
const EXPECTED: [(&[&str], &str); 5] = [
    (&["get", "", "--from-key", "--keys-only"], "late\n\nleased\n\nt1\n\nt2\n\n"),
    (&["get", "a", "--rev", "4", "--print-value-only"], "3\n"),
    (&["lease", "list"], "found 1 leases\n0000000000000007\n"),
    (&["user", "get", "u"], "User: u\nRoles: r\n"),
    (&["endpoint", "status", "-w", "fields"], "\"Revision\" : 9\n"),
];

pub(super) fn quorate_starts_on_data_of_killed_older_releases() -> Outcome {
    for release in RELEASES {
        let mut cluster = Cluster::prepare(Server::Quorate, Site::on_loopback(1)?, &[])?;
        let member = &mut cluster.members[0];
        std::fs::create_dir_all(&member.data_dir)?;
        let archive = programs::workspace().join(format!("tests/fixtures/etcd-{release}.tar.xz"));
        programs::output(Command::new("tar").arg("-xJf").arg(archive).arg("-C").arg(&member.data_dir))?;
        start(member, Server::Quorate)?;
        for (arguments, expected) in EXPECTED {
            let found = member.etcdctl(arguments)?;
            if !found.contains(expected) {
                return Err(format!("etcd {release}: {arguments:?} printed {found:?}").into());
            }
        }
    }
    Ok(())
}
