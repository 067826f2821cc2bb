//! `quorate service`.

use super::shell::{start, wait_for_keys};
use harness::prelude::*;
use std::fs;

#[tokio::test]
async fn an_address_is_listed_only_while_it_answers() -> Result<()> {
    let (cluster, shell) = start(1).await?;
    // A second member plays the service.
    let (mut service, _) = start(1).await?;
    let address = service.address.clone();
    let register =
        |name: &str, check: &str| shell.spawn(&format!("service register {name} {address} {check}"));
    let missing = register("missing", "--check /missing")?;
    let _checked = [register("tcp", "--check tcp")?, register("http", "--check /version")?];
    let _commanded = register("command", "--check-command 'test -e healthy'")?;
    missing.wait_logged(&["status 404"]).await?;
    wait_for_keys(&cluster, "services", 2).await?;
    fs::write(shell.folder.join("healthy"), "")?;
    wait_for_keys(&cluster, "services", 3).await?;
    service.kill_all()?;
    wait_for_keys(&cluster, "services", 1).await?;
    service.start_all().await?;
    wait_for_keys(&cluster, "services", 3).await
}

#[tokio::test]
async fn a_failed_reload_is_repeated_without_a_change() -> Result<()> {
    let (_cluster, shell) = start(1).await?;
    let watcher = shell.spawn("service watch web -o json --file list -- cp list folder/loaded")?;
    watcher.wait_logged(&["cp failed"]).await?;
    fs::create_dir(shell.folder.join("folder"))?;
    shell.wait_for_text("folder/loaded", "[]\n").await
}

#[tokio::test]
async fn an_instance_keeps_its_key_through_an_outage_longer_than_its_ttl() -> Result<()> {
    let (mut cluster, shell) = start(1).await?;
    let _instance = shell.spawn("service register web 10.0.0.1:80 --ttl 8")?;
    wait_for_keys(&cluster, "services", 1).await?;
    let revision = cluster.revision().await?;
    cluster.kill_all()?;
    tokio::time::sleep(Duration::from_secs(9)).await;
    cluster.start_all().await?;
    tokio::time::sleep(Duration::from_secs(3)).await;
    let found = cluster.reconnected().range(message::range("services/", "services0")).await?;
    assert_eq!(Vec::from_iter(found.kvs.iter().map(|kv| kv.create_revision)), [revision]);
    Ok(())
}
