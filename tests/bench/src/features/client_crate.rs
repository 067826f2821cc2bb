//! The features of `quorate-client`, which works with both servers.

use super::{
    Feature,
    data::{ALL, Data, check_count, check_stored},
    store::{Cpu, Store},
};
use harness::prelude::*;
use quorate_client::{Client, Delivery, Instance, Keys, Update};

/// A session outlasts the pauses of a busy machine.
const TTL: Duration = PATIENCE;

pub const FEATURES: &[Feature] = &[
    Data::Keys.reads("crate-get", "single keys", |store| Box::pin(connected(store, get))),
    Data::Keys.reads("crate-list", "all keys", |store| Box::pin(connected(store, list))),
    Data::Keys.reads("crate-mirror", "all keys", |store| Box::pin(connected(store, mirror))),
    Data::Keys.reads("crate-watch", "the whole history", |store| Box::pin(connected(store, watch))),
    Data::Keys.adds("crate-update", "single keys", |store| Box::pin(connected(store, update))),
    Data::Keys.adds("crate-lock", "acquire and release", |store| Box::pin(connected(store, lock))),
    Data::Keys
        .adds("crate-election", "win, observe and resign", |store| Box::pin(connected(store, election))),
    Data::Keys.adds("crate-service", "register and discover", |store| Box::pin(connected(store, service))),
    Data::Keys.adds("crate-queue", "push all, then finish all", |store| Box::pin(connected(store, queue))),
    Data::Keys.adds("crate-topic", "publish and receive", |store| Box::pin(connected(store, topic))),
];

async fn connected(store: &Store, run: impl AsyncFn(&Store, &Client) -> Result<Cpu>) -> Result<Cpu> {
    let client = Client::builder([&store.address]).patience(PATIENCE).build()?;
    client.get("none").await?;
    let cpu = run(store, &client).await;
    client.close().await;
    cpu
}

async fn get(store: &Store, client: &Client) -> Result<Cpu> {
    let get = async |number: usize| {
        let (key, value) = &store.drawn.pairs[number];
        ensure!(client.get(key).await?.is_some_and(|kv| kv.value == value), "{key} has a wrong value");
        Ok(())
    };
    store.calls(get).await
}

async fn list(store: &Store, client: &Client) -> Result<Cpu> {
    let list = async || {
        let (kvs, _) = client.list(Keys::prefix(ALL[0])).await?;
        store.drawn.check(kvs.iter().map(|kv| (&kv.key, &kv.value)))
    };
    store.repeat(list).await
}

async fn mirror(store: &Store, client: &Client) -> Result<Cpu> {
    let load = async || {
        let mirror = client.mirror(Keys::prefix(ALL[0])).await?;
        store.drawn.check(mirror.iter().map(|kv| (&kv.key, &kv.value)))
    };
    store.repeat(load).await
}

async fn watch(store: &Store, client: &Client) -> Result<Cpu> {
    let read = async {
        let (mut watch, mut count) = (client.watch(Keys::prefix(ALL[0]), 1), 0);
        while count < store.drawn.puts {
            let Update::Changes(changes) = watch.next().await? else { bail!("the watch has a gap") };
            count += changes.len();
        }
        check_count("changes", count, store.drawn.puts)
    };
    store.once(read).await
}

async fn update(store: &Store, client: &Client) -> Result<Cpu> {
    let update = async |number| {
        let put = store.drawn.put("/update", number);
        Ok(client.update(&put.key, |_| put.value.clone()).await.map(drop)?)
    };
    let cpu = store.calls(update).await?;
    check_stored(store, "/update/", store.drawn.calls).await.map(|()| cpu)
}

async fn lock(store: &Store, client: &Client) -> Result<Cpu> {
    let (lock, last_token) = (client.lock("bench").ttl(TTL), std::cell::Cell::new(0));
    let hold = async |_| {
        let owner = lock.acquire().await?;
        ensure!(last_token.replace(owner.token()) < owner.token(), "a fencing token has not risen");
        Ok(owner.release().await?)
    };
    store.calls(hold).await
}

async fn election(store: &Store, client: &Client) -> Result<Cpu> {
    let election = client.election("election").ttl(TTL);
    let observer = tokio::sync::Mutex::new(election.observe().await?);
    let lead = async |number: usize| {
        let leader = election.campaign(number.to_string()).await?;
        ensure!(
            observer.lock().await.next().await?.value == number.to_string(),
            "another leader is observed"
        );
        Ok(leader.release().await?)
    };
    store.calls(lead).await
}

async fn service(store: &Store, client: &Client) -> Result<Cpu> {
    let service = client.service("bench")?.ttl(TTL);
    let seen = tokio::sync::Mutex::new((service.watch().await?, Vec::new()));
    let register = async |number: usize| {
        let (instances, registered) = &mut *seen.lock().await;
        registered.push(service.register(&Instance::new(&format!("10.0.0.1:{}", number + 1))?));
        check_count("instances", instances.changed().await?.len(), number + 1)
    };
    store.each(store.drawn.users, register).await
}

async fn queue(store: &Store, client: &Client) -> Result<Cpu> {
    let (queue, jobs) = (client.queue("bench")?.ttl(TTL), &store.drawn.pairs[..store.drawn.calls]);
    let step = async |number: usize| match jobs.get(number) {
        Some((_, body)) => Ok(queue.push(body).await.map(drop)?),
        None => {
            let job = queue.take().await?;
            ensure!(*job.body() == jobs[number - jobs.len()].1, "a job has a wrong body");
            Ok(job.done().await?)
        }
    };
    store.each(2 * jobs.len(), step).await
}

async fn topic(store: &Store, client: &Client) -> Result<Cpu> {
    let topic = client.topic("bench");
    let subscription = tokio::sync::Mutex::new(topic.subscribe().await?);
    let pass = async |number: usize| {
        let sent = &store.drawn.pairs[number].1;
        topic.publish(sent).await?;
        let delivery = subscription.lock().await.next().await?;
        ensure!(matches!(delivery, Delivery::Message(received) if received == sent), "a message is wrong");
        Ok(())
    };
    store.calls(pass).await
}
