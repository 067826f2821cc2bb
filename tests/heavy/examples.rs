//! Runs the example program in Rust. `external/examples.rs` has the other languages.

#[path = "../external/examples/example.rs"]
mod example;

use example::Example;
use harness::prelude::*;

const RUST: Example = Example {
    name: "rust",
    build: "cargo build --quiet --locked --target-dir target",
    run: "target/debug/example",
};

#[tokio::test]
async fn the_rust_example_continues_without_the_leader() -> Result<()> {
    RUST.run_with_kill().await
}

#[tokio::test]
async fn the_rust_example_uses_tls() -> Result<()> {
    RUST.run_with_tls().await
}
