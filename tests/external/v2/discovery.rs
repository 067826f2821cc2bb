//! etcd 3.4 members that discover each other through a registry in Quorate's v2 keys.

use harness::prelude::*;

const MEMBERS: usize = 3;

#[tokio::test]
async fn etcd_members_find_each_other_through_a_registry() -> Result<()> {
    let registry = Cluster::start(Server::Quorate, 1, &[]).await?;
    let url = format!("http://{}/v2/keys/_etcd/registry/token", registry.address);
    ureq::put(format!("{url}/_config/size")).send_form([("value", MEMBERS.to_string())])?;
    let mut founded = Cluster::prepare(Server::EtcdV2, MEMBERS, &["--discovery", &url])?;
    founded.members.iter_mut().for_each(|member| member.unset("--initial-cluster"));
    founded.start_all().await?;
    eventually("all members are listed as started", async || {
        let listed = founded.members().member_list(MemberListRequest::default()).await?.into_inner().members;
        Ok(listed.iter().filter(|member| !member.client_ur_ls.is_empty()).count() == MEMBERS)
    })
    .await
}
