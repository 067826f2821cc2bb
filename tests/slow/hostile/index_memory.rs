//! A member whose index grows until its memory is full.

use harness::{load::Until, prelude::*, usage::Usage};

#[tokio::test]
async fn a_member_warns_and_rejects_puts_while_it_can_still_delete_all_keys() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 1, &["--memory-budget-bytes=67108864"]).await?;
    let member = &mut cluster.members[0];
    let put = async |_, batch: usize| {
        let key = |number| format!("/{batch:06}/{number:03}{}", "k".repeat(200));
        member
            .client
            .txn(message::all(Vec::from_iter((0..100).map(|of| message::op(message::put(&key(of), "v"))))))
            .await?;
        Ok(())
    };
    let error = load::run(2, Until::Operations(3_000), put).await.err().context("the memory never fills")?;
    assert_contains(&format!("{error:?}"), &["database space exceeded"]);
    let is_explained =
        async || Ok(member.client.post("/console/api/cluster", "{}")?.1.to_string().contains("Memory fills"));
    eventually("the verdict names the memory", is_explained).await?;
    member.restart().await?;
    let deleted = member.client.delete(message::delete("/", "0")).await?;
    assert!(deleted.deleted > 70_000, "only {} keys fit", deleted.deleted);
    assert!(Usage::of(member)?.memory_bytes < 128 << 20);
    eventually("a put is accepted", async || Ok(member.client.set("a", "1").await.is_ok())).await
}
