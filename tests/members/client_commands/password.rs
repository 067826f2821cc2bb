//! Passwords on standard input and in files.

use super::shell::Shell;
use harness::{
    prelude::*,
    users::{self, FAST_LOGINS},
};
use std::fs;

async fn start() -> Result<(Cluster, Shell)> {
    let cluster = Cluster::start(Server::Quorate, 1, &[FAST_LOGINS]).await?;
    let shell = Shell::new(&cluster);
    users::enable(&cluster).await?;
    Ok((cluster, shell))
}

fn wide(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

const APPLY: &str = "auth apply users.yaml --user root:secret";

fn write_users(shell: &Shell, name: &str) -> Result<()> {
    fs::write(shell.folder.join("root"), users::PASSWORD)?;
    let users = format!("root: {{password-file: root, roles: [root]}}, {name}: {{password-file: file}}");
    Ok(fs::write(shell.folder.join("users.yaml"), format!("users: {{{users}}}"))?)
}

#[tokio::test]
async fn every_command_reads_the_same_password_from_a_file() -> Result<()> {
    const PASSWORD: &str = " twö words ";
    let (cluster, shell) = start().await?;
    let marked = format!("\u{feff}{PASSWORD}\r\n");
    let files = [
        PASSWORD.into(),
        format!("{PASSWORD}\n\n").into_bytes(),
        wide(&marked, u16::to_le_bytes),
        wide(&marked, u16::to_be_bytes),
        marked.into_bytes(),
    ];
    for (at, bytes) in files.iter().enumerate() {
        fs::write(shell.folder.join("file"), bytes)?;
        shell.run(&format!("user add added{at} --interactive=false --user root:secret <file")).await?;
        cluster.login(&format!("added{at}"), PASSWORD).await?;
        write_users(&shell, &format!("listed{at}"))?;
        shell.run(APPLY).await?;
        shell.run(&format!("user get listed{at} --user listed{at} <file")).await?;
        cluster.login(&format!("listed{at}"), PASSWORD).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_file_without_exactly_one_password_sets_none() -> Result<()> {
    let (_cluster, shell) = start().await?;
    write_users(&shell, "ann")?;
    for (bytes, error) in [
        (b"".to_vec(), "is empty"),
        (b" \n".to_vec(), "is empty"),
        (b"\nword\n".to_vec(), "several lines"),
        (b"one\ntwo\n".to_vec(), "several lines"),
        (b"w\xf6rd\n".to_vec(), "as UTF-8"),
        (wide("word", u16::to_le_bytes), "as UTF-8"),
    ] {
        fs::write(shell.folder.join("file"), bytes)?;
        for command in ["user add ann", "user passwd root"] {
            let line = format!("{command} --interactive=false --user root:secret <file");
            shell.spawn(&line)?.wait_failure(&[error]).await?;
        }
        shell.spawn(APPLY)?.wait_failure(&[error]).await?;
    }
    shell.spawn("user add ann: --user root:secret")?.wait_failure(&["is empty"]).await?;
    assert_eq!(shell.run("user list --user root:secret").await?, "root\n");
    Ok(())
}

#[tokio::test]
async fn a_password_leaves_the_input_after_its_line_to_the_command() -> Result<()> {
    let (cluster, shell) = start().await?;
    let script = r#"printf 'p\nsecret\n' | "$0" user passwd root --interactive=false --user root &&
        printf 'p\nvalue' | "$0" put key --user root"#;
    shell.script(script)?.wait_success().await?;
    assert_eq!(cluster.login("root", "p").await?.value("key").await?, "value");
    Ok(())
}
