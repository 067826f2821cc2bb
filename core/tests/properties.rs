//! Drives single parts of a member with dense random inputs, which a simulated cluster rarely produces.
//! Some files in `sim/mutants` name a test of this folder, which must fail with their bug.

mod admission;
mod background;
mod digests;
mod disk_space;
mod elections;
mod failed_reads;
mod parts;
mod ranges;
mod replacements;
mod row_room;
mod scrubs;
mod simulated_disk;
mod store;
mod wal;
mod watches;
