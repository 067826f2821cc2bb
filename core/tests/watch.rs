//! Tests the watch hub on a hand-written log, and compares it with a model.

mod delivery;
mod limits;
mod log;
mod model;
