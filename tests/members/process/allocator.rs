//! The settings of the allocator are part of the program, so each way of building it has them.

use super::quorate;
use harness::assert_contains;
use std::process::Command;

#[test]
fn the_allocator_returns_freed_memory_within_a_second() {
    // With this variable, jemalloc prints its settings when the process exits.
    let output =
        Command::new(quorate()).arg("--version").env("_RJEM_MALLOC_CONF", "stats_print:true").output();
    let settings = [
        "opt.background_thread: true",
        "opt.dirty_decay_ms: 1000 ",
        "opt.muzzy_decay_ms: 0 ",
        "opt.narenas: 4\n",
    ];
    assert_contains(&String::from_utf8_lossy(&output.unwrap().stderr), &settings);
}
