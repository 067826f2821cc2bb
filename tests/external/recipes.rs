//! The examples of the crate `quorate-client`, as the pages of the recipes show them.

use harness::{authority::Authority, prelude::*, secured::Secured, users};
use std::{env, fs, path::PathBuf, process::Command};

/// Runs each example with these variables, and compares it and its output with its page. `QUORATE_EXAMPLES` names a folder
/// with other builds of them.
async fn run_examples(variables: &[(&str, &str)]) -> Result<()> {
    let folder = env::var_os("QUORATE_EXAMPLES")
        .map_or_else(|| programs::target().join("debug/examples"), PathBuf::from);
    for page in fs::read_dir(programs::workspace().join("docs/recipes"))? {
        let page = page?.path();
        let name = page.file_stem().context("a page has a name")?.display().to_string();
        let program = folder.join(&name);
        ensure!(program.is_file(), "{} is missing: run `cargo build --examples`", program.display());
        let mut example = Process::spawn(Command::new(program).envs(variables.iter().copied()))?;
        let output = example.wait_success().await.with_context(|| format!("the example {name}"))?;
        let source =
            fs::read_to_string(programs::workspace().join(format!("node/client/examples/{name}.rs")))?;
        let (_, code) = source.split_once("\n\n").context("an example begins with a comment")?;
        assert_contains(
            &fs::read_to_string(page)?,
            &[&format!("```rust\n{code}```\n\n```text\n{output}```")],
        );
    }
    Ok(())
}

#[tokio::test]
async fn the_examples_print_the_output_of_their_pages_with_quorate_and_etcd() -> Result<()> {
    for server in [Server::Quorate, Server::Etcd] {
        let cluster = Cluster::start(server, 1, &[]).await?;
        // The first endpoint is down, so even a plain write must continue at the second.
        run_examples(&[("ETCDCTL_ENDPOINTS", &format!("{},{}", free_address()?, cluster.endpoints()))])
            .await?;
    }
    Ok(())
}

#[tokio::test]
async fn the_examples_work_with_tls_and_a_login() -> Result<()> {
    let Secured { cluster, address, authority } =
        Secured::mutual(Server::Quorate, Authority::new()?, &[users::FAST_LOGINS]).await?;
    users::enable(&cluster).await?;
    let shown = authority.issue("nobody")?;
    run_examples(&[
        ("ETCDCTL_ENDPOINTS", &address),
        ("ETCDCTL_CACERT", &authority.ca()),
        ("ETCDCTL_CERT", &shown.cert),
        ("ETCDCTL_KEY", &shown.key),
        ("ETCDCTL_USER", &format!("root:{}", users::PASSWORD)),
    ])
    .await
}
