//! Uses every page of the web console in Chromium, against three members. The claims are in `tests/console`.
//! They ask this program to kill, pause and start members, with lines such as `> kill 2`.

mod large;

use crate::harness::{
    process::{Cluster, Member, Server, Site},
    programs,
};
use nix::sys::signal::Signal;
use serde_json::json;
use std::{
    error::Error,
    io::{BufRead, BufReader, Write},
    path::PathBuf,
    process::{Command, Stdio},
};

/// Time limit of all claims in seconds.
const LIMIT_S: &str = "900";
/// Logins at the last member expire after this time.
const TOKEN_TTL: &str = "10s";

#[derive(clap::Args, Debug)]
pub struct Options {
    /// Save a picture of every page in this folder: light and dark, on a desktop and on a phone.
    #[arg(long, value_name = "FOLDER")]
    screenshots: Option<PathBuf>,
    /// Instead, measure the tree and the search with 1,000,000 keys, beside a load of puts.
    #[arg(long, conflicts_with = "screenshots")]
    large: bool,
}

pub fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    if options.large {
        return large::run();
    }
    let folder = programs::install("console", "npm ci --ignore-scripts")?;
    programs::output(Command::new("./check-sources").arg(programs::workspace()).current_dir(&folder))?;

    let mut cluster =
        Cluster::prepare(Server::Quorate, Site::on_loopback(3)?, &["--auto-tls", "--bcrypt-cost", "4"])?;
    let key = programs::workspace().join("web/tests/keys/p256.pem");
    let tokens = format!("jwt,priv-key={},sign-method=ES256,ttl={TOKEN_TTL}", key.display());
    cluster.members[2].set("--auth-token", &tokens);
    let secure = cluster.start_with_tls()?;
    let settings = json!({
        "members": cluster.addresses(),
        "secure": secure,
        "pids": cluster.members.iter().map(|member| member.pid().map(i32::from)).collect::<Vec<_>>(),
        "quorate": cluster.members[0].binary,
        "screenshots": options.screenshots.as_deref().map(std::path::absolute).transpose()?,
    });
    let mut claims = Command::new("timeout")
        .args([LIMIT_S, "node", "run.js", &settings.to_string()])
        .current_dir(folder)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut input = claims.stdin.take().ok_or("no input")?;
    for line in BufReader::new(claims.stdout.take().ok_or("no output")?).lines() {
        let line = line?;
        match line.strip_prefix("> ").and_then(|order| order.split_once(' ')) {
            Some((order, number)) => {
                obey(order, cluster.members.get_mut(number.parse::<usize>()?).ok_or("no such member")?)?;
                writeln!(input)?;
            }
            None => println!("{line}"),
        }
    }
    Ok(claims.wait()?.success())
}

fn obey(order: &str, member: &mut Member) -> Result<(), Box<dyn Error>> {
    match order {
        "kill" => member.kill(),
        "start" => Ok(member.start()?),
        "pause" => member.signal(Signal::SIGSTOP),
        "resume" => member.signal(Signal::SIGCONT),
        _ => Err(format!("unknown order {order}").into()),
    }
}
