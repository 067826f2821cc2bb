//! Runs `sim/verify.py` on histories of real members. This verifier shares no code with Quorate or with the
//! checker.

use harness::{
    history::{Checked, WHOLE_LOG},
    prelude::*,
};
use quorate_checker::{
    Step,
    history::{Outcome, Record, Response},
};
use std::process::Command;

/// Number of acknowledged writes before and after the fault.
const WRITES: u64 = 100;

/// Returns an error unless the verifier accepts a history.
pub fn ensure_accepted(history: &Checked) -> Result<()> {
    let (is_valid, verdict) = verify(history)?;
    ensure!(is_valid, "sim/verify.py rejects the history: {verdict}");
    Ok(())
}

/// Whether the history is valid, and the beginning of the verifier's output.
fn verify(history: &Checked) -> Result<(bool, String)> {
    let file = tempfile::NamedTempFile::new()?;
    history.export(file.path())?;
    let script = programs::workspace().join("sim/verify.py");
    let output =
        Command::new("python3").arg(script).arg(file.path()).output().context("cannot start python3")?;
    let has_decided = matches!(output.status.code(), Some(0 | 1)) && output.stderr.is_empty();
    ensure!(has_decided, "sim/verify.py has failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok((output.status.success(), format!("{:.300}", String::from_utf8_lossy(&output.stdout).trim())))
}

#[tokio::test]
async fn the_verifier_accepts_a_real_history_unless_a_write_is_lost() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 3, &[WHOLE_LOG]).await?;
    let history = History::record(&cluster, Mix::default());
    history.progress(WRITES).await?;
    history.kill_all(&mut cluster)?;
    cluster.start_all().await?;
    history.progress(WRITES).await?;
    let mut history = history.check(&mut cluster).await?;
    ensure_accepted(&history)?;

    let last_put = history.records.iter().rev().find_map(|record| match record {
        Record::Return { op, outcome: Outcome::Ok { response: Response::Put { .. }, .. }, .. } => Some(*op),
        _ => None,
    });
    let lost = Step::Operation(last_put.context("no put was acknowledged")?);
    history.witness.entries.retain(|entry| entry.step != lost);
    let (is_valid, verdict) = verify(&history)?;
    assert!(!is_valid, "the log lacks {lost:?}: {verdict}");
    Ok(())
}
