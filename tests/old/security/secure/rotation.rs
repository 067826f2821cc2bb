//! Replaces certificates, keys and authorities under load.

use super::{Authority, Claim, LIMIT, Outcome, Pair, members, require};
use crate::harness::process::{Cluster, Server};
use quorate_web::proto::etcdserverpb::{
    AuthenticateRequest, PutRequest, auth_client::AuthClient, kv_client::KvClient,
};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use std::{
    error::Error,
    fs,
    os::unix::fs::symlink,
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};
use tonic::{
    Request, Status,
    transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity},
};

pub const CLAIMS: &[Claim] = &[
    ("certificates and authorities are replaced without failed requests", under_load),
    ("token signing keys are replaced without failed requests", tokens_under_load),
];

/// Number of requests of each client between two changes.
const REQUESTS: u64 = 20;
/// Pause of a client between two requests, to keep many in progress without using all processors.
const PAUSE: Duration = Duration::from_millis(5);
/// A symbolic link to the current files, so that all files are replaced atomically, as in Kubernetes.
const LIVE: &str = "live";

/// Progress of the clients.
#[derive(Default)]
struct Load {
    /// Number of successful requests of each client.
    completed: Vec<u64>,
    /// The first failed request.
    failed: Option<String>,
}

fn lock<T>(load: &Mutex<T>) -> MutexGuard<'_, T> {
    load.lock().unwrap_or_else(PoisonError::into_inner)
}

fn under_load(server: Server) -> Outcome {
    let (old, new) = (Authority::named("the old authority")?, Authority::named("the new authority")?);
    let (old_ca, new_ca) = (fs::read_to_string(old.ca())?, fs::read_to_string(new.ca())?);
    let both = format!("{old_ca}{new_ca}");
    let (old_member, new_member) = (old.issue("member")?, new.issue("member")?);
    // etcd reads authorities only at start.
    let [first, last] = if server == Server::Etcd { [&both; 2] } else { [&old_ca, &new_ca] };

    let folder = tempfile::tempdir()?;
    let live = |name: &str| folder.path().join(LIVE).join(name).display().to_string();
    let own = Pair { cert: live("cert"), key: live("key") };
    let trust = ["trusted-ca-file", "peer-trusted-ca-file"].map(|flag| format!("--{flag}={}", live("ca")));
    let flags =
        [&own.flags("cert-file", "key-file")[..], &own.flags("peer-cert-file", "peer-key-file"), &trust]
            .concat();
    // Long timeouts keep a slow leader in office, because an election would fail requests.
    let patience = ["--heartbeat-interval=200".to_owned(), "--election-timeout=2000".to_owned()];
    replace(folder.path(), first, &old_member)?;
    let mut cluster = members::prepare(server, 3, &[&flags[..], &patience].concat())?;
    let mut addresses = cluster.start_with_tls()?;

    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    // This member restarts after each change, so the others must accept its new certificate.
    let restarted = (cluster.leader(&runtime)? + 1) % cluster.members.len();
    addresses.remove(restarted);
    let old_client = old.issue("client")?;
    let shown = Arc::new(Mutex::new(identity(&old_client)?));
    let load = Arc::new(Mutex::new(Load::default()));
    for address in addresses {
        for stays_connected in [true, false] {
            let number = join(&load);
            let shown = Arc::clone(&shown);
            runtime.spawn(write_repeatedly(
                address.clone(),
                both.clone(),
                shown,
                stays_connected,
                number,
                Arc::clone(&load),
            ));
        }
    }
    wait_progress(&load)?;
    for (authorities, pair, client) in [
        (&both, &old_member, &old_client),
        (&both, &new_member, &old_client),
        (last, &new_member, &new.issue("client")?),
    ] {
        *lock(&shown) = identity(client)?;
        // Connections that were started with the previous identity complete before the files change.
        wait_progress(&load)?;
        replace(folder.path(), authorities, pair)?;
        cluster.members[restarted].kill()?;
        cluster.members[restarted].start()?;
        cluster.members[restarted].wait_ready()?;
        wait_progress(&load)?;
    }
    Ok(())
}

/// Registers a client; returns its number.
fn join(load: &Mutex<Load>) -> usize {
    let mut load = lock(load);
    load.completed.push(0);
    load.completed.len() - 1
}

/// Atomically replaces the files that the members use.
fn replace(folder: &Path, authorities: &str, pair: &Pair) -> Outcome {
    let files = tempfile::Builder::new().disable_cleanup(true).tempdir_in(folder)?;
    fs::write(files.path().join("ca"), authorities)?;
    fs::copy(&pair.cert, files.path().join("cert"))?;
    fs::copy(&pair.key, files.path().join("key"))?;
    let next = folder.join("next");
    symlink(files.path(), &next)?;
    Ok(fs::rename(next, folder.join(LIVE))?)
}

fn identity(pair: &Pair) -> std::io::Result<Identity> {
    Ok(Identity::from_pem(fs::read(&pair.cert)?, fs::read(&pair.key)?))
}

