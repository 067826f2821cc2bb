//! Commands that run until they are interrupted: watches, locks, elections and mirrors.

use super::{Subject, printed};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use harness::prelude::*;
use serde_json::json;
use std::{collections::VecDeque, io::Write as _, net::TcpStream};

/// Clients print a key and its value, one per line.
const KEY_VALUE_LINES: usize = 2;

impl Subject {
    /// Waits for the past events of a watch, and runs `meanwhile` on another member. Then writes the watched
    /// key once more: the output is complete when this last event arrives.
    pub(super) async fn watch(&self, arguments: &str, meanwhile: &str) -> Result<String> {
        let mut watch = self.spawn(self.target, arguments, "").await?;
        let mut output = wait_printed(&watch, |output| !output.is_empty()).await?;
        let (revision, administrators) = self.settle().await?;
        if !meanwhile.is_empty() {
            output = self.etcdctl(self.elsewhere(), meanwhile, "").await? + &output;
            ensure!(output.starts_with("exit status: 0"), "{meanwhile}: {output}");
            // Otherwise this event might share a response with the last one.
            if self.settle().await?.0 > revision {
                wait_printed(&watch, |now| !output.ends_with(now)).await?;
            }
        }
        let key = arguments.split(' ').skip_while(|word| *word != "watch").nth(1).context("no key")?;
        let last = format!("last-after-{revision}.");
        administrators[self.elsewhere()].set(key, &last).await?;
        let encoded = BASE64_STANDARD.encode(&last);
        let end = |output: &str| output.find(&last).or_else(|| output.find(&encoded));
        let output = wait_printed(&watch, |output| end(output).is_some()).await?;
        Ok(format!("{}\n{}\n", watch.stop().await?, &output[..end(&output).unwrap_or(output.len())]))
    }

    /// Starts each session once the previous one has its key in the queue or has printed something. Then
    /// interrupts one session after another, as soon as it has printed its key and all observers have printed
    /// it, too.
    pub(super) async fn contend(&self, name: &str, sessions: &[&str]) -> Result<String> {
        let has_key = |output: &str| output.lines().count() >= KEY_VALUE_LINES;
        let mut running = VecDeque::new();
        for arguments in sessions {
            let before = self.count_below(name).await?;
            let session = self.spawn(self.target, arguments, "").await?;
            let has_joined =
                async || Ok(has_key(&printed(&session)?) || self.count_below(name).await? > before);
            eventually(&format!("{arguments} has started"), has_joined).await?;
            running.push_back(session);
        }
        let mut output = String::new();
        while let Some(mut session) = running.pop_front() {
            let key = wait_printed(&session, has_key).await?;
            for observer in &running {
                wait_printed(observer, |output| output.is_empty() || output.contains(&key)).await?;
            }
            output += &format!("{}\n{}", session.stop().await?, printed(&session)?);
        }
        Ok(format!("{} keys left\n{output}", self.count_below(name).await?))
    }

    /// Two clients ask for a lock over HTTP/1.1, and the second one disconnects. Returns the remaining keys.
    pub(super) async fn leave(&self) -> Result<String> {
        let lock = |lease: i64| json!({ "name": BASE64_STANDARD.encode("left"), "lease": lease }).to_string();
        for lease in [1, 2] {
            self.client().grant(lease, 600).await?;
        }
        self.client().post("/v3/lock/lock", &lock(1))?;
        let (mut connection, body) = (TcpStream::connect(&self.client().address)?, lock(2));
        let head = "POST /v3/lock/lock HTTP/1.1\r\nHost: localhost";
        write!(connection, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len())?;
        eventually("the second client waits", async || Ok(self.count_below("left").await? == 2)).await?;
        drop(connection);
        eventually("its key is deleted", async || Ok(self.count_below("left").await? == 1)).await?;
        self.etcdctl(self.target, "get --prefix left/", "").await
    }

    /// Runs `make-mirror` to another prefix of the same cluster, through another member. Both existing keys
    /// and later changes must be copied.
    pub(super) async fn mirror(&self) -> Result<String> {
        let (client, elsewhere) = (self.client(), &self.cluster.members[self.elsewhere()].client);
        client.set("source/a", "1").await?;
        client.set("source/b", "2").await?;
        let arguments = format!("make-mirror {elsewhere} --prefix source/ --dest-prefix mirror/");
        let mut mirror = self.spawn(self.target, &arguments, "").await?;
        eventually("both keys are copied", async || Ok(self.count_below("mirror").await? == 2)).await?;
        client.set("source/a", "3").await?;
        client.delete(message::delete("source/b", "")).await?;
        // Changes are copied in order, so this one arrives last.
        client.set("source/last", "4").await?;
        eventually("the changes are copied", async || Ok(client.get("mirror/last").await?)).await?;
        Ok(format!(
            "{}\n{}",
            mirror.stop().await?,
            self.etcdctl(self.target, "get --prefix mirror/", "").await?
        ))
    }

    /// Number of keys that start with `name/`.
    async fn count_below(&self, name: &str) -> Result<i64> {
        Ok(self.client().range(message::range(&format!("{name}/"), &format!("{name}0"))).await?.count)
    }
}

/// Waits until the output of etcdctl is complete or etcdctl has ended; returns the output.
async fn wait_printed(etcdctl: &Process, is_complete: impl Fn(&str) -> bool) -> Result<String> {
    let look = async || {
        let (has_ended, output) = (etcdctl.has_ended()?, printed(etcdctl)?);
        Ok((has_ended || is_complete(&output)).then_some(output))
    };
    eventually("etcdctl prints the expected output", look).await.with_context(|| etcdctl.last_lines())
}
