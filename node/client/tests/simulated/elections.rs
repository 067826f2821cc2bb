//! Candidates of one election. Each leader writes its token with fenced writes.

use crate::world::{SETTLING, World};
use quorate_client::{Client, Op, Revision};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};
use tokio::time::{sleep, timeout};

#[derive(Default)]
struct Ledger {
    /// It lives while a candidate acts as the leader.
    leader: Weak<()>,
    token: Revision,
    /// The token of each fenced write, by its revision.
    writes: BTreeMap<Revision, Revision>,
}

pub async fn run(world: World) {
    let ledger = Arc::<Mutex<Ledger>>::default();
    let _candidates = [(); 3].map(|()| {
        let (inner, ledger) = (world.clone(), Arc::clone(&ledger));
        world.supervise(move |client| campaign(client, inner.clone(), Arc::clone(&ledger)))
    });
    world.inject_faults().await;
    sleep(SETTLING).await;
    let settled = ledger.lock().unwrap().token;
    sleep(SETTLING / 2).await;
    let Ledger { token, writes, .. } = &*ledger.lock().unwrap();
    world.require(*token > settled, "no candidate is elected any more");
    world.require(writes.values().is_sorted(), "an earlier leader has written after a later one");
}

async fn campaign(client: Client, world: World, ledger: Arc<Mutex<Ledger>>) {
    let (election, dice) = (client.election("chief").ttl(Duration::from_secs(5)), &world.dice);
    loop {
        let Ok(Ok(owner)) = timeout(dice.ms(30_000), election.campaign("address")).await else { continue };
        let (leader, token) = (Arc::new(()), owner.token());
        world.note(format_args!("the token {token} leads"));
        {
            let mut ledger = ledger.lock().unwrap();
            world.require(ledger.leader.upgrade().is_none(), "there are two leaders");
            world.require(ledger.token < token, "the token has not increased");
            (ledger.leader, ledger.token) = (Arc::downgrade(&leader), token);
        }
        // Two leaders need a tenure that outlasts a fault by the time to live.
        let is_long = dice.below(3) == 0 && !world.is_calm();
        let is_lost = timeout(if is_long { SETTLING } else { dice.ms(1_000) }, owner.lost()).await.is_ok();
        drop(leader);
        // As after a pause of the process, the write may come long after the loss.
        sleep(if is_lost { dice.ms(15_000) } else { Duration::ZERO }).await;
        if let Ok(outcome) = owner.write([Op::put("last-token", token.to_string())]).await {
            ledger.lock().unwrap().writes.insert(outcome.revision, token);
        }
        if dice.below(4) > 0 {
            let _ = owner.release().await;
        }
    }
}
