//! Members of one cluster with different flags, as during a rolling change.

use harness::{fixture::Fixture, prelude::*};

#[tokio::test]
async fn requests_within_the_limits_of_one_member_replicate_to_all_members() -> Result<()> {
    // At least twice the size that the other members receive from clients.
    let large = sized(4, 20) << 20;
    let mut fixture = Fixture::start(3, &[]).await?;
    fixture.member().set("--max-request-bytes", &(3 * large).to_string());
    fixture.restart_unharmed(0).await?;
    for leader in [0, 1] {
        fixture.move_leader(leader).await?;
        fixture.put_many(0, 1, large).await?;
        fixture.check_unharmed(&[0, 1, 2]).await?;
    }
    // The request must also reach members that read it from the log later.
    fixture.members[2].kill()?;
    fixture.put_many(0, 1, large).await?;
    fixture.start_unharmed(2).await?;
    let error = fixture.put_many(1, 1, large).await.expect_err("the member has a lower limit");
    assert_contains(&format!("{error:#}"), &["received message larger than max"]);
    fixture.check_unharmed(&[0, 1, 2]).await
}
