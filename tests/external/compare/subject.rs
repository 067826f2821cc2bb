//! Runs cases against one of the two compared clusters.

mod sessions;

use super::cases::Case;
use futures::future::try_join_all;
use harness::prelude::*;
use serde_json::Value;
use std::process::Command;

/// The compared response headers.
const HEADERS: [&str; 4] = [
    "content-type",
    "access-control-allow-origin",
    "access-control-allow-methods",
    "access-control-allow-headers",
];

const CHEAP_PASSWORDS: &str = "--bcrypt-cost=4";
/// On a busy machine, a sync can outlast the default election timeout. The election would then fail a case.
const RARE_ELECTIONS: &str = "--election-timeout=5000";
/// etcdctl's own limits are too short for a busy machine: it has 2 s for a login, which etcd writes to disk.
const ETCDCTL_LIMITS: [&str; 3] = ["--dial-timeout=60s", "--command-timeout=60s", "--keepalive-timeout=60s"];

/// A cluster whose first member leads.
#[derive(Debug)]
pub struct Subject {
    cluster: Cluster,
    /// Index of the member that receives the cases.
    target: usize,
    /// IDs of the members, in their order.
    ids: Vec<u64>,
}

impl Subject {
    pub async fn start(server: Server, size: usize, target: usize) -> Result<Self> {
        let flags: &[&str] = if size > 1 { &[CHEAP_PASSWORDS, RARE_ELECTIONS] } else { &[CHEAP_PASSWORDS] };
        let cluster = Cluster::start(server, size, flags).await?;
        let ids = try_join_all(cluster.members.iter().map(Member::id)).await?;
        Ok(Self { cluster, target, ids })
    }

    /// Returns the exit code or HTTP status of a case, followed by its output.
    pub async fn run(&self, case: &Case) -> Result<String> {
        let run = async {
            let (_, clients) = self.settle().await?;
            // The output has the storage version, which etcd writes some time after its start.
            if matches!(case, Case::Etcdctl { arguments, .. } if arguments.starts_with("snapshot save")) {
                let is_known = async || Ok(clients[self.target].status().await?.storage_version == "3.7.0");
                eventually("the storage version is known", is_known).await?;
            }
            match case {
                Case::Etcdctl { arguments, input } => self.etcdctl(self.target, arguments, input).await,
                Case::Watch { arguments, meanwhile } => self.watch(arguments, meanwhile).await,
                Case::Http { path, body } => self.http(path, body).await,
                Case::Contend { name, sessions } => self.contend(name, sessions).await,
                Case::Leave => self.leave().await,
                Case::AwaitHealth => self.await_health().await,
                Case::Mirror => self.mirror().await,
            }
        };
        Box::pin(run).await.with_context(|| format!("{}: {case:?}", self.cluster.server.name()))
    }

    /// Checks that all members have the same hash of their keys; returns its revision.
    pub async fn check_hashes(&self) -> Result<i64> {
        self.settle().await?;
        let mut hashes = Vec::new();
        for member in &self.cluster.members {
            let response = member.client.maintenance().hash_kv(HashKvRequest::default()).await?.into_inner();
            hashes.push((response.hash, response.hash_revision));
        }
        let agree = hashes.iter().all(|hash| *hash == hashes[0] && hash.0 != 0);
        ensure!(agree, "the members of {} have the hashes {hashes:?}", self.cluster.server.name());
        Ok(hashes[0].1)
    }

    /// Checks that `quorate snapshot status` and `etcdutl` find this revision in a saved snapshot.
    pub async fn check_snapshot(&self, revision: i64) -> Result<()> {
        let file = self.cluster.path("whole");
        self.cluster.members[self.target].etcdctl(&["snapshot", "save", &file])?;
        let arguments = ["snapshot", "status", "-w", "json", &file];
        let status = programs::run_quorate(&arguments)?;
        assert_eq!(status, programs::output(Command::new(programs::etcd_tool("etcdutl")?).args(arguments))?);
        assert_eq!(serde_json::from_str::<Value>(&status)?["revision"], revision);
        Ok(())
    }

    fn client(&self) -> &Client {
        &self.cluster.members[self.target].client
    }

    /// Index of a member other than the target, if there is one.
    fn elsewhere(&self) -> usize {
        (self.target + 1) % self.ids.len()
    }

    /// A client of each member, logged in as root if authentication is enabled. Use them only after
    /// [`Self::settle`]: a member of etcd rejects a new token until it has applied the login.
    async fn administrators(&self) -> Result<Vec<Client>> {
        let clients = self.cluster.members.iter().map(|member| member.client.clone());
        match self.client().token("root", "secret").await {
            Ok(token) => Ok(clients.map(|client| client.with_token(&token)).collect()),
            Err(status) if status.message().contains("authentication is not enabled") => {
                Ok(clients.collect())
            }
            Err(status) => Err(status.into()),
        }
    }

