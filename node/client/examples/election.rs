//! Elects two candidates, one after the other.

use quorate_client::{Client, Result};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let client = Client::from_env()?;
    let election = client.election("planner");
    let mut observer = election.observe().await?;
    for address in ["10.0.0.5", "10.0.0.6"] {
        let leader = election.campaign(address).await?;
        // A real leader works until `leader.lost()` completes.
        println!("leader: {}", observer.next().await?.value.escape_ascii());
        leader.release().await?;
    }
    client.close().await;
    Ok(())
}
