//! Compares the v2 API of Quorate with etcd 3.4. A random program with a difference is shrunk to the requests
//! that it needs.

mod auth;
mod discovery;
mod draw;
mod etcdctl;
mod import;
mod metrics;
mod mistakes;
mod pair;
mod wire;

use crate::differential::{selection::Selection, shrink::shrink};
use draw::Request;
use harness::prelude::*;
use pair::Pair;

#[tokio::test]
async fn random_programs_get_the_same_responses_and_changes() -> Result<()> {
    let selection = Selection::new(sized(40, 400))?;
    let pair = Pair::start().await?;
    let mut compared = Vec::new();
    for number in selection.numbers.clone() {
        let program = draw::program(selection.seed, number);
        if let Some(found) = play(&pair, &program, &mut compared)? {
            let differs = async |tried: &[Request]| play(&pair, tried, &mut Vec::new());
            let (program, responses) = shrink(program, found, |_| Vec::new(), differs).await?;
            bail!(selection.report(number, &program, &responses));
        }
    }
    for action in ["get", "set", "create", "delete"] {
        let field = format!(r#""action":"{action}""#);
        let count = compared.iter().filter(|response| response.contains(&field)).count();
        println!("{count} of {} responses have the action {action}", compared.len());
        assert!(count > 0 || selection.is_replay, "no response has the action {action}");
    }
    Ok(())
}

/// Returns the first pair of different responses, and adds the equal ones to `compared`.
fn play(pair: &Pair, program: &[Request], compared: &mut Vec<String>) -> Result<Option<[String; 2]>> {
    let start = pair.reset()?;
    let mut find_difference = |requests: Vec<Request>| {
        for request in requests {
            let [etcd, quorate] = pair.send(&request, start)?;
            if etcd != quorate {
                return Ok(Some([etcd, quorate].map(|response| format!("{request}: {response}"))));
            }
            compared.push(etcd);
        }
        Ok(None)
    };
    let (mut waits, others): (Vec<_>, _) =
        program.iter().cloned().partition(|request| request.waits_from.is_some());
    if let Some(difference) = find_difference(others)? {
        return Ok(Some(difference));
    }
    // Waits are served from history, after all changes were made. Their index is limited to existing
    // changes, so that no wait blocks.
    let changes = wire::index(&pair.etcd)? - start;
    waits.iter_mut().for_each(|wait| wait.waits_from = wait.waits_from.min(Some(changes)));
    find_difference([draw::ends(), waits].concat())
}
