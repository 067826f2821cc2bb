//! The cost of security: etcd's benchmark over TLS and with a token, and puts while very many users log in.

use super::{Contestant, Session, etcd_tool, report::Figures};
use crate::harness::{authority::Authority, process::Cluster};
use futures::future::{join, join_all, try_join_all};
use quorate_web::proto::etcdserverpb::{
    AuthenticateRequest, PutRequest, auth_client::AuthClient, kv_client::KvClient,
};
use std::{
    error::Error,
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};
use tokio::runtime::Runtime;
use tonic::{Code, Request, Status, transport::Channel};

/// Number of users; each performs an equal part of the logins. Passwords are hashed at the default cost.
const USERS: usize = 100;
const LOGINS: usize = 2_000;
/// Number of logins in a short run.
const SHORT_LOGINS: usize = 20;
const PUTTERS: usize = 8;
/// Duration of measuring puts without logins.
const RUN: Duration = Duration::from_secs(10);
const SHORT_RUN: Duration = Duration::from_secs(1);
const PASSWORD: &str = "secret";

const PUT: &str = "put --clients=100 --conns=10 --val-size=256 --key-space-size=100000 --sequential-keys";
const GET: &str = "range KEY --consistency=l --clients=100 --conns=10";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Way {
    Plain,
    Tls,
    /// Rows from here on run with authentication enabled.
    Token,
}

/// The way to connect, the name, and the arguments of etcd's benchmark.
const ROWS: [(Way, &str, &str); 5] = [
    (Way::Plain, "put 256 B, 100 clients", PUT),
    (Way::Tls, "put 256 B, 100 clients, TLS", PUT),
    (Way::Plain, "linearizable get, 100 clients", GET),
    (Way::Tls, "linearizable get, 100 clients, TLS", GET),
    (Way::Token, "put 256 B, 100 clients, by a user", PUT),
];
const LOGIN_ROWS: [&str; 3] =
    ["put, 8 users, without logins", "put, 8 users, during many logins", "login, many in parallel"];

struct Secured {
    cluster: Cluster,
    /// The TLS addresses, for `--endpoints`.
    secured: String,
}

impl Secured {
    fn start(contestant: &Contestant, size: usize, authority: &Authority) -> Result<Self, Box<dyn Error>> {
        let flags = authority.issue("member")?.flags("cert-file", "key-file");
        let flags: Vec<_> = flags.iter().map(String::as_str).collect();
        let mut cluster = contestant.prepare(size, &flags)?;
        let secured = cluster.start_with_tls()?.join(",");
        cluster.members[0].etcdctl(&["put", "KEY", &"v".repeat(256)])?;
        Ok(Self { cluster, secured })
    }

    fn enable_authentication(&self, users: usize) -> Result<(), Box<dyn Error>> {
        let ask = |arguments: &[&str]| self.cluster.members[0].etcdctl(arguments);
        for name in std::iter::once("root".to_owned()).chain((0..users).map(name)) {
            ask(&["user", "add", &format!("{name}:{PASSWORD}")])?;
        }
        ask(&["user", "grant-role", "root", "root"])?;
        ask(&["auth", "enable"]).map(drop)
    }
}

fn name(user: usize) -> String {
    format!("user{user}")
}

