//! The requests that a job causes, without faults.

use crate::world::World;
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::sleep;

/// Returns the calls for each job, from its push to its end, once each consumer has its session and its stream.
fn calls_per_job(consumers: usize, has_backlog: bool) -> f64 {
    let (jobs, done, mut calls) = (100.max(2 * consumers), Arc::new(AtomicUsize::new(0)), 0);
    let run = World::run(1, async |world: World| {
        let link = world.link();
        let queue = || link.client().queue("work").unwrap().ttl(Duration::from_secs(600));
        let producer = queue();
        sleep(Duration::from_secs(5)).await;
        for _ in 0..consumers {
            let (queue, done) = (queue(), Arc::clone(&done));
            let count = move |_| {
                done.fetch_add(1, Relaxed);
                std::future::ready(Ok::<_, String>(()))
            };
            tokio::spawn(async move { queue.work(count).await });
        }
        for round in 1..=2 {
            sleep(Duration::from_secs(1)).await;
            let before = link.calls();
            if has_backlog {
                producer.pause(quorate_client::Pause::UntilResumed).await.unwrap();
            }
            for _ in 0..jobs {
                producer.push("job").await.unwrap();
                sleep(Duration::from_millis(if has_backlog { 0 } else { 20 })).await;
            }
            producer.resume().await.unwrap();
            while done.load(Relaxed) < round * jobs {
                sleep(Duration::from_millis(10)).await;
            }
            calls = link.calls() - before;
        }
    });
    assert_eq!(run.violations, [""; 0]);
    calls as f64 / jobs as f64
}

#[test]
fn the_cost_of_a_job_does_not_grow_with_the_consumers() {
    let many = if std::env::var_os("QUORATE_LONG").is_some() { 500 } else { 50 };
    for (consumers, has_backlog) in [(5, false), (many, false), (5, true), (many, true)] {
        let calls = calls_per_job(consumers, has_backlog);
        println!("{consumers} consumers, backlog {has_backlog}: {calls:.2} calls for each job");
        assert!(calls <= 5.0, "{consumers} consumers need {calls} calls for each job");
    }
}
