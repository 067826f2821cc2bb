//! The checker accepts valid histories, and no changed history that the exhaustive search rejects.

use super::generate::{Settings, history_and_witness};
use super::seeds::seeds;
use crate::{BUDGET, Failure, check, history::*, search, wgl::is_linearizable};
use rand_chacha::{
    ChaCha8Rng,
    rand_core::{RngCore, SeedableRng},
};

/// Changes one response, or the time of one record, at random.
fn tamper(records: &mut [Record], rng: &mut ChaCha8Rng) {
    let mut pick = |bound: usize| rng.next_u64() as usize % bound.max(1);
    if pick(4) == 0 {
        // Moves a return back, or a call forward, past a neighbouring record of another operation.
        let place = pick(records.len() - 1);
        let of = |record: &Record| match record {
            Record::Invoke { op, .. } | Record::Return { op, .. } => Some(*op),
            _ => None,
        };
        if of(&records[place]) != of(&records[place + 1]) {
            records.swap(place, place + 1);
            // Only the order of the records counts, but their times must not decrease.
            for record in records {
                if let Record::Invoke { at, .. } | Record::Return { at, .. } | Record::Attached { at, .. } =
                    record
                {
                    *at = 0;
                }
            }
        }
        return;
    }
    let answered: Vec<_> =
        (0..records.len()).filter(|&i| matches!(records[i], Record::Return { .. })).collect();
    if answered.is_empty() {
        return;
    }
    let Record::Return { outcome, .. } = &mut records[answered[pick(answered.len())]] else { unreachable!() };
    match outcome {
        Outcome::Unknown => {}
        Outcome::Refused(refused) => {
            *refused = [
                Refused::Compacted,
                Refused::FutureRevision,
                Refused::KeyNotFound,
                Refused::Other("x".into()),
            ][pick(4)]
            .clone();
        }
        _ if pick(6) == 0 => {
            *outcome = [
                Outcome::Unknown,
                Outcome::Refused(Refused::Compacted),
                Outcome::Refused(Refused::FutureRevision),
            ][pick(3)]
            .clone();
        }
        Outcome::Ok { response, .. } => tamper_response(response, &mut pick),
    }
}

fn tamper_response(response: &mut Response, pick: &mut impl FnMut(usize) -> usize) {
    let shift = if pick(2) == 0 { 1 } else { -1 };
    match response {
        Response::Range { revision, kvs, count, .. } => match (pick(4), kvs.first_mut()) {
            (0, Some(kv)) => kv.mod_revision += shift,
            (1, Some(kv)) => kv.version += shift,
            (2, Some(kv)) => kv.value.push(b'!'),
            (3, _) => *count += shift,
            _ => *revision += shift,
        },
        Response::Put { revision, prev_kv } => match prev_kv {
            Some(kv) if pick(2) == 0 => kv.version += shift,
            _ => *revision += shift,
        },
        Response::DeleteRange { revision, deleted, .. } => {
            *if pick(2) == 0 { revision } else { deleted } += shift
        }
        Response::Txn { revision, succeeded, responses } => match (pick(3), responses.first_mut()) {
            (0, _) => *succeeded = !*succeeded,
            (1, Some(first)) if !matches!(first, Response::Txn { .. }) => tamper_response(first, pick),
            _ => *revision += shift,
        },
        Response::Compact { revision } | Response::Watch { revision } => *revision += shift,
        _ => {
            unreachable!("not generated")
        }
    }
}

/// Compares both verdicts on many histories after the given number of random changes. Returns how many are
/// still valid.
fn agree(seeds: std::ops::Range<u64>, settings: impl Fn(u64) -> Settings, tampers: u64) -> usize {
    let mut hold = 0;
    for seed in seeds {
        let (mut records, witness) = history_and_witness(seed, settings(seed));
        let mut rng = ChaCha8Rng::seed_from_u64(!seed);
        for _ in 0..tampers {
            tamper(&mut records, &mut rng);
        }
        let (verdict, expected) = (check(&records, &witness), is_linearizable(&records));
        // A changed history may be valid in another order than the log's, but a history that fits the log
        // must be valid.
        let agrees = if verdict.is_ok() { expected } else { tampers > 0 };
        assert!(agrees, "seed {seed}: the search returns {expected}, the checker {verdict:?}\n{records:#?}");
        match search(&records, Store::Exclusive, BUDGET) {
            Ok(_) => {
                assert!(expected || !is_exact(&records), "seed {seed}: a violation passes\n{records:#?}")
            }
            Err(Failure::Violation(found)) => assert!(!expected, "seed {seed}: a false alarm: {found}"),
            Err(Failure::Undecided(why)) => panic!("seed {seed}: {why}"),
        }
        hold += usize::from(expected);
    }
    hold
}

/// Without a log, compactions and errors have no exact place among the revisions.
fn is_exact(records: &[Record]) -> bool {
    !records.iter().any(|record| {
        matches!(
            record,
            Record::Invoke { request: Request::Compact { .. }, .. }
                | Record::Return { outcome: Outcome::Refused(_), .. }
        )
    })
}

/// The number of histories of a test.
fn histories() -> u64 {
    std::env::var_os("QUORATE_LONG").map_or(600, |_| 3_000)
}

fn mixed(seed: u64) -> Settings {
    Settings {
        dull_values: seed.is_multiple_of(3),
        unknown_percent: [0, 15, 40][seed as usize % 3],
        keys: 1 + seed % 3,
        ..Settings::small()
    }
}

#[test]
fn valid_histories_pass_the_checker_and_the_search() {
    assert_eq!(agree(seeds(histories()), mixed, 0) as u64, histories());
}

#[test]
fn no_invalid_history_passes_after_one_change() {
    let percent = agree(seeds(histories()), mixed, 1) as u64 * 100 / histories();
    assert!(
        (10..90).contains(&percent),
        "{percent} % of the histories are still valid, so the changes prove little"
    );
}

#[test]
fn no_invalid_history_passes_after_three_changes() {
    agree(seeds(histories()), mixed, 3);
}
