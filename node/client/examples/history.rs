//! A test for `chaos -- COMMAND`: three workers count under a lock, and record their history.

use quorate_client::{Client, Op};
use std::{env, error::Error, fs::File, time::Duration};
use tokio::time::{sleep, timeout};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let variable =
        |name| env::var(name).map_err(|_| format!("{name} is not set: run this with `chaos -- COMMAND`"));
    let file = File::create(variable("CHAOS_HISTORY")?)?;
    let length = Duration::from_secs(variable("CHAOS_SECONDS")?.parse()?);
    let (client, history) = Client::from_env()?.with_prefix("my-test/").record(file).await?;
    let lock = client.lock("lock");
    let count = async || {
        let owner = lock.acquire().await?;
        let tally = client.get("tally").await?.unwrap_or_default();
        owner.write([Op::put("tally", (tally.version + 1).to_string())]).await?;
        owner.release().await
    };
    let worker = async || {
        loop {
            // Faults cause errors, which the history has, too.
            let _ = Box::pin(count()).await;
            sleep(Duration::from_millis(50)).await;
        }
    };
    let _ = timeout(length, async { tokio::join!(worker(), worker(), worker()) }).await;
    client.close().await;
    Ok(history.finish()?)
}
