//! A member whose index grows until its memory is full.

use harness::{fixture::Fixture, load::Until, prelude::*, usage::Usage};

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

#[tokio::test]
async fn a_smaller_member_that_stays_behind_returns_after_a_delete_and_a_compaction() -> Result<()> {
    let mut fixture = Fixture::prepare(3, &[])?;
    fixture.members[2].set("--memory-budget-bytes", "67108864");
    fixture.start_all().await?;
    fixture.move_leader(0).await?;
    let put = async |_, batch: usize| {
        let key = |number| format!("/{batch:06}/{number:03}{}", "k".repeat(4_000));
        let puts = Vec::from_iter((0..100).map(|of| message::op(message::put(&key(of), "v"))));
        fixture.kv().txn(message::all(puts)).await?;
        Ok(())
    };
    // The index then needs more than the 64 MiB that the smaller member has for it.
    load::run(1, Until::Operations(170), put).await?;
    fixture.members[2].wait_logged(&["memory for the index", "serves no clients"]).await?;
    fixture.delete(message::delete("/", "0")).await?;
    fixture.compact_all().await?;
    let has_returned = async || {
        fixture.set("a", "1").await?;
        Ok(fixture.members[2].client.set("b", "1").await.is_ok())
    };
    eventually("the smaller member accepts a put", has_returned).await
}
