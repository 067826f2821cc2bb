//! The record of a call, and its readers: metrics, spans, the audit log and the figures of the console.

pub(crate) mod audit;
pub(crate) mod call_record;
pub(crate) mod events;
pub(crate) mod load;
pub(crate) mod metrics;
pub(crate) mod observations;
pub(crate) mod spans;
