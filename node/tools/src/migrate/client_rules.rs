//! The rules of etcd 3.7 that an older etcd lacks. Quorate follows them, so a client that works today may be rejected
//! after the switch. No file shows which requests the clients send, so these are notes and not problems.

/// The releases of etcd that lack rules, at least in their earlier patches.
const OLDER: [&str; 3] = ["3.4", "3.5", "3.6"];

const ALWAYS: &str = "a watch with a negative start revision is cancelled, and a read with an unknown sort order or target fails";
const WITH_AUTHENTICATION: [&str; 4] = [
    "Status, MemberList, the list of alarms and all requests about leases need a login. For example, RabbitMQ calls \
     Status before it logs in, and so may a health check",
    "Compact, MoveLeader, Downgrade, and raising or disarming an alarm need the role root",
    "renewing a lease needs the permission to write all its keys. Listing its keys needs the permission to read them, \
     and listing all leases needs that for the keys of all leases",
    "the operations of a nested transaction need their permissions, too. A put in a transaction needs the permission to \
     read its key for prev_kv, and to write the other keys of its lease",
];

/// `cluster_version` is that of etcd's data. It has no patch number, and is empty in a young cluster.
pub fn notes(cluster_version: &str, has_authentication: bool) -> Vec<String> {
    let is_older =
        |release: &&str| cluster_version.strip_prefix(release).is_some_and(|rest| rest.starts_with('.'));
    let release = OLDER.into_iter().find(is_older);
    if release.is_none() && !cluster_version.is_empty() {
        return Vec::new();
    }
    let release = release.unwrap_or("before 3.7");
    let note = |rule| {
        format!(
            "check your clients, because etcd {release} may lack this rule of etcd 3.7 and Quorate: {rule}"
        )
    };
    WITH_AUTHENTICATION.into_iter().filter(|_| has_authentication).chain([ALWAYS]).map(note).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_etcd_gets_the_rules_that_concern_it() {
        for version in ["3.4.0", "3.5.0", "3.6.0", ""] {
            assert!(notes(version, true)[0].contains("Status"), "{version}");
        }
        assert_eq!([notes("3.7.0", true).len(), notes("3.5.0", false).len()], [0, 1]);
    }
}
