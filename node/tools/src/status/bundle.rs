//! `quorate status --bundle`: one file for a bug report. The members decide what it may contain.

use crate::{
    client::{Client, console::Console},
    output,
};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::{fs::File, io::Write as _, path::Path};

/// One member collects the parts of all members. It may be cut off from some, so the next endpoints are asked until
/// one reaches all.
pub(super) async fn write(client: &Client, console: &Console, path: &Path) -> Result<()> {
    let (mut answers, mut errors) = (Vec::new(), Vec::new());
    for (address, _) in client.members() {
        match console.ask_member::<Value>(address, "bundle", &json!({})).await {
            Ok(answer) => answers.push(answer),
            Err(error) => errors.push(error.to_string()),
        }
        if answers.last().is_some_and(|answer| members(answer).all(is_collected)) {
            break;
        }
    }
    ensure!(!answers.is_empty(), "cannot collect a bundle: {}", errors.join("; "));
    let all = || answers.iter().flat_map(members);
    for member in members(&answers[0]) {
        if !all().any(|other| other["id"] == member["id"] && is_collected(other)) {
            let [id, error] = ["id", "error"].map(|field| member[field].as_str().unwrap_or_default());
            output::report(format_args!("the bundle lacks the member {id}: {error}"));
        }
    }
    let text = output::json(&json!({ "answers": answers }))?;
    File::create_new(path).and_then(|mut file| file.write_all(text.as_bytes())).with_context(|| {
        format!("cannot write a new file (name another with --bundle FILE): {}", path.display())
    })?;
    Ok(output::print_line(format_args!(
        "Wrote {}. It has the names, addresses and file paths of the members, but no keys, values or secrets.",
        path.display()
    ))?)
}

fn members(answer: &Value) -> impl Iterator<Item = &Value> {
    answer["members"].as_array().into_iter().flatten()
}

fn is_collected(member: &Value) -> bool {
    member["error"].is_null()
}
