//! Tests the state machine through its public interface, and compares a million random operations with a slow
//! model.

mod alone;
mod apply;
mod auth;
mod backup;
mod browse;
mod compaction;
mod confirmed_log;
mod deferred;
mod encoding;
mod equals_a_model;
mod events;
mod failed_reads;
mod history;
mod import_check;
mod large_revisions;
mod leases;
mod member;
mod model;
mod opening;
mod quotas;
mod releases;
mod size_limits;
mod validation;
