//! A seeded history runs on etcd, migrates to Quorate, and continues through outages and restores. One backup
//! directory follows all of it. Each copy and each restored moment must be equal to a model.

use harness::{
    backup::{Backup, NO_VERIFICATION},
    history::sealed_log::MASTER_KEY_LINE,
    message::OPEN,
    prelude::*,
    random::Random,
    users::{self, FAST_LOGINS, PASSWORD},
};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    process::Command,
};

const ROOT: &str = "--user=root:secret";
/// Number of keys, of leases and of users. It is small, so that each is deleted and used again.
const NAMES: u64 = 4;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Model {
    /// Values with their leases.
    keys: BTreeMap<String, (String, i64)>,
    ttls: BTreeMap<i64, i64>,
    users: BTreeSet<String>,
    needs_login: bool,
    has_alarm: bool,
    v2_keys: BTreeMap<String, String>,
}

/// The client with all permissions.
async fn root(client: &Client) -> Client {
    client.login("root", PASSWORD).await.unwrap_or_else(|_| client.clone())
}

impl Model {
    async fn read(anonymous: &Client) -> Result<Self> {
        let client = root(anonymous).await;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let kvs = client.range(message::range(OPEN, OPEN)).await?.kvs;
        let mut ttls = BTreeMap::new();
        for lease in client.leases().lease_leases(LeaseLeasesRequest {}).await?.into_inner().leases {
            ttls.insert(lease.id, client.time_to_live(lease.id).await?.granted_ttl);
        }
        let tree: Value = serde_json::from_str(&client.get_page("/v2/keys")?.1)?;
        let v2_key = |node: &Value| Some((node["key"].as_str()?[1..].into(), node["value"].as_str()?.into()));
        Ok(Self {
            keys: kvs.iter().map(|kv| (text(&kv.key), (text(&kv.value), kv.lease))).collect(),
            ttls,
            users: client
                .auth()
                .user_list(AuthUserListRequest {})
                .await?
                .into_inner()
                .users
                .into_iter()
                .collect(),
            needs_login: anonymous.get("k").await.is_err(),
            has_alarm: !client
                .maintenance()
                .alarm(AlarmRequest::default())
                .await?
                .into_inner()
                .alarms
                .is_empty(),
            v2_keys: tree["node"]["nodes"].as_array().into_iter().flatten().filter_map(v2_key).collect(),
        })
    }
}

struct Life {
    random: Random,
    model: Model,
    cluster: Cluster,
    backup: Backup,
    /// Times that the backup has saved, with the revision and the content at each.
    moments: Vec<(String, i64, Model)>,
}

impl Life {
    /// Only some rounds change users, because the snapshot that this causes would hide a missing sample.
    async fn change(&mut self) -> Result<()> {
        self.set_alarm(false).await?;
        let (client, Self { random, model, cluster, .. }) = (root(&self.cluster).await, &mut *self);
        for _ in 0..=random.below(12) {
            let (key, value) = (format!("k{}", random.below(NAMES)), random.below(1_000).to_string());
            let (lease, url) =
                (1 + random.below(NAMES).cast_signed(), format!("http://{client}/v2/keys/{key}"));
            match random.below(if cluster.is_quorate() { 8 } else { 5 }) {
                0 | 1 => {
                    let lease = if model.ttls.contains_key(&lease) { lease } else { 0 };
                    client.put(PutRequest { lease, ..message::put(&key, &value) }).await?;
                    model.keys.insert(key, (value, lease));
                }
                2 => drop((client.delete(message::delete(&key, "")).await?, model.keys.remove(&key))),
                3 | 4 if model.ttls.remove(&lease).is_some() => {
                    client.revoke(lease).await?;
                    model.keys.retain(|_, (_, attached)| *attached != lease);
                }
                3 | 4 => drop(
                    model.ttls.insert(lease, client.grant(lease, 3_600 + value.parse::<i64>()?).await?.ttl),
                ),
                5 | 6 => drop((
                    client.agent.put(url).send_form([("value", &value)])?,
                    model.v2_keys.insert(key, value),
                )),
                _ => drop((client.agent.delete(url).call()?, model.v2_keys.remove(&key))),
            }
        }
        let name = format!("u{}", random.below(NAMES));
        match random.below(7) {
            0 if model.users.insert(name.clone()) => users::add(&client, &name, &[]).await?,
            0 => drop((
                model.users.remove(&name),
                client.auth().user_delete(AuthUserDeleteRequest { name }).await?,
            )),
            1 if model.needs_login => {
                model.needs_login = client.auth().auth_disable(AuthDisableRequest {}).await.map(|_| false)?
            }
            1 => model.needs_login = client.auth().auth_enable(AuthEnableRequest {}).await.map(|_| true)?,
            _ => {}
        }
        Ok(())
    }

