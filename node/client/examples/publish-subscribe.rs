//! Receives two messages, with a restart between them.

use quorate_client::{Client, Delivery, Result};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let client = Client::from_env()?;
    let topic = client.topic("builds");
    let mut position = topic.subscribe().await?.position();
    topic.publish("started").await?;
    topic.publish("finished").await?;
    for _ in 0..2 {
        let mut subscription = topic.resume(position);
        match subscription.next().await? {
            Delivery::Message(message) => println!("{}", message.escape_ascii()),
            Delivery::Gap(gap) => println!("messages may be missing: {gap:?}"),
        }
        position = subscription.position();
    }
    client.close().await;
    Ok(())
}
