//! Imports data directories of older releases of etcd, which are kept in `tests/fixtures`. Each etcd was
//! restarted once. Later it was killed before it had written users, roles and the last changes of keys to its
//! database.

use harness::prelude::*;
use std::process::Command;

/// Arguments of etcdctl, and the output after the import.
const EXPECTED: [(&[&str], &str); 5] = [
    (&["get", "", "--from-key", "--keys-only"], "late\n\nleased\n\nt1\n\nt2\n\n"),
    (&["get", "a", "--rev", "4", "--print-value-only"], "3\n"),
    (&["lease", "list"], "found 1 leases\n0000000000000007\n"),
    (&["user", "get", "u"], "User: u\nRoles: r\n"),
    (&["endpoint", "status", "-w", "fields"], "\"Revision\" : 9\n"),
];

#[tokio::test]
async fn quorate_starts_on_data_of_killed_older_releases() -> Result<()> {
    for release in ["3.5", "3.6"] {
        let mut cluster = Cluster::prepare(Server::Quorate, 1, &[])?;
        let member = &mut cluster.members[0];
        std::fs::create_dir_all(&member.data_dir)?;
        let archive = programs::workspace().join(format!("tests/fixtures/etcd-{release}.tar.xz"));
        programs::output(Command::new("tar").arg("-xJf").arg(archive).arg("-C").arg(&member.data_dir))?;
        member.start().await?;
        for (arguments, expected) in EXPECTED {
            let found = member.etcdctl(arguments)?;
            assert!(found.contains(expected), "etcd {release}: {arguments:?} printed {found:?}");
        }
    }
    Ok(())
}
