//! Imports files in the web console with Firefox, because browsers decode files differently.

use crate::browser::{assert_no_failure, run_claims};
use harness::prelude::*;
use serde_json::json;

/// Playwright's driver for an unchanged Firefox is experimental, and can lose a page or the browser. Such a run
/// decides nothing, so it is repeated once. A run with a failed assertion, wait or request is never repeated.
#[tokio::test]
async fn imports_work_in_firefox() -> Result<()> {
    const DECIDED: [&str; 4] = ["AssertionError", "TimeoutError", "Error: v3/", "Error: console/"];
    let run = async || {
        run_claims(Cluster::start(Server::Quorate, 1, &[]).await?, json!({ "suite": "firefox" })).await
    };
    let mut failure = run().await?;
    if failure.as_ref().is_some_and(|output| !DECIDED.iter().any(|error| output.contains(error))) {
        failure = run().await?;
    }
    assert_no_failure(failure);
    Ok(())
}
