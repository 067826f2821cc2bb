//! A run against a cluster of the user. It writes only into a new folder, and deletes that folder again.

mod tls;

use crate::{
    clients::{Clients, Worker, Workload},
    options::Options,
};
use anyhow::{Context as _, Result, bail, ensure};
use futures::future::join_all;
use harness::{
    client::Client,
    history::session::{Login, describe},
    message,
};
use quorate_checker::{
    Saved,
    history::{DeleteRange, Request, Store},
};
use tokio::time::sleep;
use tonic::transport::Uri;

/// The first request to each member is tried this often. With a wrong option, each attempt fails at once.
const FIRST_ATTEMPTS: usize = 5;

/// A member that has served before the run.
#[derive(Clone, Debug)]
struct Contact {
    member: usize,
    cluster_id: u64,
    token: Option<String>,
}

pub async fn run(options: &Options) -> Result<Saved> {
    let members = options.endpoints.iter().map(|url| connect(url, options)).collect::<Result<_>>()?;
    let mut clients = Clients::new(options, members, login(options)?, Store::Shared);
    let mut contacts =
        join_all((0..clients.members.len()).map(|member| first_contact(clients.worker(member), &clients)))
            .await;
    let Some(Contact { member, cluster_id, token }) = contacts.iter().flatten().next().cloned() else {
        return Err(contacts.swap_remove(0).expect_err("each has failed"));
    };
    if let Some(other) = contacts.iter().flatten().find(|other| other.cluster_id != cluster_id) {
        let [one, other] = [member, other.member].map(|member| &options.endpoints[member]);
        bail!("{one} and {other} belong to different clusters; correct --endpoints");
    }
    contacts
        .iter()
        .filter_map(|contact| contact.as_ref().err())
        .for_each(|error| clients.say(&error.to_string()));
    // With a client certificate, a request without a token would run as another user.
    if let Some(token) = token {
        clients.members.iter_mut().for_each(|client| *client = client.with_token(&token));
    }
    let is_plain = clients.login.is_none() && !options.endpoints.iter().any(|url| uses_tls(url, options));
    clients.choose(&options.workloads, member, is_plain).await?;
    clients.say(&format!(
        "writing below {}/ for {} s; Ctrl-C ends the run earlier",
        clients.folder, options.seconds
    ));
    let interruption = crate::interruption()?;
    let script = async {
        tokio::select! { () = sleep(options.duration()) => {}, () = interruption => {} }
    };
    clients.run_during(script, async |()| finish(&clients, &contacts).await).await;
    Ok(clients.take_history())
}

/// As in etcdctl, an address without a scheme uses TLS if an option for TLS is set.
fn uses_tls(url: &str, options: &Options) -> bool {
    let has_option = options.cacert.is_some() || options.cert.is_some() || options.insecure_skip_tls_verify;
    url.starts_with("https://") || has_option && !url.starts_with("http://")
}

fn connect(url: &str, options: &Options) -> Result<Client> {
    let is_supported =
        |uri: &Uri| matches!(uri.scheme_str(), None | Some("http" | "https")) && uri.path().len() <= 1;
    let address = url.parse().ok().filter(is_supported).and_then(|uri| Some(uri.authority()?.to_string()));
    let address =
        address.with_context(|| format!("--endpoints has {url:?}, but expects [http[s]://]HOST:PORT"))?;
    if uses_tls(url, options) { tls::connect(&address, options) } else { Ok(Client::new(&address)) }
}

fn login(options: &Options) -> Result<Option<Login>> {
    let Some(user) = options.user.as_deref() else { return Ok(None) };
    let given = options.password.as_deref().map(|password| (user, password)).or_else(|| user.split_once(':'));
    let (user, password) =
        given.context("--user has no password; use NAME:PASSWORD, --password or ETCDCTL_PASSWORD")?;
    Ok(Some(Login { user: user.into(), password: password.into() }))
}

