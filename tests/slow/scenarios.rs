//! Eight typical applications of a coordination service, on three members and through both APIs.
//!
//! A test's name ends with its API. The tests in this folder use the small [`client`] of this folder. Where
//! the v3 column names another place, a real client plays that part with the same numbers: the commands of
//! `quorate` in `members/client_commands`, or etcd's Go client in `external/clients.rs`.
//!
//! | scenario | part | v2 | v3 |
//! |---|---|---|---|
//! | 1 service discovery | | [`discover`] | [`discover`] |
//! | 2 publish and subscribe | delivery | [`publish`] | [`publish`] |
//! | | late subscriber | [`publish`] | `client_commands::message` |
//! | 3 load balancing | | [`balance`] | [`balance`] |
//! | 4 coordination | double barrier | [`coordinate`] | [`coordinate`] |
//! | | barrier | [`coordinate`] | `client_commands` |
//! | | transfers | [`coordinate`] | `clients` |
//! | 5 locks | one key, or the lock service | [`lock`] | [`lock`] |
//! | | queue of keys | [`lock`] | `client_commands::lock` |
//! | 6 queues | | [`queue`] | `client_commands::queue` |
//! | 7 election and monitoring | | [`elect`] | [`elect`] |
//! | 8 reliable storage | | [`serve`] | [`serve`] |
//!
//! The long forms have the full numbers. Their deadlines are tight, so run them on an idle machine:
//! `QUORATE_LONG=1 QUORATE=target/release/quorate cargo test --test slow scenarios -- --test-threads 1`.

/// Declares the tests of a claim, which is a function of a [`Scene`]: by default one test for each API.
macro_rules! play {
    ($claim:ident) => {
        play!($claim: v2(V2), v3(V3));
    };
    ($claim:ident: $($test:ident($api:ident $(, $argument:expr)?)),+) => {
        mod $claim {
            use super::*;
            $(#[tokio::test]
            async fn $test() -> Result<()> {
                let scene = Scene::start(crate::scenarios::Api::$api).await?;
                // Sessions are renewed by local tasks.
                tokio::task::LocalSet::new().run_until(Box::pin($claim(scene $(, $argument)?))).await
            })+
        }
    };
}

mod balance;
mod client;
mod coordinate;
mod discover;
mod elect;
mod lock;
mod publish;
mod queue;
mod serve;
mod session;
mod watch;

use client::{Api, Client};
use futures::{TryStreamExt as _, stream::FuturesUnordered};
use harness::prelude::*;

/// The cluster and the API of a scenario.
struct Scene {
    cluster: Cluster,
    api: Api,
}

impl Scene {
    async fn start(api: Api) -> Result<Self> {
        Ok(Self { cluster: Cluster::start(Server::Quorate, 3, &[]).await?, api })
    }

    fn client(&self) -> Client {
        Client::new(self.api, &self.cluster.addresses(), 0)
    }

    /// Clients that are spread evenly over the members.
    fn clients(&self, count: usize) -> Vec<Client> {
        (0..count).map(|first| Client::new(self.api, &self.cluster.addresses(), first)).collect()
    }

    /// A client that knows only one member.
    fn client_of(&self, member: usize) -> Client {
        Client::new(self.api, &self.cluster.addresses()[member..=member], 0)
    }
}

/// Runs tasks at the same time, until all have ended or one fails.
async fn all<T>(tasks: impl IntoIterator<Item = impl Future<Output = Result<T>>>) -> Result<Vec<T>> {
    tasks.into_iter().collect::<FuturesUnordered<_>>().try_collect().await
}

/// Runs `steps` beside background tasks. The tasks end with the steps, and a failed task fails the steps.
async fn beside<T>(
    tasks: impl IntoIterator<Item = impl Future<Output = Result<()>>>,
    steps: impl Future<Output = Result<T>>,
) -> Result<T> {
    tokio::select! {
        Err(error) = all(tasks) => Err(error),
        result = Box::pin(steps) => result,
    }
}
