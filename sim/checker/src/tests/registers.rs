//! The search of registers agrees with one that has no shortcuts.

use super::{script::Script, seeds::seeds};
use crate::operation::{History, Operation};
use crate::{BUDGET, Failure, history::*, search};
use rand_chacha::{
    ChaCha8Rng,
    rand_core::{RngCore, SeedableRng},
};

fn request(access: Access) -> Request {
    Request::Register { name: "r".into(), access }
}

/// Concurrent operations with random responses.
fn random_history(seed: u64) -> Vec<Record> {
    let (mut rng, mut script, mut open) = (ChaCha8Rng::seed_from_u64(seed), Script::default(), Vec::new());
    let mut below = |bound: usize| rng.next_u64() as usize % bound;
    while script.ops < 8 || !open.is_empty() {
        let [from, to] = [below(3), below(4)].map(|number| (number > 0).then(|| number.to_string()));
        if script.ops < 8 && below(4) >= open.len() {
            let (access, response) = match below(3) {
                0 => (Access::Read, Response::Read(from)),
                1 => (Access::Write(to), Response::Written(true)),
                _ => (Access::Swap { from, to }, Response::Written(below(2) == 0)),
            };
            open.push((script.call(request(access)), response));
        } else {
            let (op, response) = open.swap_remove(below(open.len()));
            script.answer(op, if below(3) == 0 { Outcome::Unknown } else { Outcome::Ok { response } });
        }
    }
    script.records
}

fn has_order(open: &[&Operation<'_>], value: &Option<String>) -> bool {
    let can_be_first = |first: &&Operation<'_>| {
        let Request::Register { access, .. } = first.request else { unreachable!() };
        let (response, value) = match access {
            Access::Read => (Response::Read(value.clone()), value),
            Access::Swap { from, .. } if from != value => (Response::Written(false), value),
            Access::Write(to) | Access::Swap { to, .. } => (Response::Written(true), to),
        };
        open.iter().all(|other| other.returned > first.called)
            && first.response().is_none_or(|got| *got == response)
            && has_order(&Vec::from_iter(open.iter().copied().filter(|other| other.id != first.id)), value)
    };
    open.is_empty() || open.iter().any(can_be_first)
}

#[test]
fn the_shortcuts_change_no_verdict() {
    let mut valid = 0;
    for seed in seeds(5_000) {
        let records = random_history(seed);
        let expected =
            has_order(&Vec::from_iter(&History::gather(&records).expect("well formed").aside), &None);
        assert_eq!(search(&records, Store::Exclusive, BUDGET).is_ok(), expected, "seed {seed}: {records:#?}");
        valid += usize::from(expected);
    }
    assert!((1_000..4_000).contains(&valid), "{valid} histories are valid, so one verdict is hardly tested");
}

#[test]
fn an_exhausted_budget_is_no_verdict() {
    let mut script = Script::default();
    let writes =
        Vec::from_iter((0..10).map(|value| script.call(request(Access::Write(Some(value.to_string()))))));
    writes.into_iter().for_each(|op| script.ok(op, Response::Written(true)));
    let read = script.call(request(Access::Read));
    script.ok(read, Response::Read(None));
    assert!(matches!(search(&script.records, Store::Exclusive, 0), Err(Failure::Undecided(_))));
    assert_eq!(script.breaks_without_log().operations[0], read);
}
