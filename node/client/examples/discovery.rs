//! Registers an instance, and sees it appear.

use quorate_client::{Client, Instance, Result};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let client = Client::from_env()?;
    let service = client.service("billing")?;
    let mut instances = service.watch().await?;
    let _registered = service.register(&Instance::new("10.0.0.5:80")?);
    for instance in instances.changed().await? {
        println!("{}", instance.address());
    }
    client.close().await;
    Ok(())
}
