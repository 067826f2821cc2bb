//! The program `chaos`, as its users run it.

use harness::{authority::Authority, prelude::*, secured::Secured, users};
use std::{fs, path::Path, process::Command};
use tempfile::TempDir;

/// Runs `chaos` in a folder, and requires this exit code. Returns the output.
async fn chaos(folder: &Path, arguments: &str, code: i32) -> Result<String> {
    // A run with members of a debug build fills a small machine.
    let _turn = programs::lock("chaos")?;
    let mut command = Command::new(env!("CARGO_BIN_EXE_chaos"));
    let mut process = Process::spawn(command.args(arguments.split(' ')).current_dir(folder))?;
    let (status, text) = (process.wait_end().await?, process.log_text()?);
    ensure!(status.code() == Some(code), "`chaos {arguments}` ended with {status}: {text}");
    Ok(text)
}

fn own_members(server: &Path, seconds: u32, faults: &str) -> String {
    let (server, seed) = (server.display(), harness::seed());
    format!("--server {server} --seed {seed} --seconds {seconds} --rate 150 --output . --faults {faults}")
}

/// A server that runs a line of shell before each start of Quorate. `$4` is the data directory.
fn server_after(folder: &Path, line: &str) -> Result<std::path::PathBuf> {
    let (text, script) = (folder.join("server.txt"), folder.join("server"));
    fs::write(&text, format!("#!/bin/sh\n{line}\nexec {} \"$@\"\n", programs::quorate()?.display()))?;
    // A file that this process has written may still be open in a child of another test, and then cannot run.
    programs::output(Command::new("install").arg(text).arg(&script))?;
    Ok(script)
}

