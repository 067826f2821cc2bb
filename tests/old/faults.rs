//! Suites that break members, disks, networks and inputs, and check the results that clients observe.

pub mod chaos;
pub mod damage;
pub mod hostile;
pub mod leases;
pub mod members;
pub mod power;
pub mod recovery;
pub mod snapshots;
pub mod upgrade;
pub mod watch;
