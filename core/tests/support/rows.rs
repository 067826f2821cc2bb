//! Counts the rows of a state store.

use quorate_core::storage::{StateReader, Table};
use std::ops::ControlFlow;

pub fn count(store: &impl StateReader, table: Table) -> usize {
    let mut count = 0;
    let visited = store.scan(table, &[], &[], &mut |_, _| {
        count += 1;
        ControlFlow::Continue(())
    });
    visited.expect("a store in memory reads");
    count
}
