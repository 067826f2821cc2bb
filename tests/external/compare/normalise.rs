//! Makes outputs of two servers comparable: replaces IDs, hashes, sizes, durations and addresses by
//! placeholders, and sorts lists that have a random order.

use regex::{Captures, Regex};
use std::sync::LazyLock;

/// Patterns, applied in order, each with a replacement or a separator.
type Rules = LazyLock<Vec<(Regex, &'static str)>>;

static PLACEHOLDERS: Rules = LazyLock::new(|| {
    compile(&[
        // JSON: numbers in fields for IDs, hashes and sizes. The gateway writes them as strings.
        (r#""(cluster_id|member_id|ID|leader|memberID)":"?\d+"?"#, r#""$1":<id>"#),
        (r#""(hash)":\d+"#, r#""$1":<hash>"#),
        (r#""(dbSize|dbSizeInUse|dbSizeQuota)":"?\d+"?"#, r#""$1":<size>"#),
        (r#""(took)":"[^"]*""#, r#""$1":<duration>"#),
        // etcdctl's `-w fields` format.
        (r#""(ClusterID|MemberID|ID|Leader)" : \d+"#, r#""$1" : <id>"#),
        (r#""(Hash)" : \d+"#, r#""$1" : <hash>"#),
        (r#""(DBSize|DBSizeInUse|DBSizeQuota)" : \d+"#, r#""$1" : <size>"#),
        (r#""(Took)" : "?[^\n"]*"?"#, r#""$1" : <duration>"#),
        // Alarms in Go's text format, which contains one or two spaces depending on the build.
        (r"\bmemberID:\d+ +alarm:", "memberID:<id> alarm:"),
        // Plain text.
        (r"127\.0\.0\.1:\d+", "<address>"),
        (r"\b\d+(\.\d+)?(ns|µs|ms|s)\b", "<duration>"),
        (r"\b\d+(\.\d+)? [kMG]?B\b|\b\d+%", "<size>"),
        (r"(<address>(?:, |,))\d{1,10}\b", "$1<hash>"),
        // IDs are printed without leading zeros, so one in 16 is shorter.
        (r"\b[0-9a-f]{10,16}\b", "<id>"),
        // Tables are padded to the width of the replaced values.
        (r" +<", " <"),
        (r"─+", "─"),
        (r"│ +", "│ "),
        (r" +│", " │"),
        // Messages of JSON parsers differ; error codes do not.
        (
            r#""message":"(?:proto:|unexpected EOF|invalid character |invalid type: |invalid value: |EOF while |expected )[^}]*""#,
            r#""message":"<parser>""#,
        ),
        // etcd logs entries that Quorate does not (see docs/reference/differences.md).
        (r#"("(?:raftIndex|raftAppliedIndex)":"?)\d+"#, "$1<position>"),
        (r#"("(?:RaftIndex|RaftAppliedIndex)" : )\d+"#, "$1<position>"),
        (r"((?:true|false), (?:true|false), \d+, )\d+, \d+", "$1<position>"),
        (r"(│ +(?:true|false) │ +(?:true|false) │ +\d+ │) +\d+ │ +\d+", "$1<position>"),
        // The remaining TTL of a lease depends on timing.
        (r#"("(?:TTL|ttl)":"?)\d+("?,"(?:grantedTTL|granted-ttl)")"#, "$1<remaining>$2"),
        (r#"("TTL" : )\d+(\n"GrantedTTL")"#, "$1<remaining>$2"),
    ])
});

/// With several members, the number of elections is random.
static TERMS: Rules = LazyLock::new(|| {
    compile(&[
        (r#"("(?:raft_term|raftTerm)":"?)\d+"#, "$1<position>"),
        (r#"("(?:RaftTerm)" : )\d+"#, "$1<position>"),
        (r"((?:true|false), (?:true|false), )\d+", "$1<position>"),
        (r"(│ +(?:true|false) │ +(?:true|false) │) +\d+", "$1<position>"),
    ])
});

/// etcd returns the keys of a lease and the checks of a probe in random order.
static UNORDERED: Rules = LazyLock::new(|| {
    compile(&[
        (r"(attached keys\(\[)([^\]]*)(\])", " "),
        (r#"("keys":\[)([^\]]*)(\])"#, ","),
        (r"(?m)()^(\[[+-]\].*(?:\n+\[[+-]\].*)*)()", "\n"),
    ])
});

static MEMBER_LISTS: Rules = LazyLock::new(|| {
    compile(&[
        (r#"("members":\[\{)(.*?)(\}\])"#, "},{"),
        (r#"(ETCD_INITIAL_CLUSTER=")([^"]*)(")"#, ","),
        // Consecutive lines that each begin with an ID.
        (r"()(<id>, (?:.*\n<id>, )*.*)()", "\n"),
    ])
});

fn compile(rules: &[(&str, &'static str)]) -> Vec<(Regex, &'static str)> {
    rules.iter().map(|(pattern, with)| (Regex::new(pattern).expect("a valid pattern"), *with)).collect()
}

/// Hides everything that may differ in the output of a cluster with this number of members.
pub fn normalise(text: &str, members: usize) -> String {
    let rules = PLACEHOLDERS.iter().chain(TERMS.iter().filter(|_| members > 1));
    let text =
        rules.fold(text.to_owned(), |text, (pattern, with)| pattern.replace_all(&text, *with).into_owned());
    sort(&UNORDERED, &text)
}

/// Sorts lists of members in a normalised text. They are ordered by ID, and IDs of added members are random.
pub fn sort_members(text: &str) -> String {
    sort(&MEMBER_LISTS, text)
}

/// Sorts the items in the second of each pattern's three groups.
fn sort(lists: &Rules, text: &str) -> String {
    lists.iter().fold(text.to_owned(), |text, (pattern, separator)| {
        let sorted = |found: &Captures<'_>| {
            let mut items: Vec<&str> = found[2].split(separator).collect();
            items.sort_unstable();
            format!("{}{}{}", &found[1], items.join(separator), &found[3])
        };
        pattern.replace_all(&text, sorted).into_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_hashes_sizes_durations_and_addresses_become_placeholders() {
        for (raw, normal) in [
            (
                r#"{"header":{"cluster_id":14841639068965178418,"member_id":10276657743932975437}}"#,
                r#"{"header":{"cluster_id":<id>,"member_id":<id>}}"#,
            ),
            (
                r#"{"cluster_id":"14841639068965178418","revision":"2"}"#,
                r#"{"cluster_id":<id>,"revision":"2"}"#,
            ),
            (
                "8e9e05c52164694d, started, m1, http://127.0.0.1:2380, http://127.0.0.1:2379, false",
                "<id>, started, m1, http://<address>, http://<address>, false",
            ),
            ("209b480cd650f, started, m1", "<id>, started, m1"),
            (
                "127.0.0.1:2379 is healthy: successfully committed proposal: took = 1.834167ms",
                "<address> is healthy: successfully committed proposal: took = <duration>",
            ),
            (
                "127.0.0.1:2379, 8e9e05c52164694d, 3.7.5, 3.7.0, 20 kB, 16 kB, 20%, 2.1 GB, true",
                "<address>, <id>, 3.7.5, 3.7.0, <size>, <size>, <size>, <size>, true",
            ),
            ("127.0.0.1:2379, 3245166379", "<address>, <hash>"),
            (
                "\"MemberID\" : 10276657743932975437\n\"Revision\" : 1",
                "\"MemberID\" : <id>\n\"Revision\" : 1",
            ),
        ] {
            assert_eq!(normalise(raw, 1), normal);
        }
    }

    #[test]
    fn keys_values_revisions_and_counts_are_not_replaced() {
        for text in [
            r#"{"kvs":[{"key":"Zm9v","create_revision":2,"mod_revision":3,"version":2,"value":"YmFy"}],"count":1}"#,
            "foo\nbar\n",
            "compacted revision 7",
        ] {
            assert_eq!(normalise(text, 1), text);
        }
    }

    #[test]
    fn only_remaining_ttls_and_the_order_of_keys_are_hidden() {
        for (raw, aside) in [
            (r#"{"TTL":"599","grantedTTL":"600"}"#, r#"{"TTL":"<remaining>","grantedTTL":"600"}"#),
            (r#"{"ttl":59,"granted-ttl":60}"#, r#"{"ttl":<remaining>,"granted-ttl":60}"#),
            ("\"TTL\" : 59\n\"GrantedTTL\" : 60", "\"TTL\" : <remaining>\n\"GrantedTTL\" : 60"),
            (r#"{"TTL":"600"}"#, r#"{"TTL":"600"}"#),
            ("attached keys([b a])", "attached keys([a b])"),
            (r#"{"keys":["Yg==","YQ=="]}"#, r#"{"keys":["YQ==","Yg=="]}"#),
        ] {
            assert_eq!(normalise(raw, 1), aside);
        }
    }

    #[test]
    fn indexes_are_always_hidden_and_terms_with_several_members() {
        for (raw, one, several) in [
            (
                r#"{"raft_term":2,"raftIndex":9}"#,
                r#"{"raft_term":2,"raftIndex":<position>}"#,
                r#"{"raft_term":<position>,"raftIndex":<position>}"#,
            ),
            (
                "\"RaftTerm\" : 2\n\"Revision\" : 3",
                "\"RaftTerm\" : 2\n\"Revision\" : 3",
                "\"RaftTerm\" : <position>\n\"Revision\" : 3",
            ),
            (
                "true, false, 2, 9, 9, ",
                "true, false, 2, <position>, ",
                "true, false, <position>, <position>, ",
            ),
            (
                "│ true │ false │ 2 │ 9 │ 9 │",
                "│ true │ false │ 2 │<position> │",
                "│ true │ false │<position> │<position> │",
            ),
        ] {
            assert_eq!(normalise(raw, 1), one);
            assert_eq!(normalise(raw, 3), several);
        }
    }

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
