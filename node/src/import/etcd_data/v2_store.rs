//! The v2 store of etcd 3.4 and 3.5: reads its JSON, and converts its nodes to those of Quorate's v2 tree.
//! Times in the store are nanoseconds, so that each node expires at the same entry as in etcd.

use super::{
    entry::V2Request,
    members::{Member, Members},
};
use anyhow::{Context as _, Result, anyhow};
use quorate_core::{
    types::{MemberId, WallMs},
    v2::{
        Change, Condition, EtcdStore, Node, NodeChanges, NodePath, Permissions, Request, User, Write,
        encoded_auth,
    },
};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

const NANOSECONDS_PER_MS: u64 = 1_000_000;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StoreJson {
    root: NodeJson,
    current_index: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NodeJson {
    path: String,
    created_index: u64,
    modified_index: u64,
    expire_time: String,
    value: String,
    /// `None` for a file.
    children: Option<BTreeMap<String, NodeJson>>,
}

#[derive(Deserialize)]
struct UserJson {
    #[serde(default)]
    password: String,
    roles: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct RoleJson {
    permissions: PermissionsJson,
}

#[derive(Deserialize)]
struct PermissionsJson {
    kv: Permissions,
}

#[derive(Debug)]
pub struct V2Store(EtcdStore);

impl V2Store {
    /// Reads the store of a snapshot file. `json` is empty for the store before the first entry.
    pub fn parse(json: &[u8]) -> Result<Self> {
        if json.is_empty() {
            let keys = Node { value: None, created: 0, modified: 0, expires: None };
            return Ok(Self(EtcdStore::new(0, &vec![(path("/1")?, Some(keys))])));
        }
        let store: StoreJson =
            serde_json::from_slice(json).map_err(|error| anyhow!("cannot read the v2 store: {error}. If it has keys that are more than 60 directories deep, start etcd \
                 with --snapshot-count=1, delete them, and write two other keys"))?;
        let mut open: Vec<_> = store.root.children.into_iter().flat_map(BTreeMap::into_values).collect();
        let mut nodes = Vec::new();
        while let Some(found) = open.pop() {
            // The year 1 means never.
            let expires = OffsetDateTime::parse(&found.expire_time, &Rfc3339).ok();
            let expires = expires
                .and_then(|time| u64::try_from(i64::try_from(time.unix_timestamp_nanos()).ok()?).ok())
                .map(WallMs);
            let value = found.children.is_none().then(|| found.value.into());
            let node = Node { value, created: found.created_index, modified: found.modified_index, expires };
            nodes.push((path(&found.path)?, Some(node)));
            open.extend(found.children.into_iter().flat_map(BTreeMap::into_values));
        }
        Ok(Self(EtcdStore::new(store.current_index, &nodes)))
    }

    /// The members in a store that was just parsed.
    pub fn members(&self) -> Result<Members> {
        let mut members = Members::default();
        for (path, node) in self.0.nodes() {
            let json = node.value.as_deref().unwrap_or_default();
            match path.as_str().split('/').collect::<Vec<_>>()[..] {
                ["", "0", "removed_members", id] => drop(members.removed.insert(member_id(id)?)),
                ["", "0", "members", id, "attributes"] => {
                    drop(members.current.insert(member_id(id)?, Member::parse(json)?))
                }
                // This node comes second.
                ["", "0", "members", id, "raftAttributes"] => {
                    let member = members.current.entry(member_id(id)?).or_default();
                    let raft = Member::parse(json)?;
                    member.peer_urls = raft.peer_urls;
                    member.is_learner = raft.is_learner;
                }
                _ => {}
            }
        }
        Ok(members)
    }

    pub const fn index(&self) -> u64 {
        self.0.index()
    }

    /// Raises the index, for changes of the members.
    pub fn count(&mut self, changes: u64) -> Result<()> {
        let write = Write {
            value: "".into(),
            is_directory: false,
            ttl_s: None,
            refresh: false,
            condition: Condition::Set,
        };
        let request = Request { path: path("/0/counted")?, change: Change::Write(write) };
        (0..changes).for_each(|_| drop(self.0.apply(&request, None)));
        Ok(())
    }

    /// Applies a logged request, and returns the changes of Quorate's tree.
    pub fn apply(&mut self, logged: &V2Request) -> Result<NodeChanges> {
        let time = |nanoseconds| u64::try_from(nanoseconds).ok().filter(|time| *time > 0).map(WallMs);
        let changes = match logged.change() {
            None if logged.method == "SYNC" => self.0.expire(time(logged.time).unwrap_or_default()),
            None => Vec::new(),
            // The root of the clients is read-only.
            Some(_) if logged.path().trim_end_matches('/') == "/1" && logged.method != "POST" => Vec::new(),
            Some(change) => {
                self.0.apply(&Request { path: path(&logged.path())?, change }, time(logged.expiration))
            }
        };
        changes.into_iter().filter_map(|(path, node)| convert(&path, node).transpose()).collect()
    }

    /// The nodes of Quorate's tree.
    pub fn nodes(&self) -> Result<NodeChanges> {
        self.0.nodes().filter_map(|(path, node)| convert(&path, Some(node.clone())).transpose()).collect()
    }
}

/// The JSON of a store without keys. etcd 3.4 to 3.6 read their members from it.
pub fn with_only_members(members: &Members, cluster_version: &str) -> Vec<u8> {
    let mut files = vec![("/0/version".to_owned(), cluster_version.to_owned())];
    for (id, member) in &members.current {
        let raft = json!({ "peerURLs": member.peer_urls, "isLearner": member.is_learner });
        let attributes = json!({ "name": member.name, "clientURLs": member.client_urls });
        files.push((format!("/0/members/{id}/raftAttributes"), raft.to_string()));
        files.push((format!("/0/members/{id}/attributes"), attributes.to_string()));
    }
    files.extend(members.removed.iter().map(|id| (format!("/0/removed_members/{id}"), String::new())));
    let node = |path: &str, value: &str, children: Option<Map<_, _>>| {
        json!({
            "Path": path, "CreatedIndex": 0, "ModifiedIndex": 0, "ExpireTime": "0001-01-01T00:00:00Z",
            "Value": value, "Children": children,
        })
    };
    let directory = |path: &str| node(path, "", Some(Map::new()));
    let mut root = directory("/");
    root["Children"]["1"] = directory("/1");
    for (path, value) in files {
        let mut parent = &mut root;
        let mut above = String::new();
        for name in path.split('/').skip(1) {
            above = format!("{above}/{name}");
            parent = &mut parent["Children"][name];
            if *parent == Value::Null {
                *parent = if above == path { node(&path, &value, None) } else { directory(&above) };
            }
        }
    }
    json!({ "Root": root, "CurrentIndex": 0 }).to_string().into_bytes()
}

pub fn member_id(digits: &str) -> Result<MemberId> {
    u64::from_str_radix(digits, 16).map(MemberId).map_err(|_| anyhow!("{digits:?} is not the ID of a member"))
}

fn path(text: &str) -> Result<NodePath> {
    NodePath::parse(text).map_err(|error| anyhow!("the v2 key {text:.100?}: {}", error.cause))
}

/// `None` for a node that is neither a key of a client nor a part of v2 authentication.
fn convert(etcd: &NodePath, mut node: Option<Node>) -> Result<Option<(NodePath, Option<Node>)>> {
    let names: Vec<&str> = etcd.as_str().split('/').skip(1).collect();
    let converted = match names[..] {
        ["1", _, ..] => path(&etcd.as_str()["/1".len()..])?,
        ["2", ..] => NodePath::beside(&[&["auth"], &names[1..]].concat()),
        _ => return Ok(None),
    };
    if let Some(Node { value, modified, expires, .. }) = &mut node {
        *expires = expires.map(|time| WallMs(time.0.div_ceil(NANOSECONDS_PER_MS)));
        if let (["2", kind, ..], Some(json)) = (&names[..], value) {
            let user = |UserJson { password, roles }| User { password, password_set: *modified, roles };
            let encoded = match *kind {
                "users" => serde_json::from_slice(json).map(|found| encoded_auth(&user(found))),
                "roles" => {
                    serde_json::from_slice(json).map(|role: RoleJson| encoded_auth(&role.permissions.kv))
                }
                _ => serde_json::from_slice(json).map(|is_enabled: bool| encoded_auth(&is_enabled)),
            };
            *json = encoded.with_context(|| format!("the node {etcd} of v2 authentication"))?;
        }
    }
    Ok(Some((converted, node)))
}
