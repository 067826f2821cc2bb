//! `quorate queue`.

use super::shell::{Shell, WATCHES, start, total, wait_for_keys, wait_for_watches};
use futures::future::try_join_all;
use harness::{prelude::*, random::Random, wait::assert_within};

/// Number of producers, and of consumers.
const CLIENTS: usize = 4;
/// Waits for a job and appends it to the file `done`.
const POP: &str = "queue pop work --wait --ttl 600 >>done";

/// Each producer pushes `each` jobs. Returns all jobs.
async fn produce(shell: &Shell, producers: usize, each: usize) -> Result<Vec<String>> {
    let jobs: Vec<_> = (0..producers * each).map(|job| format!("{job:04}")).collect();
    try_join_all(jobs.chunks(each).map(async |jobs| {
        for job in jobs {
            shell.run(&format!("queue push work {job}")).await?;
        }
        anyhow::Ok(())
    }))
    .await?;
    Ok(jobs)
}

fn done(shell: &Shell) -> Vec<String> {
    shell.read("done").lines().map(str::to_owned).collect()
}

async fn assert_no_job_is_available(shell: &Shell) -> Result<()> {
    shell.spawn("queue pop work")?.wait_failure(&["no job is available"]).await.map(drop)
}

#[tokio::test]
async fn each_job_is_done_exactly_once() -> Result<()> {
    let (each, (cluster, shell)) = (sized(4, 250), start(3).await?);
    let consumers = try_join_all((0..CLIENTS).map(|_| shell.repeat(each, POP)));
    let (jobs, _) = tokio::try_join!(produce(&shell, CLIENTS, each), consumers)?;
    let mut done = done(&shell);
    done.sort();
    assert_eq!(done, jobs);
    shell.run("queue list work -o json >list").await?;
    assert_eq!(shell.read("list"), "[]\n");
    assert_no_job_is_available(&shell).await?;

    eventually("the old watches are closed", async || Ok(total(&cluster, WATCHES)? == 0)).await?;
    let mut consumer = shell.spawn(POP)?;
    wait_for_watches(&cluster, 1).await?;
    let pushed = Instant::now();
    shell.run("queue push work late").await?;
    consumer.wait_success().await?;
    assert_within("a job in an empty queue is taken", pushed.elapsed(), Duration::from_millis(200));
    Ok(())
}

#[tokio::test]
async fn jobs_wait_until_there_are_enough() -> Result<()> {
    let (count, (cluster, shell)) = (sized(5, 100), start(3).await?);
    shell.run(&format!("queue condition work --jobs {count}")).await?;
    let mut consumer = shell.spawn(POP)?;
    let mut jobs = produce(&shell, 1, count - 1).await?;
    wait_for_watches(&cluster, 1).await?;
    assert_no_job_is_available(&shell).await?;
    assert_eq!(shell.read("done"), "");
    shell.run("queue push work last").await?;
    jobs.push("last".into());
    consumer.wait_success().await?;
    shell.repeat(count - 1, POP).await?;
    assert_eq!(done(&shell), jobs);
    Ok(())
}

#[tokio::test]
async fn jobs_wait_until_a_key_exists() -> Result<()> {
    let (cluster, shell) = start(1).await?;
    shell.run("queue condition work --exists go").await?;
    shell.run("queue push work late").await?;
    assert_no_job_is_available(&shell).await?;
    cluster.set("go", "").await?;
    assert_eq!(shell.run("queue pop work").await?, "late\n");
    Ok(())
}

#[tokio::test]
async fn jobs_are_done_in_order_of_priority_and_again_after_a_failure() -> Result<()> {
    let ((count, priorities), (mut cluster, shell)) = (sized((10, 3), (1_000, 100)), start(3).await?);
    let mut random = Random::new(harness::seed(), 0);
    let mut jobs: Vec<_> = (0..count).map(|job| (random.below(priorities), job)).collect();
    for (priority, job) in &jobs {
        shell.run(&format!("queue push work {job} --priority {priority}")).await?;
    }
    assert!(!jobs.is_sorted(), "the priorities change nothing");
    jobs.sort_unstable();
    let mut failing = shell.spawn("queue pop work -- sh -c 'echo $QUORATE_JOB; exit 3' >failed")?;
    assert_eq!(failing.wait_end().await?.code(), Some(3));
    assert_eq!(shell.read("failed"), format!("{}\n", jobs[0].1));
    // The job returns when the session of the failed consumer has ended.
    wait_for_keys(&cluster, "queues/work/claims", 0).await?;
    shell.repeat(count / 2, POP).await?;
    cluster.kill_leader().await?;
    shell.repeat(count / 2, POP).await?;
    assert_eq!(done(&shell), jobs.iter().map(|(_, job)| job.to_string()).collect::<Vec<_>>());
    Ok(())
}

#[tokio::test]
async fn jobs_of_killed_consumers_are_done_again() -> Result<()> {
    const KILLED: usize = 2;
    let (each, (mut cluster, shell)) = (sized(3, 250), start(3).await?);
    let mut jobs = produce(&shell, CLIENTS, each).await?;
    let fatal = "queue pop work --ttl 3 -- sh -c 'echo $QUORATE_JOB; kill -9 $PPID' >>done";
    for _ in 0..KILLED {
        assert_eq!(shell.spawn(fatal)?.wait_end().await?.code(), None);
    }
    let repeated = done(&shell);
    assert_eq!(repeated.len(), KILLED);
    let kill = async {
        shell.wait_for_lines("done", jobs.len() / 2).await?;
        cluster.kill_leader().await
    };
    tokio::try_join!(try_join_all((0..CLIENTS).map(|_| shell.repeat(each, POP))), kill)?;
    jobs.extend(repeated);
    let mut done = done(&shell);
    jobs.sort();
    done.sort();
    assert_eq!(done, jobs);
    Ok(())
}

