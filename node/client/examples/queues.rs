//! Works on two jobs, of which one fails for good.

use quorate_client::{Client, Result};
use std::time::Duration;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let client = Client::from_env()?;
    let queue = client.queue("videos")?.max_attempts(2).retry_delay(Duration::ZERO);
    queue.push("broken.mp4").await?;
    queue.push("cat.mp4").await?;
    // A real worker waits for more jobs, with `queue.work(..)` or `queue.take()`.
    while let Some(job) = queue.try_take().await? {
        println!("attempt {}: {}", job.attempt(), job.body().escape_ascii());
        if job.body().starts_with(b"broken") { job.fail().await? } else { job.done().await? }
    }
    for job in queue.list().await? {
        println!("{:?}: {}", job.state, job.body.escape_ascii());
        queue.delete(&job.id).await?;
    }
    client.close().await;
    Ok(())
}
