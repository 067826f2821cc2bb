//! Exports the history of real members, and runs `sim/verify.py` on it: a verifier that shares no code with
//! Quorate or with the checker.

use crate::harness::programs;
use quorate_checker::{Witness, history::Record};
use std::{
    error::Error,
    fs::{self, File},
    io::BufWriter,
    path::Path,
    process::Command,
};

/// Writes a history to a file, and returns whether the verifier accepts it.
pub fn export(records: &[Record], witness: Option<&Witness>, file: &Path) -> Result<bool, Box<dyn Error>> {
    let witness = witness.filter(|witness| witness.is_whole);
    let witness =
        witness.ok_or("the history cannot be exported: the beginning of the Raft log is missing")?;
    quorate_checker::export(records, &witness.entries, &mut BufWriter::new(File::create(file)?))?;
    let (is_valid, verdict) = verify(file)?;
    println!("{}sim/verify.py {}: {verdict}", if is_valid { "" } else { "FAILED: " }, file.display());
    Ok(is_valid)
}

/// Removes the last acknowledged put from the log in a copy of an exported history, as if the cluster had
/// lost it. Returns whether the verifier rejects the copy.
pub fn rejects_lost_write(file: &Path) -> Result<bool, Box<dyn Error>> {
    let text = fs::read_to_string(file)?;
    let mut lines: Vec<&str> = text.lines().collect();
    let parse = |line: &str| serde_json::from_str::<serde_json::Value>(line).unwrap_or_default();
    let mut returns = lines.iter().rev().map(|line| parse(line)["Return"].take());
    let put = returns.find(|found| found["outcome"]["Ok"]["response"]["Put"].is_object());
    let put = put.ok_or("no put was acknowledged")?;
    let entry = lines.iter().rposition(|line| parse(line)["Entry"]["step"]["Operation"] == put["op"]);
    lines.remove(entry.ok_or("an acknowledged put has no entry")?);
    let mut header = parse(lines[0]);
    header["History"]["entries"] = (header["History"]["entries"].as_u64().ok_or("no header")? - 1).into();
    let copy = tempfile::NamedTempFile::new()?;
    fs::write(&copy, format!("{header}\n{}", lines[1..].join("\n")))?;
    let (is_valid, verdict) = verify(copy.path())?;
    let failed = if is_valid { "FAILED: " } else { "" };
    println!("{failed}sim/verify.py without the entry of operation {}: {verdict}", put["op"]);
    Ok(!is_valid)
}

/// Whether the history is valid, and the beginning of the verifier's output.
fn verify(file: &Path) -> Result<(bool, String), Box<dyn Error>> {
    let output = Command::new("python3").arg(programs::workspace().join("sim/verify.py")).arg(file).output();
    let output = output.map_err(|error| format!("python3 cannot be started: {error}"))?;
    match output.status.code() {
        Some(code @ (0 | 1)) if output.stderr.is_empty() => {
            Ok((code == 0, format!("{:.300}", String::from_utf8_lossy(&output.stdout).trim())))
        }
        _ => Err(format!("sim/verify.py has failed: {}", String::from_utf8_lossy(&output.stderr)).into()),
    }
}