    async fn set_alarm(&mut self, is_active: bool) -> Result<()> {
        if std::mem::replace(&mut self.model.has_alarm, is_active) != is_active {
            let action = if is_active {
                alarm_request::AlarmAction::Activate
            } else {
                alarm_request::AlarmAction::Deactivate
            };
            let request =
                AlarmRequest { action: action.into(), member_id: 7, alarm: AlarmType::Nospace.into() };
            root(&self.cluster).await.maintenance().alarm(request).await?;
        }
        Ok(())
    }

    async fn start_backup(&mut self) -> Result<()> {
        let id = root(&self.cluster).await.status().await?.header.unwrap_or_default().cluster_id;
        let flags = [&format!("--cluster-id={id:x}"), ROOT, NO_VERIFICATION];
        self.backup.start(&self.cluster, &flags)
    }

    async fn note_moment(&mut self) -> Result<()> {
        self.backup.wait_current().await?;
        let time = programs::output(Command::new("date").args(["--utc", "+%FT%T.%3NZ"]))?;
        self.moments.push((
            time.trim().into(),
            root(&self.cluster).await.revision().await?,
            self.model.clone(),
        ));
        self.backup.wait_current().await
    }

    async fn migrate(&mut self) -> Result<()> {
        self.set_alarm(false).await?;
        self.backup.process.kill()?;
        self.change().await?;
        let keys = self.cluster.path("keys");
        let member = &mut self.cluster.members[0];
        member.stop().await?;
        member.binary = programs::quorate()?;
        member.arguments.push("--enable-v2=true".into());
        if self.backup.key_flag.is_some() {
            member.set("--encryption-key-file", &keys);
            member.arguments.push("--keep-plain-etcd-files".into());
        }
        member.start().await?;
        assert_eq!(Model::read(&member.client).await?, self.model, "after the migration");
        self.cluster.server = Server::Quorate;
        self.start_backup().await
    }

    /// Restores one of the moments, and forgets it.
    async fn restore(&mut self) -> Result<(Member, Model)> {
        let (time, revision, model) =
            self.moments.remove(self.random.below(self.moments.len() as u64).try_into()?);
        let mut member = self.cluster.new_member(&format!("at-{}", time.replace(':', "-")))?;
        member.binary = programs::quorate()?;
        let mut restore = harness::backup::restore_command(&member.binary, &self.backup.directory, &member);
        // Authentication may have been enabled after the moment.
        programs::output(restore.args(["--at", &time, "--restore-without-login"]))?;
        member.start().await?;
        let found = (root(&member.client).await.revision().await?, Model::read(&member.client).await?);
        assert_eq!(found, (revision, model), "at {time}");
        Ok((member, found.1))
    }

    async fn disturb(&mut self) -> Result<()> {
        match self.random.below(7) {
            kind @ (0 | 1) => {
                self.backup.process.kill()?;
                self.change().await?;
                self.change().await?;
                if kind == 0 {
                    let client = root(&self.cluster).await;
                    // The revision may be compacted already.
                    let _ = client.compact(client.revision().await?).await;
                }
                self.start_backup().await
            }
            2 => self.cluster.members[0].restart().await,
            3 if self.cluster.is_quorate() => {
                self.backup.process.stop().await?;
                (self.cluster.members[0], self.model) = self.restore().await?;
                self.start_backup().await
            }
            4 => self.set_alarm(true).await,
            _ => Ok(()),
        }
    }
}

#[tokio::test]
async fn every_copy_and_restored_moment_is_equal_to_the_model() -> Result<()> {
    let (seed, rounds) = (harness::seed(), sized(10, 100));
    let cluster = Cluster::start(Server::Etcd, 1, &[FAST_LOGINS]).await?;
    users::add(&cluster, "root", &["root"]).await?;
    fs::write(cluster.path("keys"), MASTER_KEY_LINE)?;
    let key_flag = (seed % 2 == 1).then(|| format!("--encryption-key-file={}", cluster.path("keys")));
    let backup = Backup { key_flag, ..Backup::new(cluster.path("backup")) };
    // The backup refuses an etcd that has lost all saved keys during a gap.
    cluster.set("lasting", "v").await?;
    let keys = BTreeMap::from([("lasting".to_owned(), ("v".to_owned(), 0))]);
    let model = Model { keys, users: ["root".into()].into(), ..Model::default() };
    let mut life = Life { random: Random::new(seed, 0), model, cluster, backup, moments: Vec::new() };
    life.start_backup().await?;
    for round in 0..rounds {
        if round == rounds / 3 {
            life.migrate().await?;
        } else {
            life.change().await?;
            life.disturb().await?;
        }
        life.note_moment().await.with_context(|| format!("round {round}"))?;
    }
    life.backup.process.kill()?;
    life.backup.status()?;
    while !life.moments.is_empty() {
        life.restore().await?;
    }
    Ok(())
}
