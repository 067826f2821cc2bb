//! Runs the example programs, one for each language with its usual client. `heavy/examples.rs` has the one
//! in Rust.

mod example;

use example::Example;
use harness::prelude::*;

const GO: Example = Example { name: "go", build: "go build -trimpath -o example", run: "./example" };

#[tokio::test]
async fn the_curl_example_continues_without_the_leader() -> Result<()> {
    Example { name: "curl", build: "curl --version && jq --version", run: "./example.sh" }
        .run_with_kill()
        .await
}

#[tokio::test]
async fn the_go_example_continues_without_the_leader() -> Result<()> {
    GO.run_with_kill().await
}

#[tokio::test]
async fn the_go_example_uses_tls() -> Result<()> {
    GO.run_with_tls().await
}

#[tokio::test]
async fn the_java_example_continues_without_the_leader() -> Result<()> {
    let build = "mvn --quiet --batch-mode compile dependency:copy-dependencies";
    let run = "java -cp 'target/classes:target/dependency/*' Example";
    Example { name: "java", build, run }.run_with_kill().await
}

#[tokio::test]
async fn the_node_example_continues_without_the_leader() -> Result<()> {
    Example { name: "node", build: "npm ci --ignore-scripts", run: "node example.js" }.run_with_kill().await
}

#[tokio::test]
async fn the_python_example_continues_without_the_leader() -> Result<()> {
    let build =
        "python3 -m venv venv && venv/bin/pip install --quiet --no-compile --requirement requirements.txt";
    Example { name: "python", build, run: "venv/bin/python example.py" }.run_with_kill().await
}
