//! The program under the name `etcdctl`, and the ways to a member that etcdctl knows.

use super::shell::{Shell, start, wait_for_keys, wait_for_watches};
use harness::{prelude::*, wait::assert_within};
use nix::sys::signal::Signal;
use std::fs;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
};

/// Starts a script in which `./etcdctl` is Quorate.
fn spawn(shell: &Shell, script: &str) -> Result<Process> {
    shell.script(&format!("[ -e etcdctl ] || ln -s \"$0\" etcdctl; {script}"))
}

#[tokio::test]
async fn a_job_gets_no_input_and_outlasts_a_restart_but_not_its_lock() -> Result<()> {
    let (mut cluster, shell) = start(1).await?;
    fs::write(shell.folder.join("job"), "cat; echo began; exec sleep 300")?;
    let mut job = spawn(&shell, "exec ./etcdctl lock --ttl 600 nightly sh job <job")?;
    assert_eq!(job.next_line().await?.as_deref(), Some("began"));
    cluster.members[0].kill()?;
    job.wait_logged(&["trying again"]).await?;
    cluster.start_all().await?;
    assert!(!job.has_ended()?, "{}", job.last_lines());
    cluster.reconnected().delete(message::delete("nightly/", "nightly0")).await?;
    job.wait_failure(&["ownership lost"]).await.map(drop)
}

#[tokio::test]
async fn a_job_ends_before_its_lease_if_no_member_answers() -> Result<()> {
    let (mut cluster, shell) = start(1).await?;
    let mut job = spawn(&shell, "exec ./etcdctl lock --ttl 8 nightly -- sh -c 'echo began; exec sleep 300'")?;
    job.next_line().await?;
    cluster.members[0].kill()?;
    let cut_off = Instant::now();
    job.wait_logged(&["ownership lost"]).await?;
    assert_within("the job is stopped", cut_off.elapsed(), Duration::from_secs(8));
    assert_eq!(job.wait_end().await?.code(), Some(75));
    Ok(())
}

#[tokio::test]
async fn a_lock_waits_for_a_nested_name_and_obeys_sigint_in_the_background() -> Result<()> {
    let (cluster, shell) = start(1).await?;
    let mut holder = spawn(&shell, "trap '' INT; exec ./etcdctl lock --ttl 600 jobs/nightly")?;
    holder.wait_logged(&["jobs/nightly/"]).await?;
    let mut waiter = spawn(&shell, "trap '' INT; exec ./etcdctl lock --ttl 600 jobs true")?;
    wait_for_watches(&cluster, 2).await?;
    for (process, code) in [(&mut waiter, 1), (&mut holder, 0)] {
        process.signal(Signal::SIGINT)?;
        assert_eq!(process.wait_end().await?.code(), Some(code));
    }
    wait_for_keys(&cluster, "jobs", 0).await
}

#[tokio::test]
async fn a_command_prefers_a_member_with_a_leader() -> Result<()> {
    let ((mut leaderless, shell), (healthy, _)) = tokio::try_join!(start(2), start(1))?;
    leaderless.members[1].kill()?;
    eventually("the leader is lost", async || Ok(leaderless.status().await?.leader == 0)).await?;
    let endpoints = format!("--endpoints {},{}", leaderless.address, healthy.address);
    shell.run(&format!("put a b --command-timeout 1m {endpoints}")).await?;
    assert_eq!(healthy.value("a").await?, "b");
    shell.run("get a --consistency s --command-timeout 1m").await.map(drop)
}

#[tokio::test]
async fn a_command_uses_the_proxy_of_the_environment() -> Result<()> {
    let ((cluster, shell), proxy) = (start(1).await?, TcpListener::bind("127.0.0.1:0").await?);
    let put = "./etcdctl put a b --endpoints member.invalid:2379 --command-timeout 1m";
    let mut put = spawn(&shell, &format!("HTTPS_PROXY={} NO_PROXY=other exec {put}", proxy.local_addr()?))?;
    let mut client = BufReader::new(tokio::time::timeout(PATIENCE, proxy.accept()).await??.0);
    let mut head = String::new();
    while client.read_line(&mut head).await? > 2 {}
    assert_contains(&head, &["CONNECT member.invalid:2379 "]);
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    // The command may end its connection with a reset.
    let _ =
        tokio::io::copy_bidirectional(&mut client, &mut TcpStream::connect(&cluster.address).await?).await;
    put.wait_success().await.map(drop)
}

#[tokio::test]
async fn check_perf_deletes_only_its_own_keys() -> Result<()> {
    let (cluster, shell) = start(1).await?;
    cluster.set("app/a", "b").await?;
    shell.spawn("check perf --prefix app/")?.wait_failure(&["choose another --prefix"]).await?;
    let mut check = shell.spawn("check perf --prefix app/perf")?;
    eventually("the check writes", async || Ok(cluster.revision().await? > 20)).await?;
    check.signal(Signal::SIGINT)?;
    check.wait_failure(&["interrupted"]).await?;
    wait_for_keys(&cluster, "app", 1).await?;
    shell.spawn("make-mirror other:2379")?.wait_failure(&["etcd's own etcdctl"]).await.map(drop)
}