    /// Makes the first member the leader, and waits until all members know it and have applied all committed
    /// entries. Later responses then depend only on the roles of the members. Returns the revision, and
    /// [`Self::administrators`] that their members have accepted.
    async fn settle(&self) -> Result<(i64, Vec<Client>)> {
        let clients = eventually("root logs in", async || self.administrators().await.map(Some)).await?;
        eventually("the members agree", async || {
            let statuses = try_join_all(clients.iter().map(Client::status)).await?;
            let StatusResponse { leader, raft_index, ref header, .. } = statuses[0];
            // `Cluster::move_leader` has no login.
            if let Some(other @ 1..) = self.ids.iter().position(|id| *id == leader) {
                clients[other]
                    .maintenance()
                    .move_leader(MoveLeaderRequest { target_id: self.ids[0] })
                    .await?;
            }
            let state =
                |status: &StatusResponse| (status.leader, status.raft_index, status.raft_applied_index);
            let agree = statuses.iter().all(|status| state(status) == (self.ids[0], raft_index, raft_index));
            ensure!(agree, "{statuses:?}");
            Ok(header.as_ref().map(|header| (header.revision, clients.clone())))
        })
        .await
    }

    /// Adds a learner as soon as the target accepts it, and removes it.
    async fn await_health(&self) -> Result<String> {
        let request = MemberAddRequest { peer_ur_ls: vec!["http://127.0.0.1:6".into()], is_learner: true };
        let add = async || Ok(self.client().members().member_add(request.clone()).await?.into_inner().member);
        self.cluster.remove(eventually("a learner is accepted", add).await?.id).await?;
        Ok(String::new())
    }

    /// Replaces the placeholders of a case; `show` formats IDs.
    async fn fill_in(&self, text: &str, show: fn(u64) -> String) -> Result<String> {
        let mut text = text
            .replace("{follower}", &show(*self.ids.get(1).unwrap_or(&self.ids[0])))
            .replace("{own}", &self.cluster.members[0].peer_url())
            .replace("{folder}", &self.cluster.folder().display().to_string());
        if text.contains("{added}") {
            let list = self.cluster.members().member_list(MemberListRequest::default()).await?.into_inner();
            let added = list.members.iter().find(|member| member.name.is_empty());
            text = text.replace("{added}", &show(added.map_or(1, |member| member.id)));
        }
        Ok(text)
    }

    /// Starts etcdctl against a member.
    async fn spawn(&self, member: usize, arguments: &str, input: &str) -> Result<Process> {
        let etcdctl = programs::etcd_tool("etcdctl")?;
        let mut command = Command::new(if input.is_empty() { etcdctl.clone() } else { "/bin/sh".into() });
        if !input.is_empty() {
            command.args(["-c", r#"printf %s "$0" | "$@""#, input]).arg(&etcdctl);
        }
        command.env_clear().args(["--endpoints", &self.cluster.members[member].client.address]);
        command.args(ETCDCTL_LIMITS);
        Process::spawn(
            command.args(self.fill_in(arguments, |id| format!("{id:x}")).await?.split_whitespace()),
        )
    }

    async fn etcdctl(&self, member: usize, arguments: &str, input: &str) -> Result<String> {
        let mut process = self.spawn(member, arguments, input).await?;
        let output = format!("{}\n{}", process.wait_end().await?, printed(&process)?);
        Ok(output.replace(&self.cluster.folder().display().to_string(), "{folder}"))
    }

    async fn http(&self, path: &str, body: &str) -> Result<String> {
        let client = self.client();
        let url = |path: &str| format!("http://{client}{path}");
        let mut response = match path.split_once(' ') {
            Some(("OPTIONS", path)) => client.agent.options(url(path)).call()?,
            Some((_, path)) => client.agent.get(url(path)).call()?,
            None => {
                let body = self.fill_in(body, |id| id.to_string()).await?;
                client.agent.post(url(path)).content_type("application/json").send(body)?
            }
        };
        let text = response.body_mut().read_to_string()?;
        // Go's JSON encoding of protobuf messages contains spaces that vary between builds.
        let text = serde_json::from_str::<Value>(&text).map_or(text, |json| json.to_string());
        let headers: Vec<_> = HEADERS.iter().filter_map(|name| response.headers().get(*name)).collect();
        Ok(format!("{} {headers:?}\n{}\n", response.status(), text.trim_end()))
    }
}

/// The complete lines of etcdctl's output and errors, without its log, which contains times.
fn printed(etcdctl: &Process) -> Result<String> {
    let is_output = |line: &&str| line.ends_with('\n') && !line.starts_with(r#"{"level":"#);
    Ok(etcdctl.log_text()?.split_inclusive('\n').filter(is_output).collect())
}
