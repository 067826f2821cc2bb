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
