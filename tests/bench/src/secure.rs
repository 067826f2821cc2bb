//! The cost of security: etcd's benchmark over TLS and with a token, and puts while very many users log in.

use super::{Contestant, Session, cpu, etcd_tool, report::Figures};
use futures::future::{join_all, try_join_all};
use harness::{
    authority::{Authority, Pair},
    prelude::*,
    statistics::Latencies,
};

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
    async fn start(contestant: &Contestant, size: usize, pair: &Pair) -> Result<Self> {
        let flags = pair.flags("cert-file", "key-file");
        let flags: Vec<_> = flags.iter().map(String::as_str).collect();
        let mut cluster = contestant.prepare(size, &flags)?;
        let secured = cluster.start_with_tls().await?.join(",");
        cluster.set("KEY", &"v".repeat(256)).await?;
        Ok(Self { cluster, secured })
    }

    fn enable_authentication(&self, users: usize) -> Result<()> {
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

pub async fn run(session: &mut Session<'_>) -> Result<()> {
    let options = session.options;
    let rounds = options.rounds(super::SPEED_ROUNDS);
    let sizes: &[usize] = if options.smoke { &[1] } else { options.sizes() };
    let (total, logins, time) =
        if options.smoke { (10_000, SHORT_LOGINS, SHORT_RUN) } else { (100_000, LOGINS, RUN) };
    let rows: Vec<_> = ROWS.iter().filter(|(_, name, _)| options.selects_name(name)).collect();
    let has_logins = rows.iter().any(|(way, ..)| *way == Way::Token);
    let authority = Authority::new()?;
    let pair = authority.issue("member")?;
    session.expect(sizes.len() * (rows.len() * rounds + usize::from(has_logins)));
    for &size in sizes {
        let servers = session.contestants.iter().map(|contestant| Secured::start(contestant, size, &pair));
        let servers = try_join_all(servers).await?;
        for (way, name, arguments) in &rows {
            if *way == Way::Token {
                servers.iter().try_for_each(|server| server.enable_authentication(USERS.min(logins)))?;
            }
            let mut row = session.row("", name, size);
            session
                .alternate(&mut row, rounds, async |contestant| {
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
                })
                .await;
            session.report.speed.push(row);
        }
        if has_logins {
            // Measured once for each server, because later logins of the same users may be cheaper.
            let name = format!("{logins} parallel logins of {} users", USERS.min(logins));
            let mut all = session.row("", &name, size);
            session
                .alternate(&mut all, 1, async |at| beside_logins(&servers[at].cluster, logins, time).await)
                .await;
            for (part, name) in LOGIN_ROWS.iter().enumerate() {
                session.report.speed.push(all.map(name, |figures| figures[part].clone()));
            }
        }
        session.save()?;
    }
    Ok(())
}

/// Results for puts alone, for puts during logins, and for the logins.
async fn beside_logins(cluster: &Cluster, logins: usize, time: Duration) -> Result<[Figures; 3]> {
    let root = cluster.token("root", PASSWORD).await?;
    let member = |number: usize| &cluster.members[number % cluster.members.len()].client;
    let measure = async |logins: usize, time: Duration| {
        let (before, began) = (cpu(cluster), Instant::now());
        let putters: Vec<_> =
            (0..PUTTERS).map(|number| member(number).reconnected().with_token(&root)).collect();
        let load = Load::start(Pace::Clients(PUTTERS, Duration::ZERO), async move |putter, _| {
            match putters[putter].set("small", "v").await {
                // A put that timed out on the server also counts with its full duration.
                Err(status) if ![Code::Unavailable, Code::DeadlineExceeded].contains(&status.code()) => {
                    Err(status.into())
                }
                _ => Ok(()),
            }
        });
        // The server may reject some logins. They are counted as not served.
        let log_in = async |number| {
            member(number).token(&name(number % USERS), PASSWORD).await.map(|_| began.elapsed())
        };
        let served: Latencies = join_all((0..logins).map(log_in)).await.into_iter().flatten().collect();
        tokio::time::sleep(time).await;
        let puts = load.stop().await?;
        puts.ensure_success()?;
        if served.count() < logins as u64 {
            println!("{}: {} of {logins} logins succeeded", cluster.server.name(), served.count());
        }
        let puts = puts.succeeded().map(|put| put.ended - put.due).collect();
        let cpu = cpu(cluster).saturating_sub(before);
        anyhow::Ok([puts, served].map(|latencies| Figures::of(&latencies, began.elapsed(), cpu)))
    };
    let [alone, _] = measure(0, time).await?;
    let [beside, logging_in] = measure(logins, Duration::ZERO).await?;
    Ok([alone, beside, logging_in])
}