/// Waits until every client has completed further requests; returns an error if any request has failed.
fn wait_progress(load: &Mutex<Load>) -> Outcome {
    let before = lock(load).completed.clone();
    let deadline = Instant::now() + LIMIT;
    loop {
        let now = lock(load);
        if let Some(error) = &now.failed {
            return Err(format!("a request failed: {error}").into());
        }
        if now.completed.iter().zip(&before).all(|(now, before)| now - before >= REQUESTS) {
            return Ok(());
        }
        require(Instant::now() < deadline, || format!("clients make no progress: {:?}", now.completed))?;
        drop(now);
        std::thread::park_timeout(Duration::from_millis(10));
    }
}

/// Writes continuously, over one connection or over a new one each time.
async fn write_repeatedly(
    address: String,
    authorities: String,
    shown: Arc<Mutex<Identity>>,
    stays_connected: bool,
    number: usize,
    load: Arc<Mutex<Load>>,
) {
    let connect = async || -> Result<KvClient<Channel>, Box<dyn Error + Send + Sync>> {
        let tls = ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(&authorities))
            .identity(lock(&shown).clone());
        Ok(KvClient::new(
            Endpoint::from_shared(format!("https://{address}"))?
                .tls_config(tls)?
                .timeout(LIMIT)
                .connect()
                .await?,
        ))
    };
    let mut connected = None;
    loop {
        let asked = async {
            let mut client = match connected.take() {
                Some(client) => client,
                None => connect().await?,
            };
            client.put(PutRequest { key: "k".into(), value: "v".into(), ..PutRequest::default() }).await?;
            Ok::<_, Box<dyn Error + Send + Sync>>(client)
        };
        match asked.await {
            Ok(client) => {
                connected = stays_connected.then_some(client);
                lock(&load).completed[number] += 1;
                tokio::time::sleep(PAUSE).await;
            }
            Err(error) => return lock(&load).failed = Some(format!("{address}: {error:?}")),
        }
    }
}

/// Number of requests with one token; a client uses more than two tokens between two changes.
const REQUESTS_OF_TOKEN: usize = 5;

fn tokens_under_load(server: Server) -> Outcome {
    let generate = || KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256);
    let [old, new] = [generate()?, generate()?];
    let folder = tempfile::tempdir()?;
    let replace = |name: &str, pem: &str| {
        fs::write(folder.path().join("next"), pem)?;
        fs::rename(folder.path().join("next"), folder.path().join(name))
    };
    replace("private", &old.serialize_pem())?;
    replace("public", &old.public_key_pem())?;
    let at = folder.path().display();
    let keys = format!("--auth-token=jwt,sign-method=ES256,priv-key={at}/private,pub-key={at}/public");
    let cluster = Cluster::start(server, 3, &[&keys, "--bcrypt-cost=4", super::NO_SYNC])?;
    for step in [&["user", "add", "root:secret"][..], &["auth", "enable"]] {
        cluster.members[0].etcdctl(step)?;
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let load = Arc::new(Mutex::new(Load::default()));
    for first in 0..cluster.members.len() {
        let mut channels = runtime.block_on(async { cluster.channels() })?;
        channels.rotate_left(first);
        runtime.spawn(write_by_tokens(channels, join(&load), Arc::clone(&load)));
    }
    wait_progress(&load)?;
    if server == Server::Etcd {
        // etcd reads keys only at start.
        return Ok(());
    }
    // All members must know the new public key before any of them signs with the new private key. The old
    // public key is removed once its tokens have expired.
    let both = old.public_key_pem() + &new.public_key_pem();
    let steps = [
        ("private", "no key".to_owned(), "cannot use"),
        ("private", old.serialize_pem(), "loaded"),
        ("public", both, "loaded"),
        ("private", new.serialize_pem(), "loaded"),
        ("public", new.public_key_pem(), "loaded"),
    ];
    for (number, (name, pem, expected)) in steps.iter().enumerate() {
        replace(name, pem)?;
        let deadline = Instant::now() + LIMIT;
        for member in &cluster.members {
            let is_logged = || {
                let log = member.log_text()?;
                let line = log
                    .lines()
                    .filter(|line| line.contains("the changed keys for JSON web tokens"))
                    .nth(number);
                Ok::<_, std::io::Error>(line.is_some_and(|line| line.contains(expected)))
            };
            while !is_logged()? {
                require(Instant::now() < deadline, || {
                    format!("{} did not log {expected:?} for the {name} keys", member.name)
                })?;
                std::thread::park_timeout(Duration::from_millis(10));
            }
        }
        wait_progress(&load)?;
    }
    Ok(())
}

/// Repeatedly logs in on one member and writes through all members with that token.
async fn write_by_tokens(members: Vec<Channel>, number: usize, load: Arc<Mutex<Load>>) {
    loop {
        if let Err(error) = write_by_a_token(&members, number, &load).await {
            return lock(&load).failed = Some(format!("client {number}: {error:?}"));
        }
    }
}

async fn write_by_a_token(members: &[Channel], number: usize, load: &Mutex<Load>) -> Result<(), Status> {
    let login = AuthenticateRequest { name: "root".into(), password: "secret".into() };
    let token = AuthClient::new(members[0].clone()).authenticate(login).await?.into_inner().token;
    for member in members.iter().cycle().take(REQUESTS_OF_TOKEN) {
        let mut request =
            Request::new(PutRequest { key: "k".into(), value: "v".into(), ..PutRequest::default() });
        request.metadata_mut().insert("token", token.parse().expect("a token is text"));
        KvClient::new(member.clone()).put(request).await?;
        lock(load).completed[number] += 1;
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}
