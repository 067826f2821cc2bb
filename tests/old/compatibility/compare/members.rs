//! Membership changes, which run after all other cases. Added members are never started, and are removed
//! again.

use super::cases::{Case, ctl, http};
use regex::{Captures, Regex};

/// `{own}` is replaced by the first member's peer URL, `{added}` by the ID of the member that was added last.
const EVERYWHERE: &[Case] = &[
    ctl("member add"),
    ctl("member add new"),
    ctl("member add new http://127.0.0.1:1"),
    ctl("member add new --peer-urls=nonsense"),
    ctl("member promote"),
    ctl("member promote nonsense"),
    ctl("member update {follower}"),
    ctl("member remove"),
    http("/v3/cluster/member/add", "{}"),
    http("/v3/cluster/member/add", r#"{"peerURLs":["127.0.0.1:1"]}"#),
    http("/v3/cluster/member/add", r#"{"peerURLs":["http://127.0.0.1"]}"#),
    http("/v3/cluster/member/add", r#"{"peerURLs":["http://127.0.0.1:1/path"]}"#),
    http("/v3/cluster/member/add", r#"{"peerURLs":["{own}"],"isLearner":true}"#),
    http("/v3/cluster/member/promote", r#"{"ID":"{follower}"}"#),
    http("/v3/cluster/member/promote", r#"{"ID":"1234"}"#),
    http("/v3/cluster/member/update", r#"{"ID":"1234","peerURLs":["http://127.0.0.1:1"]}"#),
    http("/v3/cluster/member/remove", r#"{"ID":"1234"}"#),
    ctl("member add new --learner --peer-urls=http://127.0.0.1:1"),
    ctl("member list"),
    ctl("member list -w json"),
    ctl("member list --consistency=s"),
    http("/v3/cluster/member/add", r#"{"peerURLs":["http://127.0.0.1:2"],"isLearner":true}"#),
    ctl("member promote {added}"),
    http("/v3/cluster/member/promote", r#"{"ID":"{added}"}"#),
    ctl("member update {added} --peer-urls=http://127.0.0.1:3"),
    http("/v3/cluster/member/update", r#"{"ID":"{added}","peerURLs":["{own}"]}"#),
    ctl("member update {added} --peer-urls=http://127.0.0.1:4 -w json"),
    http("/v3/cluster/member/list", r#"{"linearizable":true}"#),
    ctl("put with-a-learner 1"),
    ctl("move-leader {added}"),
    ctl("member remove {added}"),
    ctl("member list"),
    http("/v3/cluster/member/add", r#"{"peerURLs":["http://127.0.0.1:5"],"isLearner":true}"#),
    http("/v3/cluster/member/remove", r#"{"ID":"{added}"}"#),
];

const ALONE: &[Case] =
    &[ctl("member remove {follower}"), http("/v3/cluster/member/remove", r#"{"ID":"{follower}"}"#)];

/// A cluster of three keeps its quorum if one voter is added or removed. Every address is used once, because
/// etcd derives member IDs from the address and the current second, and rejects removed IDs.
const TOGETHER: &[Case] = &[
    ctl("member add new --peer-urls=http://127.0.0.1:11"),
    ctl("put with-a-fourth 1"),
    ctl("member remove {added} -w json"),
    http("/v3/cluster/member/add", r#"{"peerURLs":["http://127.0.0.1:12"]}"#),
    http("/v3/cluster/member/add", r#"{"peerURLs":["http://127.0.0.1:13"]}"#),
    http("/v3/cluster/member/add", r#"{"peerURLs":["http://127.0.0.1:14"]}"#),
    ctl("member remove {added}"),
    ctl("member remove {added}"),
    ctl("member list -w json"),
];

/// The membership cases for a cluster of this size.
pub fn cases(members: usize) -> impl Iterator<Item = &'static Case> {
    EVERYWHERE.iter().chain(if members == 1 { ALONE } else { TOGETHER })
}

/// Sorts lists of members. They are ordered by ID, and IDs of added members are random.
pub fn sort_members(text: &str) -> String {
    let lists = [
        (r#"("members":\[\{)(.*?)(\}\])"#, "},{"),
        (r#"(ETCD_INITIAL_CLUSTER=")([^"]*)(")"#, ","),
        // Consecutive lines that each begin with an ID.
        (r"()(<id>, (?:.*\n<id>, )*.*)()", "\n"),
    ];
    lists.iter().fold(text.to_owned(), |text, (rule, separator)| {
        let sorted = |found: &Captures<'_>| {
            let mut items: Vec<&str> = found[2].split(separator).collect();
            items.sort_unstable();
            format!("{}{}{}", &found[1], items.join(separator), &found[3])
        };
        Regex::new(rule).expect("a rule is a valid pattern").replace_all(&text, sorted).into_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::sort_members;

    #[test]
    fn member_lists_are_equal_in_any_order() {
        for (raw, sorted) in [
            (
                r#"{"members":[{"ID":<id>,"a":["y"]},{"ID":<id>,"a":["x"]}]}"#,
                r#"{"members":[{"ID":<id>,"a":["x"]},{"ID":<id>,"a":["y"]}]}"#,
            ),
            ("ETCD_INITIAL_CLUSTER=\"b=2,a=1\"\n", "ETCD_INITIAL_CLUSTER=\"a=1,b=2\"\n"),
            ("<id>, unstarted, , 2\n<id>, started, m1, 1\n", "<id>, started, m1, 1\n<id>, unstarted, , 2\n"),
            ("z\na\n", "z\na\n"),
        ] {
            assert_eq!(sort_members(raw), sorted);
        }
    }
}
