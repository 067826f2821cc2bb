//! Damaged environments that need root or etcd.

mod etcd_data;
mod full_disk;
