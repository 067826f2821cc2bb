//! Coordination: barriers for groups of workers, a gate, and accounts with concurrent transfers.

use super::{
    Scene, all, beside,
    client::Client,
    session::Session,
    watch::{Change, Scope, Watch, toggled},
};
use harness::{prelude::*, wait::assert_within};
use std::cell::{Cell, RefCell};
use ureq::http::Method;

const TTL: Duration = Duration::from_secs(5);
const ACCOUNTS: usize = 10;
const SUM: usize = 1_000;

/// Enters a double barrier; returns once all workers have entered.
async fn enter(client: &Client, round: usize, worker: usize, workers: usize) -> Result<Session> {
    let (inside, ready) = (format!("{round}/inside"), format!("{round}/ready"));
    let session = Session::create(client, &format!("{inside}/{worker}"), TTL).await?;
    let (is_ready, index) = client.get(&ready).await?;
    if client.list(&inside).await?.0.len() == workers {
        client.put(&ready, "yes").await?;
    } else if is_ready.is_none() {
        toggled(client, &ready, false, index).await?;
    }
    session.ok().context("a worker entered twice")
}

/// Leaves a double barrier; returns once all workers have left. Each worker waits for one other at a time.
async fn leave(client: &Client, round: usize, session: Session) -> Result<()> {
    session.release().await?;
    loop {
        let (inside, index) = client.list(&format!("{round}/inside")).await?;
        let Some(other) = inside.first() else { return Ok(()) };
        toggled(client, &other.key, true, index).await?;
    }
}

play!(workers_pass_a_double_barrier_together);
async fn workers_pass_a_double_barrier_together(scene: Scene) -> Result<()> {
    let (workers, rounds) = sized((10, 4), (30, 20));
    let (entered, ended, began) = (vec![Cell::new(0); rounds + 1], RefCell::new(Vec::new()), Instant::now());
    let working = scene.clients(workers).into_iter().enumerate().map(async |(worker, client)| {
        for (round, entered) in entered.iter().enumerate() {
            entered.set(entered.get() + 1);
            let session = enter(&client, round, worker, workers).await?;
            assert_eq!(entered.get(), workers, "a worker started round {round} before all had entered");
            // The first worker is killed inside the last barrier.
            if (round, worker) != (rounds, 0) {
                leave(&client, round, session).await?;
            }
        }
        ended.borrow_mut().push((worker, Instant::now()));
        Ok(())
    });
    beside(working, eventually("all workers end", async || Ok(ended.borrow().len() == workers))).await?;
    let ended = ended.into_inner();
    let ((first, killed), (_, last)) = (ended[0], ended[workers - 1]);
    assert_eq!(first, 0, "a worker left before the killed one had expired");
    assert_within("a round ends", (killed - began) / u32::try_from(rounds + 1)?, Duration::from_secs(1));
    assert_within("the others continue without a killed worker", last - killed, TTL + Duration::from_secs(2));
    Ok(())
}

play!(clients_wait_at_a_gate_until_it_opens: v2(V2));
async fn clients_wait_at_a_gate_until_it_opens(mut scene: Scene) -> Result<()> {
    let (keeper, clients, passed) = (scene.client(), scene.clients(sized(40, 200)), Cell::new(0));
    let index = keeper.put("gate", "closed").await?;
    let watches =
        all(clients.iter().map(|client| Watch::open(client, "gate", Scope::Key, index + 1))).await?;
    let waiting = watches.into_iter().map(async |mut watch| {
        let change = watch.next().await?;
        ensure!(matches!(change, Change::Deleted(_)), "{change:?}");
        passed.set(passed.get() + 1);
        Ok(())
    });
    beside(waiting, async {
        scene.cluster.kill_leader().await?;
        scene.cluster.start_all().await?;
        let closed = keeper.get("gate").await?.0.context("the gate is missing")?;
        assert_eq!(passed.get(), 0, "clients passed the closed gate");
        let opened = Instant::now();
        keeper.delete(&closed).await?;
        eventually("all clients pass", async || Ok(passed.get() == clients.len())).await?;
        assert_within("all clients pass the open gate", opened.elapsed(), Duration::from_secs(1));
        Ok(())
    })
    .await
}

/// The balances, and the number of transfers of each teller. The number shows after a lost response whether
/// the transfer was done.
type Bank = (Vec<usize>, Vec<usize>);

/// Returns the bank and the index of its last change.
async fn read_bank(client: &Client) -> Result<(Bank, i64)> {
    let entry = client.get("bank").await?.0.context("the accounts are missing")?;
    Ok((serde_json::from_str(&entry.value)?, entry.modified))
}

play!(no_concurrent_transfer_is_lost: v2(V2));
async fn no_concurrent_transfer_is_lost(mut scene: Scene) -> Result<()> {
    let (tellers, transfers) = sized((4, 50), (8, 500));
    let (client, done) = (scene.client(), vec![Cell::new(0); tellers]);
    client.put("bank", &serde_json::to_string(&([SUM / ACCOUNTS; ACCOUNTS], vec![0; tellers]))?).await?;
    let working = all(scene.clients(tellers).into_iter().enumerate().map(async |(teller, client)| {
        loop {
            let ((mut balances, mut counts), index) = read_bank(&client).await?;
            let count = counts[teller];
            assert!(count >= done[teller].get(), "an acknowledged transfer was lost");
            if count == transfers {
                return Ok(());
            }
            let (from, to) = ((teller + count) % ACCOUNTS, (teller * 3 + count * 7 + 1) % ACCOUNTS);
            let amount = balances[from].min(count % 9);
            balances[from] -= amount;
            balances[to] += amount;
            counts[teller] += 1;
            let (value, index) = (serde_json::to_string(&(balances, counts))?, index.to_string());
            if client.v2(Method::PUT, "bank", &[("prevIndex", &index), ("value", &value)]).await?.is_done {
                done[teller].set(count + 1);
            }
        }
    }));
    let kill = async {
        let is_half_done = async || Ok(done.iter().map(Cell::get).sum::<usize>() >= tellers * transfers / 2);
        eventually("half of the transfers are done", is_half_done).await?;
        scene.cluster.kill_leader().await
    };
    tokio::try_join!(working, kill)?;
    assert_eq!(read_bank(&client).await?.0.1, vec![transfers; tellers]);
    Ok(())
}
