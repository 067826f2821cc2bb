//! Invalid input and damaged environments that need much data, many starts or a member's own timeouts.

mod connections;
mod corruption;
mod disk;
mod exhaustion;
mod extremes;
mod flags;
mod impostors;
mod index_memory;
mod large_data;
mod members;
mod request_memory;
