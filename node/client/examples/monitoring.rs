//! Notices that an agent has stopped.

use quorate_client::{Change, Client, Keys, Result};
use std::time::Duration;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let client = Client::from_env()?;
    let mut agents = client.mirror(Keys::prefix("agents/")).await?;
    let mut agent = Some(client.announce("agents/db4", "healthy", Duration::from_secs(10)));
    for _ in 0..2 {
        for change in agents.changed().await? {
            match change {
                Change::Put(kv) => println!("{} is {}", kv.key.escape_ascii(), kv.value.escape_ascii()),
                Change::Delete(key) => println!("{} is gone", key.escape_ascii()),
            }
        }
        drop(agent.take()); // the agent stops
    }
    client.close().await;
    Ok(())
}