/// The state, the text and the attempts of each job.
async fn listed(shell: &Shell) -> Result<Vec<String>> {
    let table = shell.run("queue list work").await?;
    Ok(table.lines().skip(1).map(|row| Vec::from_iter(row.split_whitespace().take(3)).join(" ")).collect())
}

#[tokio::test]
async fn a_job_stays_if_its_command_ends_gracefully_after_a_signal() -> Result<()> {
    let (_cluster, shell) = start(1).await?;
    std::fs::write(
        shell.folder.join("graceful"),
        "trap 'exit 0' TERM; echo began; while :; do sleep 1; done",
    )?;
    shell.run("queue push work invoice").await?;
    for (command, code) in [("pop", 143), ("work", 0)] {
        let mut consumer = shell.spawn(&format!("queue {command} work --ttl 600 -- sh graceful"))?;
        consumer.next_line().await?;
        assert_eq!(consumer.stop().await?.code(), Some(code));
        assert_eq!(listed(&shell).await?, ["waiting invoice 0"]);
    }
    Ok(())
}

#[tokio::test]
async fn a_job_that_always_fails_becomes_a_dead_letter_until_it_is_retried() -> Result<()> {
    let (_cluster, shell) = start(1).await?;
    let id = shell.run("queue push work bad --print-id").await?;
    shell.run("queue push work good").await?;
    let job = "sh -c 'echo $QUORATE_JOB $QUORATE_JOB_ATTEMPT; [ $QUORATE_JOB = good ]' >done";
    let mut worker =
        shell.spawn(&format!("queue work work --ttl 600 --max-attempts 2 --retry-delay 0 -- {job}"))?;
    shell.wait_for_text("done", "bad 1\nbad 2\ngood 1\n").await?;
    eventually("only the dead letter is left", async || Ok(listed(&shell).await? == ["dead bad 2"])).await?;
    worker.stop().await?;
    shell.run("queue retry work --all").await?;
    assert_eq!(listed(&shell).await?, ["waiting bad 0"]);
    shell.run(&format!("queue delete work {id}")).await?;
    shell.spawn(&format!("queue delete work {id}"))?.wait_failure(&["has no job"]).await?;
    assert_no_job_is_available(&shell).await
}

#[tokio::test]
async fn a_job_that_kills_its_consumers_becomes_a_dead_letter() -> Result<()> {
    let (_cluster, shell) = start(1).await?;
    shell.run("queue push work fatal").await?;
    shell.spawn("queue pop work --ttl 5 -- sh -c 'kill -9 $PPID'")?.wait_end().await?;
    let _next = shell.spawn("queue pop work --wait --ttl 600 --max-attempts 1")?;
    eventually("the job is dead", async || Ok(listed(&shell).await? == ["dead fatal 1"])).await
}

#[tokio::test]
async fn later_jobs_pass_a_delayed_one() -> Result<()> {
    let (_cluster, shell) = start(1).await?;
    for job in ["never --delay 600", "failing", "soon --delay 2"] {
        shell.run(&format!("queue push work {job}")).await?;
    }
    shell.spawn("queue pop work --retry-delay 600 -- false")?.wait_failure(&["attempt 1"]).await?;
    assert_eq!(shell.run("queue pop work --wait").await?, "soon\n");
    assert_eq!(listed(&shell).await?, ["delayed never 0", "delayed failing 1"]);
    Ok(())
}

#[tokio::test]
async fn a_queue_ignores_the_jobs_of_a_nested_name() -> Result<()> {
    let (_cluster, shell) = start(1).await?;
    shell.run("queue push work/jobs foreign").await?;
    assert_no_job_is_available(&shell).await?;
    shell.run("queue delete work --all").await?;
    assert_eq!(shell.run("queue pop work/jobs").await?, "foreign\n");
    shell.spawn("queue push work/jobs/1 x")?.wait_failure(&["would mix"]).await.map(drop)
}

#[tokio::test]
async fn a_job_keeps_its_bytes_and_is_listed_escaped() -> Result<()> {
    let (_cluster, shell) = start(1).await?;
    shell.repeat(2, r#"queue push work "$(printf '\377\033')""#).await?;
    assert_eq!(listed(&shell).await?, [r"waiting \xff\x1b 0"; 2]);
    shell.run("queue pop work >done").await?;
    shell.run("queue pop work -- printenv QUORATE_JOB >>done").await?;
    assert_eq!(std::fs::read(shell.folder.join("done"))?, b"\xff\x1b\n\xff\x1b\n");
    Ok(())
}

#[tokio::test]
async fn a_dead_idle_consumer_does_not_stop_the_queue() -> Result<()> {
    let (cluster, shell) = start(1).await?;
    let mut first = shell.spawn(POP)?;
    wait_for_keys(&cluster, "queues/work/consumers", 1).await?;
    let mut second = shell.spawn(POP)?;
    wait_for_keys(&cluster, "queues/work/consumers", 2).await?;
    first.kill()?;
    shell.run("queue push work late").await?;
    second.wait_success().await?;
    assert_eq!(done(&shell), ["late"]);
    Ok(())
}
