//! Replaces certificates, keys and authorities under load.

use super::on_both;
use futures::future::try_join_all;
use harness::{
    authority::{Authority, Pair},
    prelude::*,
    secured::{show_to_peers, use_https_for_peers},
    users::{self, FAST_LOGINS, PASSWORD},
};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use std::{fs, os::unix::fs::symlink, path::Path, sync::Arc};
use tokio::sync::watch;

/// One client that pauses, so that it does not use a whole processor.
const PACE: Pace = Pace::Clients(1, Duration::from_millis(5));
/// Number of operations of each client between two changes.
const OPERATIONS: u64 = 20;
/// Long timeouts keep a slow leader in office, because an election would fail requests.
const PATIENT: [&str; 2] = ["--heartbeat-interval=200", "--election-timeout=2000"];

/// Waits until every load has completed further operations; returns an error if any operation has failed.
async fn progress(loads: &[Load]) -> Result<()> {
    try_join_all(loads.iter().map(|load| load.progress(OPERATIONS))).await?;
    loads.iter().try_for_each(|load| load.take().ensure_success())
}

/// Points the symbolic link `live` to new files, so that all are replaced atomically, as in Kubernetes.
fn replace(folder: &Path, authorities: &str, pair: &Pair) -> Result<()> {
    let files = tempfile::tempdir_in(folder)?.keep();
    fs::write(files.join("ca"), authorities)?;
    fs::copy(&pair.cert, files.join("cert"))?;
    fs::copy(&pair.key, files.join("key"))?;
    symlink(files, folder.join("next"))?;
    Ok(fs::rename(folder.join("next"), folder.join("live"))?)
}

/// Starts two loads that write through a member: one stays connected, and one makes a full handshake for each
/// write, with the newest certificate.
fn write_through(
    address: String,
    trusted: Arc<Authority>,
    shown: watch::Receiver<Pair>,
) -> Result<[Load; 2]> {
    let connect = move || Client::tls(&address, &trusted, Some(&shown.borrow()));
    let connected = connect()?;
    Ok([
        Load::start(PACE, async move |_, _| Ok(connected.set("k", "v").await.map(drop)?)),
        Load::start(PACE, async move |_, _| Ok(connect()?.set("k", "v").await.map(drop)?)),
    ])
}

#[tokio::test]
async fn certificates_and_authorities_are_replaced_without_failed_requests() -> Result<()> {
    on_both(async |server| {
        let (old, new) = (Authority::named("the old authority")?, Authority::named("the new authority")?);
        let (old_ca, new_ca) = (fs::read_to_string(old.ca())?, fs::read_to_string(new.ca())?);
        let both = format!("{old_ca}{new_ca}");
        let either = Arc::new(Authority::new()?);
        fs::write(either.ca(), &both)?;
        let (old_member, new_member) = (old.issue("member")?, new.issue("member")?);
        let (old_client, new_client) = (old.issue("client")?, new.issue("client")?);
        // etcd reads authorities only at start.
        let [first, last] = if server == Server::Etcd { [&both; 2] } else { [&old_ca, &new_ca] };

        let mut cluster = Cluster::prepare(server, 3, &PATIENT)?;
        let [ca, cert, key] = ["live/ca", "live/cert", "live/key"].map(|name| cluster.path(name));
        let live = Pair { cert, key };
        for member in &mut cluster.members {
            use_https_for_peers(member);
            show_to_peers(member, &live);
            member.arguments.extend(live.flags("cert-file", "key-file"));
            member.set("--trusted-ca-file", &ca);
            member.set("--peer-trusted-ca-file", &ca);
        }
        replace(cluster.folder(), first, &old_member)?;
        let mut addresses = cluster.start_with_tls().await?;
        // This member restarts after each change, so the others must accept its new certificate.
        let (_, restarted) = cluster.roles().await?;
        addresses.remove(restarted);
        let (shown, mut loads) = (watch::Sender::new(old_client.clone()), Vec::new());
        for address in &addresses {
            loads.extend(write_through(address.clone(), Arc::clone(&either), shown.subscribe())?);
        }
        for (authorities, own, client) in [
            (&both, &old_member, &old_client),
            (&both, &new_member, &old_client),
            (last, &new_member, &new_client),
        ] {
            shown.send_replace(client.clone());
            // Connections that were started with the previous identity complete before the files change.
            progress(&loads).await?;
            replace(cluster.folder(), authorities, own)?;
            cluster.members[restarted].restart().await?;
            progress(&loads).await?;
        }
        for address in &addresses {
            Client::tls(address, &new, Some(&new_client))?
                .get("k")
                .await
                .context("the old certificate is used")?;
            let is_served = Client::tls(address, &new, Some(&old_client))?.get("k").await.is_ok();
            assert_eq!(is_served, server == Server::Etcd, "a client of the old authority");
        }
        Ok(())
    })
    .await
}

/// Starts a load that logs in at one member, and writes through all members with that token.
fn write_with_new_tokens(cluster: &Cluster, issuer: usize) -> Load {
    let clients: Vec<_> = cluster.members.iter().map(|member| member.client.reconnected()).collect();
    Load::start(PACE, async move |_, _| {
        let token = clients[issuer].token("root", PASSWORD).await?;
        for client in &clients {
            client.with_token(&token).set("k", "v").await?;
        }
        Ok(())
    })
}

#[tokio::test]
async fn token_signing_keys_are_replaced_without_failed_requests() -> Result<()> {
    on_both(async |server| {
        let generate = || KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256);
        let (old, new, folder) = (generate()?, generate()?, tempfile::tempdir()?);
        let replace = |name: &str, pem: &str| {
            fs::write(folder.path().join("next"), pem)?;
            fs::rename(folder.path().join("next"), folder.path().join(name))
        };
        replace("private", &old.serialize_pem())?;
        replace("public", &old.public_key_pem())?;
        let at = folder.path().display();
        let keys = format!("--auth-token=jwt,sign-method=ES256,priv-key={at}/private,pub-key={at}/public");
        let cluster = Cluster::start(server, 3, &[&PATIENT[..], &[&keys, FAST_LOGINS]].concat()).await?;
        let old_token = users::enable(&cluster).await?;
        let loads: Vec<_> = (0..3).map(|issuer| write_with_new_tokens(&cluster, issuer)).collect();
        progress(&loads).await?;
        if server == Server::Etcd {
            // etcd reads keys only at start.
            return Ok(());
        }
        // All members must know the new public key before any of them signs with the new private key. The old
        // public key is removed once its tokens are no longer used.
        let steps = [
            ("private", "no key".to_owned(), "cannot use"),
            ("private", old.serialize_pem(), "loaded"),
            ("public", old.public_key_pem() + &new.public_key_pem(), "loaded"),
            ("private", new.serialize_pem(), "loaded"),
            ("public", new.public_key_pem(), "loaded"),
        ];
        for (number, (name, pem, expected)) in steps.iter().enumerate() {
            cluster.with_token(&old_token).get("k").await?;
            replace(name, pem)?;
            for member in &cluster.members {
                let line = eventually("the member notices the change", async || {
                    let log = member.log_text()?;
                    let mut lines =
                        log.lines().filter(|line| line.contains("the changed keys for JSON web tokens"));
                    Ok(lines.nth(number).map(str::to_owned))
                });
                assert_contains(&line.await?, &[expected]);
            }
            progress(&loads).await?;
        }
        let stale = cluster.with_token(&old_token).get("k").await;
        assert_rejected(stale, Code::Unauthenticated, "etcdserver: invalid auth token");
        Ok(())
    })
    .await
}
