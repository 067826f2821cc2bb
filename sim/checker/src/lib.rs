//! Checks histories of clients. It depends neither on the store nor on the simulator, so it also checks
//! histories of real processes. [`check`] verifies the order of the cluster's log. [`search`] needs only the
//! history.
//!
//! ```
//! use quorate_checker::{Entry, Step, Witness, check, history::*};
//!
//! let request = Request::Put(Put { key: b"k".to_vec(), value: b"0".to_vec(), ..Put::default() });
//! let response = Response::Put { revision: 2, prev_kv: None };
//! let history = [
//!     Record::Invoke { op: 0, client: 0, at: 10, request },
//!     Record::Return { op: 0, at: 20, outcome: Outcome::Ok { response } },
//! ];
//! let witness = Witness { entries: vec![Entry { index: 1, step: Step::Operation(0) }] };
//! assert_eq!(check(&history, &witness).map(|stats| stats.writes), Ok(1));
//! ```

mod display;
mod file;
pub mod history;
pub mod lease;
mod log_order;
pub mod model;
mod operation;
mod placement;
mod search;
mod stats;
mod violation;
mod watch;
mod witness;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod wgl;

pub use file::{BadLine, Saved, export, import};
pub use search::{BUDGET, search};
pub use stats::Stats;
pub use violation::{Failure, Property, Violation};
pub use witness::{Entry, Step, Witness};

use history::{Record, Store};
use log_order::LogOrder;
use operation::History;

/// Checks a whole history: the linearizability of all responses, and the guarantees of all watches.
///
/// The check is complete and uses no sampling. The records must be in the order in which they happened (see
/// [`history`]). The witness is replayed in time almost linear in the length of the history.
pub fn check(records: &[Record], witness: &Witness) -> Result<Stats, Violation> {
    let history = History::gather(records)?;
    let log = LogOrder::replay(&history, witness)?;
    let steps = placement::check(&history, &log)?;
    let watches = watch::check(&history, &log.model, Store::Exclusive)?;
    Ok(Stats::new(&history, &log, watches, steps))
}
