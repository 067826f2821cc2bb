//! The CPU time of each feature through each interface, at a usual size and at ten times that size.
//!
//! Each interface has a file with a table of features. A new feature is one entry there: a function that checks
//! its result, and passes the measured part to [`Store::once`], [`Store::calls`] or [`Store::repeat`].

mod client_crate;
mod commands;
mod console;
mod data;
mod grpc;
mod http;
pub mod store;
pub mod table;
mod v2;

use crate::{
    Options,
    report::number,
    servers::{Contestant, Kept},
    session::Session,
};
use data::Data;
use futures::future::{LocalBoxFuture, try_join};
use harness::prelude::*;
use store::{Cpu, Store};
use table::Cost;

const KEYS: usize = 10_000;
const KEYS_SMOKE: usize = 100;
const GROWTH: usize = 10;

const INTERFACES: [&[Feature]; 6] = [
    grpc::FEATURES,
    http::FEATURES,
    v2::FEATURES,
    commands::FEATURES,
    client_crate::FEATURES,
    console::FEATURES,
];

type Run = for<'a> fn(&'a Store) -> LocalBoxFuture<'a, Result<Cpu>>;

#[derive(Debug)]
struct Feature {
    id: &'static str,
    name: &'static str,
    data: Data,
    effect: Effect,
    is_in_etcd: bool,
    run: Run,
}

/// Features share a store, and run in this order, so that each finds the data that it checks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Effect {
    Reads,
    /// Writes only under names of its own.
    Adds,
    /// Removes drawn data or its history.
    Removes,
}

impl Data {
    const fn reads(self, id: &'static str, name: &'static str, run: Run) -> Feature {
        Feature { id, name, data: self, effect: Effect::Reads, is_in_etcd: true, run }
    }

    const fn adds(self, id: &'static str, name: &'static str, run: Run) -> Feature {
        Feature { effect: Effect::Adds, ..self.reads(id, name, run) }
    }

    const fn removes(self, id: &'static str, name: &'static str, run: Run) -> Feature {
        Feature { effect: Effect::Removes, ..self.reads(id, name, run) }
    }
}

impl Feature {
    const fn not_in_etcd(self) -> Self {
        Self { is_in_etcd: false, ..self }
    }

    /// Several interfaces have features of the same name, so the title includes the id.
    fn title(&self) -> String {
        format!("{}: {}", self.id, self.name)
    }
}

fn all() -> impl Iterator<Item = &'static Feature> {
    INTERFACES.into_iter().flatten()
}

pub fn ids() -> Vec<&'static str> {
    all().map(|feature| feature.id).collect()
}

fn usual_keys(options: &Options) -> usize {
    options.keys.map_or(if options.smoke { KEYS_SMOKE } else { KEYS }, |keys| keys as usize)
}

pub async fn run(session: &mut Session<'_>) -> Result<()> {
    let options = session.options;
    let mut features: Vec<_> = all().filter(|feature| options.selects(feature.id)).collect();
    session.expect(features.len() * options.rounds(1));
    let [usual, tenfold] = [1, GROWTH].map(|factor| number((factor * usual_keys(options)) as f64));
    let seed = harness::seed();
    session
        .report
        .setting
        .push(format!("The features have {usual} and {tenfold} keys from the seed {seed}."));
    features.sort_by_key(|feature| (feature.data, feature.effect));
    for group in features.chunk_by(|one, other| one.data == other.data) {
        let mut rows: Vec<_> =
            group.iter().map(|feature| session.row(feature.id, &feature.title(), 1)).collect();
        for _ in 0..options.rounds(1) {
            let mut stores = Kept::new();
            for (feature, row) in group.iter().zip(&mut rows) {
                let run =
                    async |contestant: &Contestant| measure(feature, contestant, &mut stores, options).await;
                session.alternate(row, 1, run).await;
            }
        }
        session.save(&rows)?;
    }
    Ok(())
}

/// `None` if the server lacks the feature.
async fn measure(
    feature: &Feature,
    contestant: &Contestant,
    stores: &mut Kept<(Store, Store)>,
    options: &Options,
) -> Result<Option<Cost>> {
    if !feature.is_in_etcd && contestant.server != Server::Quorate {
        return Ok(None);
    }
    let open = |factor| Store::open(contestant, feature.data, factor * usual_keys(options), options);
    let run = async |(usual, tenfold): &mut (Store, Store)| {
        Ok(Some(Cost { usual: (feature.run)(usual).await?, tenfold: (feature.run)(tenfold).await? }))
    };
    stores.run(contestant, async || try_join(open(1), open(GROWTH)).await, run).await
}

#[cfg(test)]
mod tests {
    use super::ids;

    #[test]
    fn each_feature_can_be_selected_alone() {
        for given in ids() {
            assert_eq!(ids().into_iter().filter(|id| crate::names(given, id)).collect::<Vec<_>>(), [given]);
        }
    }
}
