//! Go and Python clients over TLS with password and certificate. While the Go client runs, an operator
//! revokes its tokens and permissions.

use super::python;
use crate::harness::{
    authority::Authority,
    process::{Cluster, Server, Site},
    programs,
};
use std::{
    error::Error,
    io::{BufRead, BufReader, Write},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

const MEMBERS: usize = 3;
const USER: &str = "ann:hers";
const ROOT: &str = "root:secret";

/// Commands that create the users and enable authentication. User ann may read and write everything below
/// `app/`.
const USERS: [&str; 7] = [
    "user add root:secret",
    "user add ann:hers",
    "role add app",
    "role grant-permission app readwrite app/ --prefix",
    "user grant-role root root",
    "user grant-role ann app",
    "auth enable",
];
/// Commands after each step of the program: invalidate all tokens, revoke a permission, nothing.
const CHANGES: [&[&str]; 3] = [&["auth disable", "auth enable"], &["user revoke-role ann app"], &[]];

pub fn install() -> Result<PathBuf, Box<dyn Error>> {
    programs::install("peers/python-secured", python::BUILD)
}

/// `program` is the test program with the Go client, `python` the folder of the Python clients.
pub fn run(server: Server, program: &Path, python: &Path) -> Result<bool, Box<dyn Error>> {
    let authority = Authority::new()?;
    let flags = [
        authority.issue("member")?.flags("cert-file", "key-file"),
        vec![format!("--trusted-ca-file={}", authority.ca())],
    ]
    .concat();
    let flags: Vec<_> = flags.iter().map(String::as_str).collect();
    let mut cluster = Cluster::prepare(server, Site::on_loopback(MEMBERS)?, &flags)?;
    let addresses = cluster.start_with_tls()?;
    let operate = |command: &str| {
        let command: Vec<_> = command.split(' ').chain(["--user", ROOT]).collect();
        cluster.members[0].etcdctl(&command)
    };
    USERS.iter().try_for_each(|command| operate(command).map(drop))?;

    let (ca, client) = (authority.ca(), authority.issue("client")?);
    let (name, password) = USER.split_once(':').ok_or("no password")?;
    let mut clients = Command::new("venv/bin/python");
    // These variables would override the authority that the clients are told to trust.
    clients.env_remove("REQUESTS_CA_BUNDLE").env_remove("CURL_CA_BUNDLE");
    clients
        .args(["secured.py", &addresses[0], &ca, &client.cert, &client.key, name, password])
        .current_dir(python);
    let has_python = match programs::output(&mut clients) {
        Ok(text) => {
            String::from_utf8_lossy(&text).lines().for_each(|line| println!("PyPI's {line}"));
            true
        }
        Err(error) => {
            println!("FAILED: Python clients with password and certificate: {error}");
            false
        }
    };

    let endpoints =
        addresses.iter().map(|address| format!("https://{address}")).collect::<Vec<_>>().join(",");
    let mut program = Command::new(program)
        .args(["-endpoints", &endpoints, "-user", USER])
        .args(["-ca", &ca, "-cert", &client.cert, "-key", &client.key])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut input = program.stdin.take().ok_or("no input")?;
    let mut changes = CHANGES.iter();
    for line in BufReader::new(program.stdout.take().ok_or("no output")?).lines() {
        println!("etcd's Go client over TLS: {}", line?);
        for command in changes.next().into_iter().copied().flatten() {
            operate(command)?;
        }
        // The program may have ended.
        let _ = writeln!(input);
    }
    let passed = program.wait()?.success();
    println!(
        "{}etcd's Go client over TLS with password and certificate",
        if passed { "" } else { "FAILED: " }
    );
    Ok(passed && has_python)
}