/// Logs in and reads the new folder.
async fn first_contact(mut worker: Worker<'_>, clients: &Clients) -> Result<Contact> {
    let mut attempt = async || {
        let token = worker.session.log_in().await.map_err(|status| describe(&status))?;
        worker.read(clients.all_keys()).await.ok_or_else(|| worker.last_error().to_owned())?;
        let (client, key) =
            (worker.session.client().with_limit(clients.patience()), format!("{}/", clients.folder));
        let header = client.range(message::range(&key, "")).await.map_err(|status| describe(&status))?.header;
        Ok(Contact {
            member: worker.session.member,
            cluster_id: header.unwrap_or_default().cluster_id,
            token,
        })
    };
    let mut error = String::new();
    for _ in 0..FIRST_ATTEMPTS {
        match attempt().await {
            Ok(contact) => return Ok(contact),
            Err(last) => error = last,
        }
    }
    bail!(
        "cannot read {}/ at {}: {error}. Check --endpoints, --prefix and the options for TLS and the login",
        clients.folder,
        worker.session.client()
    )
}

/// Reads the final state and cleans up. Another signal ends both.
async fn finish(clients: &Clients, contacts: &[Result<Contact>]) {
    clients.say("reading the final state, and deleting the keys and leases of this run");
    let finished = async {
        let interruption = crate::interruption()?;
        let work =
            async { clean_up(clients, clients.worker(read_final_state(clients, contacts).await)).await };
        tokio::select! { done = Box::pin(work) => done, () = interruption => bail!("the clean-up was interrupted") }
    };
    if let Err(error) = finished.await {
        let mut what = format!("{error:#}. To clean up, run: etcdctl del --prefix {}/", clients.folder);
        if clients.has(Workload::V2) {
            what += &format!("; curl -X DELETE '{}'", v2_folder(&clients.members[0], clients));
        }
        clients.say(&what);
        clients.note_incomplete(what);
    }
}

/// Probes each member, so that no lost write goes unnoticed. Returns one that serves, if there is one.
async fn read_final_state(clients: &Clients, contacts: &[Result<Contact>]) -> usize {
    let probes = join_all((0..contacts.len()).map(async |member| clients.probe(&[member]).await)).await;
    let serving = probes.iter().position(Result::is_ok);
    for (probe, contact) in probes.into_iter().zip(contacts) {
        let Err(outage) = probe else { continue };
        clients.say(&outage.what);
        // The user may have stopped a member for good. Without a failed request, only its watch has stalled.
        if serving.is_none() || contact.is_err() || outage.operations.is_empty() {
            clients.note_incomplete(format!("at the end, {outage}"));
        }
    }
    serving.unwrap_or(0)
}

fn v2_folder(member: &Client, clients: &Clients) -> String {
    format!("http://{member}/v2/keys{}?recursive=true", clients.folder)
}

/// The leases come last, because they would expire anyway.
async fn clean_up(clients: &Clients, mut worker: Worker<'_>) -> Result<()> {
    let delete = async |worker: &mut Worker<'_>| {
        let deleted = worker
            .send(|_, _| Request::DeleteRange(DeleteRange { keys: clients.all_keys(), prev_kv: false }))
            .await;
        if deleted.is_none() {
            worker.session.switch();
        }
        deleted
    };
    let deleted = worker.insist("delete the keys of this run", delete).await?;
    // The rest is not recorded. The history then ends with an event, so the checker needs no search.
    let client = worker.session.client().with_limit(clients.patience());
    if clients.has(Workload::V2) {
        let status = client
            .agent
            .delete(v2_folder(&client, clients))
            .call()
            .context("cannot delete the v2 keys")?
            .status();
        ensure!(matches!(status.as_u16(), 200 | 404), "deleting the v2 keys returned {status}");
    }
    for lease in clients.leases.take() {
        clients.pace().await;
        if client.revoke(lease).await.is_err_and(|status| status.code() != tonic::Code::NotFound) {
            break;
        }
    }
    if deleted.has_written() {
        worker.wait_watched(deleted.revision()).await?;
    }
    Ok(())
}
