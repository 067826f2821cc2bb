//! Renders the Helm chart, and takes the place of Kubernetes. Helm comes from conda-forge.

use super::{
    Container, MEMBERS_MAX, address, enclose, examples,
    kubernetes::{NAMESPACE, Objects},
    run_words, sites,
};
use crate::backup::bucket::S3;
use harness::{network::Network, prelude::*};
use serde_json::Value;
use std::{
    fs,
    process::Command,
    time::{SystemTime, UNIX_EPOCH},
};

/// The address at which containers reach the test.
const ROUTER: &str = "10.77.0.1";
/// Kubernetes starts an ended container again. More restarts than these count as a crash loop.
const RESTARTS_MAX: usize = 3;
const SECURED: &str = "tls.secretName=quorate-member,encryption.secretName=keys,auth.secretName=passwords,\
    auth.users.ann.roles={web},auth.users.client.roles={web},auth.users.client.certificateOnly=true,\
    auth.roles.web.web/=readwrite,backup.to=s3://backups/chart,s3.secretName=s3";
const SECRETS: &str = "
---
{kind: Secret, metadata: {name: passwords}, stringData: {root: secret, ann: other}}
---
{kind: Secret, metadata: {name: keys}, stringData: {keys: 'first MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY='}}
---
{kind: Secret, metadata: {name: s3}, stringData: {AWS_ACCESS_KEY_ID: writer, AWS_SECRET_ACCESS_KEY: secret}}
";

#[tokio::test]
async fn a_secured_release_scales_heals_and_is_restored() -> Result<()> {
    S3::program()?;
    let mut release = Release::new()?;
    let s3 = S3::start_at(&release.cluster, ROUTER).await?;
    let values = |more: &str| format!("{SECURED},s3.endpoint=http://{},{more}", s3.address);
    release.upgrade(&values("replicas=1")).await?;
    release.quorate(0, "put web/key first --user=ann:other").await?;
    release.upgrade(&values("replicas=3")).await?;
    for number in 0..sized(1, 9) {
        release.replace_disk(number % MEMBERS_MAX).await?;
    }
    release.keep_first().await?;
    release.upgrade(&values("replicas=1")).await?;
    // The volumes of the removed members still exist.
    release.upgrade(&values("replicas=3")).await?;
    release.assert_value("first").await?;

    release.quorate(0, "put web/key last --user=ann:other").await?;
    release.wait_saved().await?;
    (0..MEMBERS_MAX).try_for_each(|number| release.wipe(number))?;
    release.upgrade(&values("restore.from=s3://backups/chart")).await?;
    release.assert_value("last").await?;

    // `restore.from` stays set, but the backup continues, and a lost disk is filled from the cluster.
    release.quorate(0, "put web/key restored --user=ann:other").await?;
    release.wait_saved().await?;
    release.replace_disk(1).await?;
    release.assert_value("restored").await?;

    let client = |key: &str| {
        let files = "/node/Secret/quorate-client/tls";
        release.exec(0, &format!("env ETCDCTL_CERT={files}.crt ETCDCTL_KEY={files}.key etcdctl put {key} 1"))
    };
    eventually("a certificate logs in", async || client("web/key").map(drop)).await?;
    eventually("other keys are denied", async || {
        let error = client("other").expect_err("a forbidden put has succeeded");
        Ok(format!("{error:#}").contains("permission denied"))
    })
    .await
}

#[tokio::test]
async fn the_default_values_start_three_members_that_heal() -> Result<()> {
    let mut release = Release::new()?;
    release.upgrade("").await?;
    release.quorate(0, "put web/key kept").await?;
    release.upgrade("initialClusterState=existing").await?;
    release.replace_disk(0).await?;
    release.assert_value("kept").await
}

#[test]
fn the_chart_passes_lint_and_rejects_invalid_values() -> Result<()> {
    for values in ["", SECURED, "replicas=1,tls.certManager.enabled=true,monitoring.enabled=true"] {
        helm("lint --strict", values)?;
    }
    for (values, reason) in [
        ("replicas=2", "replicas"),
        ("tls.enabled=true", "enabled"),
        ("backup.to=gs://bucket", "backup"),
        ("backup.to=/backup", "shared volume"),
        ("tls.secretName=a,tls.certManager.enabled=true", "not both"),
        ("auth.users.ann.roles={root}", "need auth.secretName"),
        ("auth.secretName=a,auth.users.ann.roles={web}", "unknown role web"),
        ("autoCompaction.mode=revision", "needs a number of revisions"),
    ] {
        assert_contains(&render(values).expect_err(values).to_string(), &[reason]);
    }
    Ok(())
}

