//! Writes a key under a lock.

use quorate_client::{Client, Op, Result};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let client = Client::from_env()?;
    let lock = client.lock("report");
    let owner = lock.acquire().await?;
    println!("a second owner: {}", lock.try_acquire().await?.is_some());
    tokio::select! {
        _ = owner.lost() => println!("the work has stopped"),
        written = owner.write([Op::put("last-report", "today")]) => println!("written: {}", written?.succeeded),
    }
    owner.release().await?;
    client.close().await;
    Ok(())
}