#[tokio::test]
async fn kills_and_pauses_leave_a_valid_history_that_fails_once_it_is_tampered_with() -> Result<()> {
    let folder = TempDir::new()?;
    let folder = folder.path();
    let text =
        chaos(folder, &own_members(&programs::quorate()?, 15, "kill,kill-all,pause,compact"), 0).await?;
    assert_contains(&text, &["is killed", "all members are killed", "is paused", "\nvalid: "]);
    assert_contains(&fs::read_to_string(folder.join("report.html"))?, &["class=fault", "is paused"]);
    chaos(folder, "check history.jsonl", 0).await?;
    let history = fs::read_to_string(folder.join("history.jsonl"))?;
    fs::write(folder.join("tampered"), history.replacen(r#""version":1,"#, r#""version":99,"#, 1))?;
    chaos(folder, "check tampered --report bad.html", 1).await?;
    assert_contains(&fs::read_to_string(folder.join("bad.html"))?, &["lane bad"]);
    Ok(())
}

#[tokio::test]
async fn a_command_of_the_user_runs_under_faults_and_decides_the_verdict() -> Result<()> {
    let (folder, quorate) = (TempDir::new()?, programs::quorate()?);
    let folder = folder.path();
    let run = async |script: &str, code| {
        fs::write(folder.join("script"), script)?;
        let options = own_members(&quorate, 1, "kill");
        chaos(
            folder,
            &format!("{options} --secure --workloads keys -- sh script {}", quorate.display()),
            code,
        )
        .await
    };
    assert_contains(&run("exit 3", 1).await?, &["the command has failed: exit status: 3"]);
    // The history is wrong, because it reads a value that no client has written.
    let script = r#"$1 queue push jobs one && sleep 12 && $1 queue pop jobs --wait >popped &&
        printf '0 :invoke :read nil\n0 :ok :read 1\n' >"$CHAOS_HISTORY""#;
    let parts =
        ["the command has succeeded under", "command-history: violation: a register is not linearizable"];
    assert_contains(&run(script, 1).await?, &parts);
    assert_eq!(fs::read_to_string(folder.join("popped"))?.lines().next(), Some("one"));
    Ok(())
}

#[tokio::test]
async fn a_server_that_forgets_its_data_has_a_violation() -> Result<()> {
    let folder = TempDir::new()?;
    let arguments = own_members(&server_after(folder.path(), r#"rm -rf "$4""#)?, 10, "kill-all");
    assert_contains(&chaos(folder.path(), &arguments, 1).await?, &["an acknowledged write was lost"]);
    Ok(())
}

#[tokio::test]
async fn a_member_that_does_not_serve_after_its_fault_is_a_violation() -> Result<()> {
    let folder = TempDir::new()?;
    let arguments = own_members(&server_after(folder.path(), r#"[ -e "$4" ] && exec sleep 120"#)?, 1, "kill");
    let text = chaos(folder.path(), &format!("{arguments} --workloads leases"), 1).await?;
    assert_contains(
        &text,
        &["healthy members did not serve", "after the fault", "did not acknowledge a write"],
    );
    Ok(())
}

#[tokio::test]
async fn a_running_cluster_keeps_its_data_and_its_history() -> Result<()> {
    let Secured { cluster, address, authority } =
        Secured::mutual(Server::Quorate, Authority::new()?, &[users::FAST_LOGINS]).await?;
    let first = cluster.set("/test/theirs", "kept").await?;
    users::add_role(&cluster, "tester", users::Access::Readwrite, "/test/", "/test0").await?;
    users::add(&cluster, "tester", &["tester"]).await?;
    let (root, shown) = (cluster.with_token(&users::enable(&cluster).await?), authority.issue("nobody")?);
    let other = root.reconnected();
    let load =
        Load::start(Pace::PerSecond(20), async move |_, _| Ok(other.set("other", "").await.map(drop)?));
    let tls =
        format!("--endpoints {address} --cacert {} {}", authority.ca(), shown.flags("cert", "key").join(" "));
    let run =
        async |arguments: &str, code| chaos(cluster.folder(), &format!("{tls} {arguments}"), code).await;
    assert_contains(&run("--user tester:wrong", 2).await?, &["authentication failed"]);
    assert_contains(&run("--user tester:secret", 2).await?, &["permission denied", "--prefix"]);
    let allowed = "--user tester --password secret --prefix /test/";
    assert_contains(&run(&format!("{allowed} --seconds 1 --rate 10"), 3).await?, &["but a run needs 100"]);
    run(&format!("{allowed} --seconds 20"), 0).await?;
    assert_eq!(root.leases().lease_leases(LeaseLeasesRequest {}).await?.into_inner().leases, []);
    load.stop().await?.ensure_success()?;
    let all = message::range("\0", "\0");
    assert_eq!(harness::client::format_keys(&root.range(all.clone()).await?.kvs), "/test/theirs other");
    assert_eq!(root.range(RangeRequest { revision: first, ..all }).await?.count, 1);
    Ok(())
}

#[tokio::test]
async fn each_verdict_on_a_file_has_its_exit_code() -> Result<()> {
    let folder = TempDir::new()?;
    for (rest, code, expected) in [
        ("0 :ok :read nil", 0, "valid: 1 operations succeeded"),
        ("0 :ok :read 1", 1, "a register is not linearizable"),
        ("1 :ok :read 1", 2, "line 2: process 1"),
        ("0 :info :read nil", 3, "no operation has succeeded"),
    ] {
        fs::write(folder.path().join("history"), format!("0 :invoke :read nil\n{rest}"))?;
        assert_contains(&chaos(folder.path(), "check history --report page", code).await?, &[expected]);
    }
    assert_contains(&chaos(folder.path(), "--server false", 2).await?, &["has ended by itself; its log is"]);
    Ok(())
}

#[tokio::test]
async fn a_failed_swap_says_nothing_about_the_value_except_for_porcupine() -> Result<()> {
    let folder = TempDir::new()?;
    let history = "0 :invoke :write 1\n0 :ok :write 1\n0 :invoke :cas [1 2]\n0 :fail :cas [1 2]";
    fs::write(folder.path().join("history"), history)?;
    assert_contains(&chaos(folder.path(), "check history", 0).await?, &["Jepsen's reading"]);
    let strict = chaos(folder.path(), "check history --reading porcupine", 1).await?;
    assert_contains(&strict, &["not linearizable", "Porcupine's reading"]);
    assert_contains(&chaos(folder.path(), "check /dev/zero", 2).await?, &["longer than 256 MiB"]);
    Ok(())
}
