//! Histories that are built from entries, and their comparison.

use super::*;
use crate::cluster::lineage::Lineage;
use crate::command::{Command, Put, encode_command};
use crate::types::{Incarnation, MemberId, Revision};
use alloc::string::ToString;

fn put(key: &'static str) -> Payload {
    let request = RequestId { member: MemberId(1), incarnation: Incarnation(1), sequence: 1 };
    Payload::Command {
        request,
        command: encode_command(&Command::Put(Put { key: key.into(), ..Put::default() })),
    }
}

/// Applies entries of one term. Each command makes a revision.
fn after(outline: &Outline, term: u64, payloads: &[Payload]) -> Outline {
    let mut outline = outline.clone();
    for payload in payloads {
        let Point { mark, revision } = outline.end;
        let entry =
            Entry { id: LogId { term: Term(term), index: mark.index.next() }, payload: payload.clone() };
        let revision = if payload.request().is_some() { revision.next() } else { revision };
        outline.end = Point { mark: mark.then(&entry), revision };
        if matches!(payload, Payload::Begin(_)) {
            outline.begins.push(outline.end);
        }
    }
    outline
}

fn copy() -> Outline {
    after(&Outline::default(), 2, &[Payload::Begin(7), put("a")])
}

#[test]
fn the_chain_never_changes() {
    assert_eq!(copy().end.mark.chain, Chain(4_032_483_478_975_299_296));
}

#[test]
fn entries_before_the_first_beginning_have_no_chain() {
    assert_eq!(after(&Outline::default(), 2, &[Payload::Empty, put("a")]).end.mark.chain, Chain(0));
}

#[test]
fn an_old_copy_is_behind() {
    let newest = after(&after(&copy(), 2, &[put("b")]), 3, &[Payload::Begin(8)]);
    let relations = [compare(&copy(), &newest), compare(&newest, &copy()), compare(&newest, &newest)];
    assert_eq!(relations, [Relation::Behind, Relation::Ahead, Relation::Same]);
}

#[test]
fn a_term_that_is_led_twice_is_a_fork() {
    let first = after(&copy(), 3, &[Payload::Begin(8), put("b")]);
    for later in [&[put("b")][..], &[put("b"), put("c")]] {
        let second = after(&after(&copy(), 3, &[Payload::Begin(9)]), 3, later);
        assert_eq!([compare(&first, &second), compare(&second, &first)], [Relation::Forked; 2]);
    }
}

#[test]
fn a_leader_with_old_memory_forks_at_its_first_other_command() {
    let [first, second] = ["b", "c"].map(|key| after(&copy(), 2, &[put(key), put("d")]).end.mark);
    assert_eq!((first.id(), compare(&first, &second)), (second.id(), Relation::Forked));
}

#[test]
fn a_longer_log_of_an_earlier_term_is_a_fork() {
    let id = |term, index| LogId { term: Term(term), index: LogIndex(index) };
    let relations = [id(2, 9), id(2, 5), id(3, 9)].map(|end| compare(&end, &id(3, 5)));
    assert_eq!(relations, [Relation::Forked, Relation::Forked, Relation::Ahead]);
}

#[test]
fn a_restored_lineage_is_forked_from_its_parent_and_unrelated_to_others() {
    let parent = Lineage { id: Some(LineageId(1)), ..Lineage::default() };
    let restored = Lineage { id: Some(LineageId(2)), forks: parent.restored_at(Revision(5)), ..parent };
    let relations = [1, 2, 3].map(|id| compare(&restored, &LineageId(id)));
    assert_eq!(relations, [Relation::Forked, Relation::Same, Relation::Unrelated]);
}

#[test]
fn a_loss_names_the_revisions_that_each_side_lacks() {
    let newest = after(&copy(), 2, &[put("b"), put("c"), put("d")]);
    let cluster = after(&copy(), 3, &[Payload::Begin(9), put("e")]);
    assert_eq!(
        Loss::between(&cluster, Holder::Member(MemberId(0xc)), Some(&newest)).describe(|id| id.to_string()),
        "member c has the newer data: it has revisions 2 to 4 that the cluster lacks, and lacks revision 2 of the cluster"
    );
}

#[test]
fn forgotten_beginnings_prove_nothing() {
    let forked = after(&Outline::default(), 2, &[Payload::Begin(9)]);
    let long = after(&forked, 3, &alloc::vec![Payload::Begin(9); outline::BEGINS_MAX + 1]);
    assert_eq!((compare(&long, &copy()), long.shared_revision(&copy())), (Relation::Ahead, None));
}
