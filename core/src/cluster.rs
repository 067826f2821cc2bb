//! Decides the membership of a cluster outside of Raft: how a member starts or joins, which process may act as a
//! member, which features all members know, and which member continues after a lost quorum.

pub mod admission;
pub mod auto_join;
pub mod backup;
pub mod feature_level;
pub mod joining;
pub mod lineage;
pub mod revisions;
pub mod start;
pub mod survivors;
