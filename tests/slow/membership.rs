//! Adds, moves and removes members under load. Clients that retry must not see any failure, and the history
//! is checked.

use harness::{fixture::REMOVED, prelude::*};

#[tokio::test]
async fn a_cluster_grows_from_one_member_to_five_under_load() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    for number in 2..=5 {
        cluster.members.push(cluster.new_member(&format!("m{number}"))?);
    }
    let history = record(&cluster).await?;
    for (index, is_learner) in [(1, true), (2, false), (3, false), (4, true)] {
        let id = cluster.add(index, is_learner).await?;
        cluster.members[index].spawn()?;
        if is_learner {
            cluster.promote(id).await?;
        }
        cluster.members[index].wait_ready().await?;
        go_on(&cluster, &history, index + 1).await?;
    }
    history.check(&mut cluster).await.map(drop)
}

#[tokio::test]
async fn a_follower_moves_to_another_peer_address_under_load() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 3, &[]).await?;
    let history = record(&cluster).await?;
    let (_, moved) = cluster.roles().await?;
    let (id, url) = (cluster.members[moved].id().await?, format!("http://{}", free_address()?));
    history.kill(&mut cluster, moved)?;
    update_address(&cluster, id, &url).await?;
    cluster.members[moved].set("--listen-peer-urls", &url);
    cluster.members[moved].start().await?;
    go_on(&cluster, &history, 3).await?;
    history.check(&mut cluster).await.map(drop)
}

/// Each update needs both voters. One member moves after its update, and the other before.
#[tokio::test]
async fn two_voters_move_to_peer_addresses_with_tls_under_load() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 2, &["--peer-auto-tls"]).await?;
    let history = record(&cluster).await?;
    // Each member first changes from HTTP to TLS on the same port, and then changes its port.
    let (first, second) = (cluster.members[0].peer.clone(), cluster.members[1].peer.clone());
    for (moved, address) in [(0, first), (1, second), (0, free_address()?), (1, free_address()?)] {
        let (id, url) = (cluster.members[moved].id().await?, format!("https://{address}"));
        let is_updated_first = moved == 0;
        if is_updated_first {
            update_address(&cluster, id, &url).await?;
        }
        history.kill(&mut cluster, moved)?;
        cluster.members[moved].set("--listen-peer-urls", &url);
        cluster.members[moved].set("--initial-advertise-peer-urls", &url);
        cluster.members[moved].start().await?;
        if !is_updated_first {
            update_address(&cluster, id, &url).await?;
        }
        go_on(&cluster, &history, 2).await?;
    }
    history.check(&mut cluster).await.map(drop)
}

#[tokio::test]
async fn a_removed_leader_and_follower_exit_and_the_others_go_on() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 5, &[]).await?;
    let history = record(&cluster).await?;
    let (leader, follower) = cluster.roles().await?;
    // A follower receives the request, because the leader may exit before it responds.
    let (id, contacted) = (cluster.members[leader].id().await?, &cluster.members[follower].client);
    let remove = async |_: &Client| contacted.members().member_remove(MemberRemoveRequest { id }).await;
    cluster.change_members("member not found", remove).await?;
    assert_exits(&mut cluster.members[leader]).await?;
    go_on(&cluster, &history, 4).await?;

    let (_, follower) = cluster.roles().await?;
    cluster.remove(cluster.members[follower].id().await?).await?;
    assert_exits(&mut cluster.members[follower]).await?;
    go_on(&cluster, &history, 3).await?;

    // A removed member that is started again must not disturb the others.
    history.recorder.end_incarnation(leader);
    cluster.members[leader].spawn()?;
    assert_exits(&mut cluster.members[leader]).await?;
    go_on(&cluster, &history, 3).await?;
    history.check(&mut cluster).await.map(drop)
}

async fn record(cluster: &Cluster) -> Result<History> {
    let history = History::record(cluster, Mix { retriers: 4, ..Mix::sized() });
    go_on(cluster, &history, cluster.running().count()).await?;
    Ok(history)
}

async fn update_address(cluster: &Cluster, id: u64, url: &str) -> Result<()> {
    let request = MemberUpdateRequest { id, peer_ur_ls: vec![url.to_owned()] };
    let update = async |leader: &Client| leader.members().member_update(request.clone()).await;
    cluster.change_members("Peer URLs already exists", update).await
}

/// Waits for further writes, and checks the number of voters.
async fn go_on(cluster: &Cluster, history: &History, voters: usize) -> Result<()> {
    history.progress(sized(300, 20_000)).await?;
    println!(
        "{voters} voters: longest time without an acknowledged write {:?}",
        history.recorder.longest_gap()
    );
    history.recorder.measure_gap();
    let leader = &cluster.members[cluster.leader().await?].client;
    let members = leader.members().member_list(MemberListRequest::default()).await?.into_inner().members;
    assert!(members.len() == voters && members.iter().all(|member| !member.is_learner), "{members:?}");
    Ok(())
}

async fn assert_exits(removed: &mut Member) -> Result<()> {
    let status = removed.wait_end().await?;
    assert!(status.success(), "a removed member exited with {status}; {}", removed.last_lines());
    assert_contains(&removed.log_text()?, &[REMOVED]);
    Ok(())
}
