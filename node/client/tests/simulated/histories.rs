//! Clients that record a history of their keys, their lock and their queue. The checker of `chaos` must accept it.

use crate::world::World;
use quorate_checker::{BUDGET, Failure, history::Record};
use quorate_client::{Client, Condition, Keys, Op, Txn};
use std::{
    io::{self, Write},
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{sleep, timeout};

#[derive(Clone, Default)]
struct File(Arc<Mutex<Vec<u8>>>);

impl Write for File {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub async fn run(world: World) {
    let (file, plain) = (File::default(), world.unlucky_client().with_prefix("test/"));
    let (client, history) = plain.record(file.clone()).await.unwrap();
    while client.put("first", "first value").await.is_err() {}
    client.get("first").await.unwrap();
    tokio::join!(biased; work(&client, &world), work(&client, &world), world.inject_faults());
    client.list(Keys::prefix("")).await.unwrap();
    world.require(plain.record(io::sink()).await.is_err(), "a second history has the same keys");
    history.finish().unwrap();

    let text = String::from_utf8(file.0.lock().unwrap().clone()).unwrap();
    let verdict = check(&text);
    world.require(verdict.is_ok(), format_args!("the checker rejects the history: {verdict:?}"));
    let is_answer = |line: &str| line.starts_with(r#"{"Return""#);
    let tamper =
        |line: &str| if is_answer(line) { line.replace("first value", "other value") } else { line.into() };
    let tampered = check(&text.split_inclusive('\n').map(tamper).collect::<String>());
    world.require(matches!(tampered, Err(Failure::Violation(_))), "the checker accepts a wrong value");
}

fn check(text: &str) -> Result<(), Failure> {
    let saved = quorate_checker::import(&mut text.as_bytes()).unwrap().remove(0);
    assert!(saved.records.iter().any(|record| matches!(record, Record::Delivered { .. })));
    quorate_checker::search(&saved.records, saved.store, BUDGET).map(drop)
}

async fn work(client: &Client, world: &World) {
    let (lock, queue) = (client.lock("lock").ttl(Duration::from_secs(5)), client.queue("work").unwrap());
    while !world.is_calm() {
        let value = [world.dice.below(3) as u8 * 127];
        let step = async {
            match world.dice.below(6) {
                0 => client.update("tally", |old| [old.unwrap_or_default(), b"|"].concat()).await.map(drop),
                1 => client.delete(Keys::prefix("tally")).await.map(drop),
                2 => {
                    let read =
                        Txn::when([Condition::value("fenced", value)]).then([Op::get(Keys::prefix(""))]);
                    client.txn(read).await.map(drop)
                }
                3 => lock.acquire().await?.write([Op::put("fenced", value)]).await.map(drop),
                4 => queue.push(value).await.map(drop),
                _ => queue.take().await?.done().await,
            }
        };
        let _ = timeout(world.dice.ms(4_000), Box::pin(step)).await;
        sleep(world.dice.ms(1_000)).await;
    }
}
