//! A client for Quorate and etcd. It continues at another member if one fails, and repeats only requests that are
//! safe to repeat. It needs a runtime of tokio.
//!
//! | you want to | begin with |
//! |---|---|
//! | read and write keys | [`Client::get`], [`Client::put`], [`Client::txn`] |
//! | follow changes | [`Client::watch`], [`Client::mirror`] |
//! | keep keys while this process lives | [`Client::session`] |
//! | find instances, or spread requests over them | [`Client::service`] |
//! | send messages to all subscribers | [`Client::topic`] |
//! | wait for each other, or change a shared value | [`Client::barrier`], [`Client::update`] |
//! | run a job on one machine at a time | [`Client::lock`] |
//! | hand out jobs | [`Client::queue`] |
//! | notice that a machine has died | [`Client::announce`], [`Client::mirror`] |
//! | keep one instance active | [`Client::election`] |
//! | let `chaos` check the results of a test | [`Client::record`] |
//!
//! ```no_run
#![doc = include_str!("../examples/locks.rs")]
//! ```
//!
//! Every future may be dropped, for example by a timeout. A write that was already sent may still take effect.

// All time comes from tokio's clock, every `select!` is biased, and nothing is random. So with a paused clock and a
// simulated `transport::Channel`, a seed determines a whole run.
#![warn(missing_docs)]

mod client;
mod error;
mod history;
mod keys;
mod marks;
mod mirror;
mod pool;
mod recipes;
mod session;
pub mod transport;
mod txn;
mod watch;

pub use client::{Builder, Client};
pub use error::{Error, Result, Warning};
pub use history::History;
pub use keys::{KeyValue, Keys, Revision};
pub use mirror::Mirror;
pub use recipes::{
    barrier::Barrier,
    election::{Election, Observer},
    lock::{Lock, Owner},
    presence::Presence,
    queue::{Job, JobInfo, JobState, Pause, Push, Queue},
    service::{Balancer, Instance, Instances, Service},
    topic::{Delivery, Subscription, Topic},
};
pub use session::Session;
pub use txn::{Condition, Found, Op, Outcome, Txn};
pub use watch::{Change, Gap, Update, Watch};

/// Generated. The recipes need only a part of the messages.
#[doc(hidden)]
#[allow(missing_docs, clippy::all)]
pub mod proto {
    pub mod authpb {
        tonic::include_proto!("authpb");
    }
    pub mod etcdserverpb {
        tonic::include_proto!("etcdserverpb");
    }
    pub mod mvccpb {
        tonic::include_proto!("mvccpb");
    }
}