pub fn run(session: &mut Session) -> Result<(), Box<dyn Error>> {
    let options = session.options;
    let rounds = options.rounds(super::SPEED_ROUNDS);
    let sizes: &[usize] = if options.smoke { &[1] } else { &options.members };
    let (total, logins, time) =
        if options.smoke { (10_000, SHORT_LOGINS, SHORT_RUN) } else { (100_000, LOGINS, RUN) };
    let rows: Vec<_> = ROWS.iter().filter(|(_, name, _)| options.selects_name(name)).collect();
    let has_logins = rows.iter().any(|(way, ..)| *way == Way::Token);
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let authority = Authority::new()?;
    session.expect(sizes.len() * (rows.len() * rounds + usize::from(has_logins)));
    for &size in sizes {
        let servers =
            session.contestants.iter().map(|contestant| Secured::start(contestant, size, &authority));
        let servers = servers.collect::<Result<Vec<_>, _>>()?;
        for (way, name, arguments) in &rows {
            if *way == Way::Token {
                servers.iter().try_for_each(|server| server.enable_authentication(USERS.min(logins)))?;
            }
            let mut row = session.row("", name, size);
            session.alternate(&mut row, rounds, |contestant| {
                let Secured { cluster, secured } = &servers[contestant];
                let plain = format!("--endpoints={}", cluster.endpoints());
                let flags = match way {
                    Way::Plain => vec![plain],
                    Way::Tls => {
                        vec![format!("--endpoints={secured}"), format!("--cacert={}", authority.ca())]
                    }
                    Way::Token => vec![plain, format!("--user=root:{PASSWORD}")],
                };
                etcd_tool::measure(cluster, arguments, &flags, total)
            });
            session.report.speed.push(row);
        }
        if has_logins {
            // Measured once for each server, because later logins of the same users may be cheaper.
            let name = format!("{logins} parallel logins of {} users", USERS.min(logins));
            let mut all = session.row("", &name, size);
            session.alternate(&mut all, 1, |at| beside_logins(&runtime, &servers[at].cluster, logins, time));
            for (part, name) in LOGIN_ROWS.iter().enumerate() {
                session.report.speed.push(all.map(name, |figures| figures[part].clone()));
            }
        }
        session.save()?;
    }
    Ok(())
}

/// Results for puts alone, for puts during logins, and for the logins.
fn beside_logins(
    runtime: &Runtime,
    cluster: &Cluster,
    logins: usize,
    time: Duration,
) -> Result<[Figures; 3], Box<dyn Error>> {
    runtime.block_on(async {
        let channels = cluster.channels()?;
        let member = |number: usize| channels[number % channels.len()].clone();
        let token = log_in(member(0), "root".into()).await?;
        let measure = async |logins: usize, time: Duration| {
            let (before, began, is_over) = (cluster.cpu(), Instant::now(), AtomicBool::new(false));
            let putting = try_join_all((0..PUTTERS).map(|number| put(member(number), &token, &is_over)));
            let logging_in = async {
                let all = (0..logins).map(|number| timed(log_in(member(number), name(number % USERS))));
                // The server may reject some logins. They are counted as not served.
                let delays = join_all(all).await.into_iter().flatten().collect::<Vec<_>>();
                tokio::time::sleep(time).await;
                is_over.store(true, Ordering::Relaxed);
                delays
            };
            let (puts, served) = join(putting, logging_in).await;
            let puts = puts?;
            if served.len() < logins {
                println!("{}: {} of {logins} logins failed", cluster.server.name(), logins - served.len());
            }
            let cpu = cluster.cpu().saturating_sub(before);
            Ok::<_, Status>(
                [puts.concat(), served]
                    .map(|delays| Figures::of(&delays.into_iter().collect(), began.elapsed(), cpu)),
            )
        };
        let [alone, _] = measure(0, time).await?;
        let [beside, logging_in] = measure(logins, Duration::ZERO).await?;
        Ok([alone, beside, logging_in])
    })
}

async fn log_in(channel: Channel, name: String) -> Result<String, Status> {
    let request = AuthenticateRequest { name, password: PASSWORD.into() };
    Ok(AuthClient::new(channel).authenticate(request).await?.into_inner().token)
}

async fn timed<T>(work: impl Future<Output = Result<T, Status>>) -> Result<Duration, Status> {
    let began = Instant::now();
    work.await.map(|_| began.elapsed())
}

/// Writes continuously; returns the duration of each put.
async fn put(channel: Channel, token: &str, is_over: &AtomicBool) -> Result<Vec<Duration>, Status> {
    let (mut client, mut delays) = (KvClient::new(channel), Vec::new());
    while !is_over.load(Ordering::Relaxed) {
        let mut request =
            Request::new(PutRequest { key: "small".into(), value: "v".into(), ..PutRequest::default() });
        request.metadata_mut().insert("token", token.parse().expect("a token is text"));
        let began = Instant::now();
        match client.put(request).await {
            // A put that timed out on the server also counts with its full duration.
            Err(status) if status.code() != Code::Unavailable => return Err(status),
            _ => delays.push(began.elapsed()),
        }
    }
    Ok(delays)
}
