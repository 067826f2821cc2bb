//! Suites that compare the responses of etcd and Quorate.

pub mod backup;
pub mod compare;
pub mod contract;
pub mod differential;
pub mod history;
pub mod migrate;
pub mod shrink;
pub mod v2;
