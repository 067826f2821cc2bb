//! Spreads requests over two backends.

use quorate_client::{Client, Instance, Result};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let client = Client::from_env()?;
    let service = client.service("thumbnails")?;
    let large = service.register(&Instance::new("10.0.2.1:80")?.with_weight(2));
    let small = service.register(&Instance::new("10.0.2.2:80")?);
    large.written().await?;
    small.written().await?;

    let balancer = service.balancer().await?;
    for request in 0..3 {
        if let Some(backend) = balancer.pick() {
            println!("request {request} goes to {}", backend.address());
        }
    }
    client.close().await;
    Ok(())
}
