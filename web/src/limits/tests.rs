use super::{connection::Origin, pool::*, *};
use crate::observe::metrics::counters::Traffic;
use futures::{FutureExt as _, future::join_all};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::{sync::Mutex, time::Duration};
use tokio::time::{sleep, timeout};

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
    let limits = limits();
    let order = Mutex::new(String::new());
    let connections = [1, 1].map(|client| connect(&limits, client));
    let all = fill(&limits, 1);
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
    let stalled = held[0].split_off(7);
    let moved = sleep(STUCK_AFTER * 3 / 4).map(|()| held[1].clear());
    assert!(tokio::join!(ends_early(&stalled), moved).0, "the line has moved, but is not empty");
}

#[tokio::test]
async fn bulk_work_runs_on_half_of_the_processors() {
    let limits = Arc::new(Limits { processors: 4, ..Limits::new(Arc::default()) });
    let counts = Arc::new([AtomicUsize::new(0), AtomicUsize::new(0)]);
    let work = |_| {
        let counts = Arc::clone(&counts);
        let slice = async move {
            let [running, most] = &*counts;
            most.fetch_max(running.fetch_add(1, SeqCst) + 1, SeqCst);
            std::thread::sleep(Duration::from_millis(20));
            running.fetch_sub(1, SeqCst);
        };
        Arc::clone(&limits).in_turns(None, 0, slice.boxed())
    };
    join_all((0..20).map(work)).await;
    assert_eq!(counts[1].load(SeqCst), 2);
}

#[test]
fn strangers_share_one_small_part_but_take_turns_for_logins() {
    let limits = limits();
    let strangers = Vec::from_iter((1..50).map(|host| connect(&limits, host)));
    strangers.iter().for_each(|stranger| stranger.set_stranger(true));
    let take_all = |pool| {
        let calls = strangers.iter().map(|stranger| limits.claim(pool, Some(stranger)));
        let taken = Vec::from_iter(calls.filter_map(|call| call.or_reject(limits.capacity(pool) / 64).ok()));
        (taken.len(), limits.claim(pool, Some(&connect(&limits, 99))).room() * 64 / limits.capacity(pool))
    };
    assert_eq!([Pool::Calls, Pool::Requests, Pool::Logins].map(take_all), [(8, 56), (8, 56), (49, 15)]);
}

#[tokio::test]
async fn endless_work_takes_turns_and_ends_when_its_caller_leaves() {
    let limits = limits();
    let (alive, mut all_ended) = tokio::sync::mpsc::channel::<()>(1);
    let run = |work| Arc::clone(&limits).in_turns(None, u64::MAX, work);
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