#[test]
fn the_usual_values_of_charts_take_effect() -> Result<()> {
    for (values, text) in [
        ("global.imageRegistry=mirror.test", r#"image: "mirror.test/quorate:"#),
        (
            "global.imageRegistry=mirror.test,image.repository=a.test:1/team/q",
            r#"image: "mirror.test/team/q:"#,
        ),
        ("global.storageClass=fast,persistence.storageClass=slow", r#"storageClassName: "fast""#),
        ("persistence.storageClass=-", r#"storageClassName: """#),
        (
            "autoCompaction.mode=revision,autoCompaction.retention=1000000",
            "--auto-compaction-retention=1000000\n",
        ),
        ("auth.secretName=a,auth.quotas.web/.keys=2000000", "web/:\n        keys: 2000000\n"),
        ("replicas=3", "--auto-compaction-retention=1h\n"),
        ("persistentVolumeClaimRetentionPolicy.whenScaled=Delete", r#""whenScaled":"Delete""#),
        ("commonLabels.team=a", r#""team": "a""#),
        ("annotations.note=a", r#"annotations: {"note":"a"}"#),
        ("sidecars[0].name=a,sidecars[0].image=b", r#"- {"image":"b","name":"a"}"#),
    ] {
        assert_contains(&render(values)?, &[text]);
    }
    Ok(())
}

#[test]
fn cert_manager_is_asked_for_the_names_of_all_members() -> Result<()> {
    let objects = Objects::read(&render("tls.certManager.enabled=true")?)?;
    let certificates = objects.of_kind::<Value>("Certificate")?;
    for member in objects.members()? {
        let is_mounted = |spec: &Value| {
            member.volumes.iter().any(|(source, _)| source.rsplit('/').next() == spec["secretName"].as_str())
        };
        let (_, spec) = certificates.iter().find(|(_, spec)| is_mounted(spec)).context("no certificate")?;
        let names: Vec<String> = serde_json::from_value(spec["dnsNames"].clone())?;
        for name in &member.names {
            let wildcard = format!("*.{}", name.split_once('.').context("no domain")?.1);
            assert!(names.contains(name) || names.contains(&wildcard), "{name} is not in {names:?}");
        }
    }
    Ok(())
}

#[test]
fn each_alert_selects_only_the_members_of_its_release() -> Result<()> {
    let objects = Objects::read(&render("monitoring.enabled=true,backup.to=s3://backups")?)?;
    let (_, spec) = objects.of_kind::<Value>("PrometheusRule")?.pop().context("no rules")?;
    let groups = spec["groups"].as_array().context("no groups")?;
    let rules: Vec<&Value> = groups.iter().filter_map(|group| group["rules"].as_array()).flatten().collect();
    assert_eq!(rules.len(), fs::read_to_string(examples().join("alerts.yaml"))?.matches("- alert:").count());
    let metric = regex::Regex::new(r"\b(up|(etcd|quorate|process|grpc_server)_\w+)\b")?;
    let own = format!(r#"job="quorate-members", namespace="{NAMESPACE}""#);
    for rule in rules {
        let query = rule["expr"].as_str().context("no query")?;
        assert_eq!(query.matches(own.as_str()).count(), metric.find_iter(query).count(), "{query}");
    }
    Ok(())
}

fn helm(command: &str, values: &str) -> Result<String> {
    let mut helm = Command::new(programs::from_conda("kubernetes-helm", "helm", "helm")?);
    helm.args(command.split(' ')).arg(programs::workspace().join("packaging/chart"));
    programs::output(helm.args(["--namespace", NAMESPACE, "--set", values]))
}

fn render(values: &str) -> Result<String> {
    helm("template quorate", values)
}

/// An installation of the chart.
struct Release {
    /// A site for each member, and a last one for jobs.
    cluster: Cluster,
    pods: Vec<Container>,
    /// The template of the running pods.
    template: Value,
    secrets: String,
    _network: Network,
}

impl Release {
    fn new() -> Result<Self> {
        // This installs Helm while the test still has the network of the machine.
        let pods = Objects::read(&render("")?)?.members()?;
        let (network, sites) = sites(MEMBERS_MAX + 1)?;
        let mut cluster = Cluster::prepare_at(Server::Quorate, sites, &[])?;
        let mut hosts = "127.0.0.1 localhost\n".to_owned();
        for (member, pod) in cluster.members.iter().zip(&pods) {
            hosts += &format!("{} {}\n", address(member), pod.names.join(" "));
        }
        cluster.members.iter_mut().try_for_each(|member| enclose(member, &hosts, Server::Quorate))?;
        let mut certificates = Command::new(examples().join("certificates"));
        certificates.arg(cluster.folder().join("authority")).args(["quorate", NAMESPACE]);
        let secrets = programs::output(&mut certificates)? + SECRETS;
        Ok(Self { cluster, pods, template: Value::Null, secrets, _network: network })
    }

    /// As `helm upgrade --install --wait`.
    async fn upgrade(&mut self, values: &str) -> Result<()> {
        println!("values: {values}");
        let objects = Objects::read(&format!("{}{}", self.secrets, render(values)?))?;
        objects.write_files(&self.cluster.folder().join("node"))?;
        self.pods = objects.members()?;
        let template = objects.of_kind::<Value>("StatefulSet")?[0].1["template"].clone();
        let mut outdated = Vec::new();
        for number in (0..MEMBERS_MAX).rev() {
            match (number < self.pods.len(), self.cluster.members[number].is_started()) {
                (true, false) => self.start(number)?,
                (true, true) if template != self.template => outdated.push(number),
                (false, true) => _ = self.cluster.members[number].stop().await?,
                _ => {}
            }
        }
        self.template = template;
        self.wait_ready().await?;
        for number in outdated {
            self.cluster.members[number].stop().await?;
            self.start(number)?;
            self.wait_ready().await?;
        }
        for job in objects.jobs()? {
            let node = self.cluster.folder().join("node");
            let site = &mut self.cluster.members[MEMBERS_MAX];
            job.configure(site, &node)?;
            let run = async || {
                site.spawn()?;
                site.wait_success().await.map(drop)
            };
            eventually("the job succeeds", run).await?;
        }
        assert_eq!(self.voters().await?.len(), self.pods.len());
        Ok(())
    }

    fn start(&mut self, number: usize) -> Result<()> {
        let node = self.cluster.folder().join("node");
        self.pods[number].configure(&mut self.cluster.members[number], &node)?;
        self.cluster.members[number].spawn()
    }

    async fn wait_ready(&mut self) -> Result<()> {
        for _ in 0..=RESTARTS_MAX {
            let members = &self.cluster.members[..self.pods.len()];
            let ended = || members.iter().position(|member| member.has_ended().unwrap_or(true));
            let passes = |(member, pod): (&Member, &Container)| {
                pod.checks.iter().try_for_each(|check| check.run(member)).with_context(|| member.last_lines())
            };
            let look = async || match ended() {
                Some(_) => Ok(()),
                None => members.iter().zip(&self.pods).try_for_each(passes),
            };
            eventually("all probes pass", look).await?;
            let Some(number) = ended() else { return Ok(()) };
            println!("quorate-{number} has ended; {}", members[number].last_lines());
            self.start(number)?;
        }
        bail!("containers have ended more than {RESTARTS_MAX} times")
    }

    /// As `kubectl exec`.
    fn exec(&self, number: usize, command: &str) -> Result<String> {
        let words = self.pods[number].with_volumes(command.split(' ').map(str::to_owned));
        run_words(&self.cluster.members[number], &words.iter().map(String::as_str).collect::<Vec<_>>())
    }

    /// Repeats a command of `quorate` until it succeeds.
    async fn quorate(&self, number: usize, command: &str) -> Result<String> {
        eventually(command, async || self.exec(number, &format!("quorate {command}")).map(Some)).await
    }

    /// The rows of `member list`, once it has no learner.
    async fn voters(&self) -> Result<Vec<String>> {
        eventually("all members vote", async || {
            let list = self.exec(0, "quorate member list --user=root:secret")?;
            ensure!(list.lines().all(|row| row.ends_with("false")), "a member is a learner: {list}");
            Ok(Some(Vec::from_iter(list.lines().map(str::to_owned))))
        })
        .await
    }

    async fn assert_value(&self, value: &str) -> Result<()> {
        for number in 0..self.pods.len() {
            let found = self.quorate(number, "get web/key --print-value-only --user=ann:other").await?;
            assert_eq!(found.trim(), value, "at quorate-{number}");
        }
        Ok(())
    }

    fn wipe(&mut self, number: usize) -> Result<()> {
        let member = &mut self.cluster.members[number];
        member.kill()?;
        // The process of the backup may write for a moment longer, so a deletion could fail.
        let lost = member.data_dir.join(format!("lost-{}", now()?));
        Ok(fs::rename(member.data_dir.join("node/volumes"), lost)?)
    }

    async fn replace_disk(&mut self, number: usize) -> Result<()> {
        let before = self.voters().await?;
        self.wipe(number)?;
        self.start(number)?;
        self.wait_ready().await?;
        let after = self.voters().await?;
        let new = after.iter().filter(|row| !before.contains(row)).count();
        assert_eq!((after.len(), new), (before.len(), 1), "{before:?} became {after:?}");
        Ok(())
    }

    /// A removed member must stay alive, because a restart would add it again.
    async fn keep_first(&self) -> Result<()> {
        self.quorate(0, "member keep quorate-0 --user=root:secret").await?;
        for (member, pod) in self.cluster.members.iter().zip(&self.pods).skip(1) {
            let [_, live, ready] = &pod.checks[..] else { bail!("the pod needs three probes") };
            eventually("the pod is not ready", async || Ok(ready.run(member).is_err())).await?;
            eventually("the pod is alive", async || live.run(member)).await?;
        }
        Ok(())
    }

    /// Waits until the port for Prometheus reports that the backup has all changes so far.
    async fn wait_saved(&self) -> Result<()> {
        let (since, metric) = (now()?, "quorate_backup_changes_saved_until_timestamp_seconds");
        let has_saved = |member: &Member| {
            Client::new(&format!("{}:2381", address(member))).metric(metric).is_ok_and(|until| until > since)
        };
        let members = &self.cluster.members[..self.pods.len()];
        eventually("the backup has all changes", async || Ok(members.iter().any(has_saved))).await
    }
}

fn now() -> Result<f64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs_f64())
}
