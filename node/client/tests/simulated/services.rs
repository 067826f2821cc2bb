//! Two instances that live throughout the run, others that die, and a watcher of their list.

use crate::world::{SETTLING, World};
use quorate_client::Instance;
use tokio::time::sleep;

const LIVING: [&str; 2] = ["10.0.0.1:80", "10.0.0.2:80"];

pub async fn run(world: World) {
    let service = || world.link().client().service("web").unwrap();
    let living = LIVING.map(|address| service().register(&Instance::new(address).unwrap()));
    for presence in &living {
        presence.written().await.unwrap();
    }
    let inner = world.clone();
    let _mortal = world.supervise(move |client| {
        let world = inner.clone();
        async move {
            let instance = Instance::new(&format!("10.0.1.1:{}", world.dice.below(1_000))).unwrap();
            let _presence = client.service("web").unwrap().register(&instance);
            while !world.is_calm() {
                sleep(SETTLING / 10).await;
            }
        }
    });
    let mut instances = service().watch().await.unwrap();
    let watching = async {
        loop {
            let listed = Vec::from_iter(instances.changed().await.unwrap().iter().map(Instance::address));
            world.note(format_args!("listed: {listed:?}"));
            world.require(
                listed.starts_with(&LIVING),
                format_args!("living instances are missing in {listed:?}"),
            );
        }
    };
    tokio::select! { biased; () = async { world.inject_faults().await; sleep(SETTLING).await } => {}, () = watching => {} }
    let listed = Vec::from_iter(instances.current().iter().map(Instance::address));
    world.require(listed == LIVING, format_args!("the last list is {listed:?}"));
}
