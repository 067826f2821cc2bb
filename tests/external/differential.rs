//! Plays random request sequences ("programs") against etcd 3.7.5 and Quorate, and compares every response. A
//! program with a difference is shrunk to the fewest requests that still show it.

mod draw;
mod management;
mod pair;
mod player;
mod request;
mod response;
pub mod selection;
pub mod shrink;
mod watches;

use futures::future::try_join_all;
use harness::prelude::*;
use pair::Pair;
use request::{Step, abbreviate};
use response::ResponseText;
use selection::Selection;

/// Number of server pairs that work in parallel. They mostly wait for etcd's watches.
const PAIRS: usize = 4;
/// Printed programs use revisions from here on, because 0 has a special meaning.
const SHOWN_START: i64 = 1_000;
/// The share of all requests that must be compared, because a known difference ends its program.
const COMPARED_PERCENT_MIN: usize = 80;

#[tokio::test]
async fn random_programs_get_the_same_responses() -> Result<()> {
    let situations = ["Event {", "succeeded: true", "has been compacted", "too many operations"];
    compare(sized(40, 300), false, &situations).await
}

#[tokio::test]
async fn random_programs_with_users_get_the_same_responses() -> Result<()> {
    let situations = ["Event {", "succeeded: true", "permission denied", "invalid auth token"];
    compare(sized(20, 100), true, &situations).await
}

/// Plays `count` programs. Each of the `situations` must occur in a response.
async fn compare(count: u64, has_users: bool, situations: &[&str]) -> Result<()> {
    let selection = Selection::new(count)?;
    let work = async |first: u64| {
        let (mut pair, mut equal) = (Pair::start().await?, Vec::new());
        for number in (first..selection.numbers.end).step_by(PAIRS) {
            let mut program = draw::program(selection.seed, number, has_users);
            let played = pair.play(&program).await.with_context(|| format!("program {number}"))?;
            if let Some(found) = played.difference {
                program.truncate(played.equal.len() + 1);
                let (program, responses) = explain(&mut pair, program, found).await?;
                let steps: Vec<_> = program.iter().map(|step| step.starting_at(SHOWN_START)).collect();
                let report =
                    selection.report(number, &steps, &responses.map(|response| abbreviate(response.text())));
                bail!("{report}\nThe steps start at revision {SHOWN_START}.");
            }
            equal.extend(played.equal);
        }
        Ok(equal)
    };
    let equal = try_join_all(selection.numbers.clone().take(PAIRS).map(work)).await?.concat();
    if !selection.is_replay {
        let percent = 100 * equal.len() / (selection.numbers.count() * (draw::STEPS + 1));
        println!("{} responses are equal, {percent} % of all", equal.len());
        assert!(percent >= COMPARED_PERCENT_MIN, "only {percent} % of the requests were compared");
        for situation in situations {
            assert!(
                equal.iter().any(|response| response.text().contains(situation)),
                "no response has {situation:?}"
            );
        }
    }
    Ok(())
}

/// Finds the shortest program that still shows a difference.
async fn explain(
    pair: &mut Pair,
    program: Vec<Step>,
    found: [ResponseText; 2],
) -> Result<(Vec<Step>, [ResponseText; 2])> {
    for (restarts, servers) in [(false, "used"), (true, "newly started")] {
        let mut differs = async |tried: &[Step]| {
            if restarts {
                *pair = Pair::start().await?;
            }
            Ok(pair.play(tried).await?.difference)
        };
        if let Some(again) = differs(&program).await? {
            return shrink::shrink(program, again, Step::smaller, differs).await;
        }
        println!("the difference is not reproducible on {servers} servers");
    }
    Ok((program, found))
}
