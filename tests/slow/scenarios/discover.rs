//! Service discovery: instances register, and watchers receive every registration and every loss.

use super::{Scene, all, beside, session::Session, watch::follow};
use harness::{prelude::*, wait::assert_within};
use std::cell::RefCell;
use tokio::time::sleep;

const TTL: Duration = Duration::from_secs(5);
/// Time limit from the expiry of a registration until all watchers know.
const NOTICE_LIMIT: Duration = Duration::from_millis(1_500);
const SERVICES: usize = 4;

/// The keys that a watcher saw appear and disappear.
#[derive(Clone, Default)]
struct Seen {
    added: Vec<String>,
    removed: Vec<String>,
}

/// Registers instances and kills some. Every watcher must see exactly those disappear, also until `then` has
/// ended.
pub async fn kill_instances(
    mut scene: Scene,
    (instances, watchers, killed): (usize, usize, usize),
    then: impl AsyncFnOnce(&mut Cluster) -> Result<()>,
) -> Result<()> {
    let register = async |(number, client)| {
        let session =
            Session::create(&client, &format!("services/{}/{number}", number % SERVICES), TTL).await?;
        session.ok().context("an instance exists before its registration")
    };
    let mut sessions = all(scene.clients(instances).into_iter().enumerate().map(register)).await?;
    let keys = |sessions: &[Session]| {
        sorted(sessions.iter().map(|session| session.grant.entry.key.clone()).collect())
    };
    let seen = RefCell::new(vec![Seen::default(); watchers]);
    let watchers = scene.clients(watchers).into_iter().enumerate().map(async |(number, client)| {
        follow(&client, "services", |key, is_there| {
            let Seen { added, removed } = &mut seen.borrow_mut()[number];
            if is_there { added } else { removed }.push(key.to_owned());
        })
        .await
    });
    beside(watchers, async {
        let all_saw = |holds: &dyn Fn(&Seen) -> bool| Ok(seen.borrow().iter().all(holds));
        let registered = keys(&sessions);
        eventually("all watchers know all instances", async || {
            all_saw(&|seen| seen.added.len() >= instances)
        })
        .await?;
        let (dead, killed_at) = (keys(&sessions.split_off(instances - killed)), Instant::now());
        eventually("all watchers know the losses", async || all_saw(&|seen| seen.removed.len() >= killed))
            .await?;
        assert_within("all watchers know the losses", killed_at.elapsed(), TTL + NOTICE_LIMIT);

        then(&mut scene.cluster).await?;
        for member in 0..scene.cluster.members.len() {
            let (listed, _) = scene.client_of(member).list("services").await?;
            assert_eq!(listed.into_iter().map(|entry| entry.key).collect::<Vec<_>>(), keys(&sessions));
        }
        for Seen { added, removed } in seen.take() {
            assert_eq!((&sorted(added), &sorted(removed)), (&registered, &dead));
        }
        Ok(())
    })
    .await
}

fn sorted(mut keys: Vec<String>) -> Vec<String> {
    keys.sort();
    keys
}

play!(watchers_see_exactly_the_killed_instances);
async fn watchers_see_exactly_the_killed_instances(scene: Scene) -> Result<()> {
    kill_instances(scene, sized((40, 6, 4), (200, 20, 10)), async |cluster| {
        cluster.kill_leader().await?;
        cluster.leader().await?;
        // A live instance that was not renewed would expire within this time.
        sleep(sized(TTL + NOTICE_LIMIT, Duration::from_secs(60))).await;
        cluster.start_all().await
    })
    .await
}
