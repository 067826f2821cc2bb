//! Claims that hold on etcd 3.7.1 and on Quorate. The test program `members` checks them on Quorate, and
//! `external` on etcd: each defines [`crate::SERVER`].

mod clocks;
mod tls;
