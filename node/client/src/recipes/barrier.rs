//! A key for whose deletion processes wait.

use super::gone;
use crate::{Client, Condition, Keys, Op, Result, Txn, marks::Writer};

/// Makes processes wait until any client releases it. It does not expire.
#[derive(Clone, Debug)]
pub struct Barrier {
    client: Client,
    key: String,
    writer: Writer,
}

impl Client {
    /// The barrier with this name.
    pub fn barrier(&self, name: &str) -> Barrier {
        let key = format!("barriers/{name}");
        Barrier { client: self.clone(), writer: Writer::new(self, &key), key }
    }
}

impl Barrier {
    /// Closes the barrier.
    pub async fn hold(&self) -> Result<()> {
        self.writer.run(Op::put(&self.key, "")).await.map(drop)
    }

    /// Lets all waiting processes continue.
    pub async fn release(&self) -> Result<()> {
        let Some(held) = self.client.get(&self.key).await? else { return Ok(()) };
        // A late copy of this request must not release the next barrier of this name.
        let release = Txn::when([Condition::created(&self.key, held.created)]);
        self.client.repeat(&release.then([Op::delete(Keys::one(&self.key))])).await.map(drop)
    }

    /// Waits for the next release, or returns at once if the barrier is not closed. Once it has seen the closed
    /// barrier, it also waits while no member answers.
    pub async fn wait(&self) -> Result<()> {
        let Some(held) = self.client.get(&self.key).await? else { return Ok(()) };
        gone(&self.client, &self.key, held.created).await
    }
}
