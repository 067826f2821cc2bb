//! Lets three workers start together, and change one value.

use quorate_client::{Client, Result};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let client = Client::from_env()?;
    let barrier = client.barrier("start");
    barrier.hold().await?;
    client.put("tally", "").await?;
    let worker = async || {
        barrier.wait().await?;
        client.update("tally", |tally| [tally.unwrap_or_default(), b"|"].concat()).await
    };
    tokio::try_join!(worker(), worker(), worker(), barrier.release())?;
    println!("tally: {}", client.get("tally").await?.unwrap_or_default().value.escape_ascii());
    client.close().await;
    Ok(())
}
