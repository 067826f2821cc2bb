//! Each command for operators, on a cluster that requires a client certificate and a login.

use harness::{
    authority::Authority,
    backup::{Backup, restore},
    content,
    prelude::*,
    secured::prepare_peers,
    users::{self, FAST_LOGINS, PASSWORD},
};

struct Site {
    cluster: Cluster,
    expected: Vec<String>,
    urls: Vec<String>,
    credentials: Vec<String>,
    _authority: Authority,
}

impl Site {
    async fn start(server: Server, size: usize) -> Result<Self> {
        let authority = Authority::new()?;
        let trust = format!("--trusted-ca-file={}", authority.ca());
        let mut cluster = prepare_peers(server, size, &authority, &[&trust, FAST_LOGINS])?;
        let (own, mut urls) = (authority.issue("server")?, Vec::new());
        for member in &mut cluster.members {
            let url = format!("https://{}", free_address()?);
            member.arguments.extend(own.flags("cert-file", "key-file"));
            member.set("--listen-client-urls", &format!("http://{},{url}", member.client));
            member.set("--advertise-client-urls", &url);
            urls.push(url);
        }
        cluster.start_all().await?;
        content::fill(&cluster).await?;
        let expected = content::read(&cluster.with_token(&users::enable(&cluster).await?)).await?;
        let mut credentials = authority.issue("operator")?.flags("cert", "key");
        credentials.extend([format!("--cacert={}", authority.ca()), format!("--user=root:{PASSWORD}")]);
        Ok(Self { cluster, expected, urls, credentials, _authority: authority })
    }

    fn command(&self, line: &str) -> Result<std::process::Command> {
        let mut command = std::process::Command::new(programs::quorate()?);
        command.current_dir(self.cluster.folder()).env("ETCDCTL_ENDPOINTS", &self.urls[0]);
        command.args(line.split(' ')).args(&self.credentials);
        Ok(command)
    }

    fn run(&self, line: &str) -> Result<String> {
        programs::output(&mut self.command(line)?).context(line.to_owned())
    }

    /// A new member of Quorate must have the content, and must require a login.
    async fn check_copy(&self, name: &str, create: impl FnOnce(&Member) -> Result<()>) -> Result<()> {
        let mut member = self.cluster.new_member(&format!("from-{name}"))?;
        member.binary = programs::quorate()?;
        create(&member)?;
        member.start().await?;
        assert_eq!(
            content::read(&member.client.login("root", PASSWORD).await?).await?,
            self.expected,
            "{name}"
        );
        Ok(())
    }

    async fn check_backups(&self) -> Result<()> {
        self.run("snapshot save snapshot")?;
        self.run("snapshot hashkv snapshot")?;
        self.run("backup --once --to once")?;
        let process =
            Process::spawn(&mut self.command("backup --to continuous --metrics-file continuous.prom")?)?;
        Backup { process, ..Backup::new(self.cluster.path("continuous")) }.wait_current().await?;
        for name in ["snapshot", "once", "continuous"] {
            self.run(&format!("snapshot status {name}"))?;
            self.check_copy(name, |member| restore(&member.binary, &self.cluster.path(name), member)).await?;
        }
        Ok(())
    }
}

#[tokio::test]
async fn a_secured_etcd_is_backed_up_and_checked_for_a_switch() -> Result<()> {
    for server in [Server::EtcdV2, Server::Etcd] {
        let site = Site::start(server, 1).await?;
        site.check_backups().await.context(server.name())?;
        site.run(&format!("migrate --check --pid {}", site.cluster.members[0].pid()?))?;
    }
    Ok(())
}

#[tokio::test]
async fn a_secured_cluster_is_monitored_backed_up_and_recovered() -> Result<()> {
    let mut site = Site::start(Server::Quorate, 3).await?;
    let status = eventually("the cluster is healthy", async || site.run("status").map(Some)).await?;
    assert_contains(&status, &["All 3 members answer"]);
    site.check_backups().await?;
    site.cluster.members[0].stop().await?;
    site.run("check m1")?;
    site.run("snapshot save stopped --data-dir m1")?;
    site.check_copy("stopped", |member| restore(&member.binary, &site.cluster.path("stopped"), member))
        .await?;
    let anonymous = programs::run_quorate(&["recover", &site.cluster.path("m1"), "--yes"]);
    for refused in [site.run("recover m1 --yes"), anonymous] {
        assert_contains(&format!("{:#}", refused.expect_err("a majority runs")), &["majority-alive"]);
    }
    site.cluster.kill_all()?;
    site.run("recover m1 --yes --bump-revision=0")?;
    site.cluster.members[0].start().await?;
    assert_eq!(content::read(&site.cluster.login("root", PASSWORD).await?).await?, site.expected);
    Ok(())
}
