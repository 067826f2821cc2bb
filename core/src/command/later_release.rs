//! Only in the test build: a new field of a put, added as a later release would add it. The test of upgrades
//! uses it in a cluster of two releases. Search for `later-release` to find each place that such a field needs.

use super::{Command, encoding::puts_of};
use crate::cluster::feature_level::FeatureLevel;
use alloc::vec::Vec;

pub(super) const LEVEL: FeatureLevel = FeatureLevel(FeatureLevel::NEWEST.0 + 1);

/// The positions of the puts that have the field, among all puts of the command.
pub(super) fn positions(command: &Command) -> Vec<usize> {
    if !matches!(command, Command::Put(_) | Command::Txn(_)) {
        return Vec::new();
    }
    let mut command = command.clone();
    let puts = puts_of(&mut command).into_iter().enumerate();
    puts.filter_map(|(position, put)| put.keep_value.then_some(position)).collect()
}

/// The inverse of [`positions`]. `None` if the command has no put at one of them.
pub(super) fn set(command: &mut Command, positions: &[usize]) -> Option<()> {
    let mut puts = puts_of(command);
    for position in positions {
        puts.get_mut(*position)?.keep_value = true;
    }
    Some(())
}
