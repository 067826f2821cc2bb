use super::{connection::Origin, pool::*, *};
use crate::observe::metrics::counters::Traffic;
use futures::{FutureExt as _, future::join_all};
use std::{sync::Mutex, time::Duration};
use tokio::time::{Instant, sleep, timeout};

const HOUR: Duration = Duration::from_secs(3_600);

fn limits() -> Arc<Limits> {
    Arc::new(Limits::new(Arc::new(Options { response_bytes: 16, ..Options::default() })))
}

fn connect(limits: &Arc<Limits>, client: u8) -> connection::Connection {
    let origin = Origin { address: Some(([10, 0, 0, client], 1).into()), ..Origin::default() };
    connection::Connection::new(limits, &Traffic::default(), origin)
}

/// All that a new connection of a client gets without waiting.
fn fill(limits: &Arc<Limits>, client: u8) -> Vec<Reservation> {
    let connection = connect(limits, client);
    std::iter::from_fn(|| limits.claim(Pool::Responses, Some(&connection)).wait_for(1).now_or_never())
        .collect()
}

#[tokio::test]
async fn no_connection_and_no_client_gets_a_whole_pool() {
    let limits = limits();
    assert_eq!([1, 1, 1, 2].map(|client| fill(&limits, client)).each_ref().map(Vec::len), [8, 4, 0, 2]);
    assert_eq!(fill(&limits, 1).len(), 8);
}

#[tokio::test(start_paused = true)]
async fn connections_take_turns_even_if_one_is_not_polled() {
    let (limits, order) = (limits(), Mutex::new(String::new()));
    let (connections, all) = ([1, 1].map(|client| connect(&limits, client)), fill(&limits, 1));
    let all = (all, fill(&limits, 1));
    let mut forgotten = Box::pin(limits.claim(Pool::Responses, Some(&connect(&limits, 1))).wait_for(1));
    assert!((&mut forgotten).now_or_never().is_none());
    let work = async |connection: usize| {
        let _held = limits.claim(Pool::Responses, Some(&connections[connection])).wait_for(99).await;
        *order.lock().unwrap() += &connection.to_string();
        sleep(HOUR).await;
    };
    tokio::join!(join_all([0, 0, 0, 0, 1, 1].map(work)), sleep(HOUR).map(|()| drop(all)));
    assert_eq!(*order.lock().unwrap(), "010100");
}

#[tokio::test(start_paused = true)]
async fn patience_ends_early_only_if_another_connection_is_stuck() {
    let limits = limits();
    let mut held = [fill(&limits, 1), fill(&limits, 1), fill(&limits, 2)];
    let ends_early =
        async |held: &[Reservation]| timeout(STUCK_AFTER * 3 / 2, held[0].patience(HOUR)).await.is_ok();
    tokio::spawn(limits.claim(Pool::Responses, held[0][0].connection()).wait_for(1));
    assert!(!ends_early(&held[0]).await && !ends_early(&held[0]).await);
    let join = |()| tokio::spawn(limits.claim(Pool::Responses, Some(&connect(&limits, 1))).wait_for(1));
    let _line = [(); 9].map(join);
    assert!(!ends_early(&held[2]).await && !ends_early(&held[2]).await);
    let (stalled, moved) = (held[0].split_off(7), sleep(STUCK_AFTER * 3 / 4).map(|()| held[1].clear()));
    assert!(tokio::join!(ends_early(&stalled), moved).0, "the line has moved, but is not empty");
}

/// Seconds for 2,000 pieces of 10 ms, while a small request suffers after every `period` of them.
async fn bulk_seconds(writers: u32, period: u32, paced_for: Duration) -> u64 {
    let (limits, begun, done) = (limits(), Instant::now(), std::cell::Cell::new(0));
    let write = async |_| {
        for _ in 0..2_000 / writers {
            let _turn = limits.turn((Pool::LargeWrites, LARGE_WRITES_BYTES), None, begun + paced_for).await;
            sleep(Duration::from_millis(10)).await;
            if done.replace(done.get() + 1) % period == 0 {
                limits.observe_small(true, Duration::from_millis(10));
            }
        }
    };
    join_all((0..writers).map(write)).await;
    begun.elapsed().as_secs()
}

#[tokio::test(start_paused = true)]
async fn bulk_work_pauses_only_while_many_small_requests_suffer() {
    assert_eq!(bulk_seconds(20, 50, HOUR).await, 20);
    assert_eq!(bulk_seconds(1, 1, HOUR).await, 20);
    assert!((280..=300).contains(&bulk_seconds(20, 1, HOUR).await));
    assert!((22..=23).contains(&bulk_seconds(20, 1, Duration::from_secs(4)).await));
}

#[tokio::test(start_paused = true)]
async fn paced_writes_run_one_by_one_before_their_pacing_ends() {
    let (limits, until) = (limits(), Instant::now() + Duration::from_secs(1));
    let _bulk = limits.turn((Pool::Turns, 1), None, until).await;
    (0..20).for_each(|_| limits.observe_small(true, HOUR));
    let write = async |_| {
        let _turn = limits.turn((Pool::LargeWrites, 1), None, until).await;
        assert!(Instant::now() < until);
        sleep(Duration::from_millis(10)).await;
    };
    join_all((0..20).map(write)).await;
}

#[tokio::test]
async fn endless_work_takes_turns_and_ends_when_its_caller_leaves() {
    let (limits, (alive, mut all_ended)) = (limits(), tokio::sync::mpsc::channel::<()>(1));
    let run = |work| Arc::clone(&limits).in_turns(None, (0..0, Instant::now()), work);
    let endless = |alive| {
        std::future::poll_fn(move |context| {
            let _ = &alive;
            context.waker().wake_by_ref();
            std::task::Poll::Pending
        })
    };
    let senders = vec![alive; 2 * limits.capacity(Pool::Turns)];
    let others: Vec<_> = senders.into_iter().map(|alive| run(endless(alive).boxed())).collect();
    run(async {}.boxed()).await;
    drop(others);
    assert_eq!(all_ended.recv().await, None);
}
