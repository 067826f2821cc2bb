//! A backup of a cluster under load, and its restore. `slow` and `external` have more claims about backups.

use harness::{
    backup::{restore, save},
    content,
    prelude::*,
    users::{self, FAST_LOGINS, PASSWORD},
};

#[tokio::test]
async fn a_snapshot_saved_under_load_restores_a_cluster_of_three() -> Result<()> {
    /// Number of writes before and after the snapshot, and of the keys that they change.
    const WRITES: u64 = 30;
    const KEYS: usize = 10;
    let source = Cluster::start(Server::Quorate, 1, &[FAST_LOGINS]).await?;
    content::fill(&source).await?;
    let root = source.with_token(&users::enable(&source).await?);
    let writer = root.reconnected();
    let load = Load::start(Pace::Clients(2, Duration::from_millis(20)), async move |_, number| {
        writer.put(load::numbered_put(number, KEYS, 100)).await?;
        Ok(())
    });
    load.progress(WRITES).await?;
    let before = root.revision().await?;
    let snapshot = save(&source, &["--user", &format!("root:{PASSWORD}")])?;
    load.progress(WRITES).await?;
    load.stop().await?.ensure_success()?;

    let mut restored = Cluster::prepare(Server::Quorate, 3, &[])?;
    restored.members.iter().try_for_each(|member| restore(&member.binary, &snapshot, member))?;
    restored.start_all().await?;
    for member in &restored.members {
        let read = async || {
            let client = member.client.login("root", PASSWORD).await?;
            Ok(Some((client.revision().await?, content::read(&client).await?)))
        };
        let (revision, found) = eventually("the member returns its content", read).await?;
        assert!(
            (before..root.revision().await?).contains(&revision),
            "{revision} is not the time of the save"
        );
        assert_eq!(found, content::read_until(&root, revision).await?);
    }
    eventually("a restored user writes with the old password", async || {
        Ok(Some(restored.login("someone", PASSWORD).await?.set("t4", "4").await?))
    })
    .await
    .map(drop)
}
