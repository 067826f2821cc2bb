//! Go and Python clients over TLS with password and certificate.

use super::{go_program, python::python};
use harness::{authority::Authority, prelude::*};

/// Runs etcdctl as root.
fn operate(cluster: &Cluster, commands: &[&str]) -> Result<()> {
    commands.iter().try_for_each(|command| {
        let words: Vec<_> = command.split(' ').chain(["--user", "root:secret"]).collect();
        cluster.members[0].etcdctl(&words).map(drop)
    })
}

/// Also returns the TLS addresses. The user ann may read and write everything below `app/`.
async fn start(authority: &Authority) -> Result<(Cluster, Vec<String>)> {
    let (own, ca) = (authority.issue("member")?, authority.ca());
    let flags =
        ["--cert-file", &own.cert, "--key-file", &own.key, "--trusted-ca-file", &ca, "--bcrypt-cost=4"];
    let mut cluster = Cluster::prepare(Server::Quorate, 3, &flags)?;
    let addresses = cluster.start_with_tls().await?;
    operate(&cluster, &["user add root:secret", "user grant-role root root", "user add ann:hers"])?;
    operate(&cluster, &["role add app", "role grant-permission app readwrite app/ --prefix"])?;
    operate(&cluster, &["user grant-role ann app", "auth enable"])?;
    Ok((cluster, addresses))
}

#[tokio::test]
async fn python_clients_log_in_with_password_and_certificate() -> Result<()> {
    let (mut python, authority) = (python("python-secured")?, Authority::new()?);
    let ((_cluster, addresses), own) = (start(&authority).await?, authority.issue("client")?);
    // These variables would override the authority that the clients are told to trust.
    python.env_remove("REQUESTS_CA_BUNDLE").env_remove("CURL_CA_BUNDLE");
    python.args(["secured.py", &addresses[0], &authority.ca(), &own.cert, &own.key, "ann", "hers"]);
    Process::spawn(&mut python)?.wait_success().await.map(drop)
}

#[tokio::test]
async fn the_go_client_follows_revoked_tokens_and_permissions() -> Result<()> {
    let (mut command, authority) = (go_program()?, Authority::new()?);
    let ((cluster, addresses), own) = (start(&authority).await?, authority.issue("client")?);
    command.args(["-endpoints", &format!("https://{}", addresses.join(",https://")), "-user", "ann:hers"]);
    command.args(["-ca", &authority.ca(), "-cert", &own.cert, "-key", &own.key]);
    let mut program = Process::spawn_with_input(&mut command)?;
    for (step, changes) in [
        ("writes, reads, watches and locks", &["auth disable", "auth enable"][..]),
        ("an invalidated token is replaced", &["user revoke-role ann app"]),
    ] {
        let line = program.next_line().await?.unwrap_or_default();
        ensure!(line.ends_with(step), "{}", program.last_lines());
        operate(&cluster, changes)?;
        program.press_enter()?;
    }
    assert_contains(
        &program.wait_success().await?,
        &["permission is enforced", "without a certificate fail"],
    );
    Ok(())
}
