//! etcd 3.4 members that discover each other through a registry in v2 keys.

use crate::harness::process::{Cluster, Member, Server, Site};
use std::error::Error;

const MEMBERS: usize = 3;

/// Starts three etcd 3.4 members that know only the URL of a registry on `server`, and checks that they form
/// a cluster.
pub fn bootstrap(server: Server) -> Result<(), Box<dyn Error>> {
    let registry =
        Cluster::start(server, 1, if server == Server::EtcdV2 { &["--enable-v2=true"] } else { &[] })?;
    let url = format!("http://{}/v2/keys/_etcd/registry/token", registry.members[0].client);
    ureq::put(format!("{url}/_config/size")).send_form([("value", &*MEMBERS.to_string())])?;
    let mut founded = Cluster::prepare(Server::EtcdV2, Site::on_loopback(MEMBERS)?, &["--discovery", &url])?;
    for member in &mut founded.members {
        let known = member
            .arguments
            .iter()
            .position(|argument| argument == "--initial-cluster")
            .ok_or("members know each other by flag")?;
        member.arguments.drain(known..known + 2);
        member.start()?;
    }
    founded.members.iter().try_for_each(Member::wait_ready)?;
    let listed = founded.members[0].etcdctl(&["member", "list"])?;
    if listed.lines().filter(|line| line.contains(", started, ")).count() == MEMBERS {
        Ok(())
    } else {
        Err(listed.into())
    }
}
