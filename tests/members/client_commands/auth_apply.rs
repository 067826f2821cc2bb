//! `auth apply`.

use super::shell::Shell;
use harness::{
    prelude::*,
    users::{FAST_LOGINS, PASSWORD},
};
use std::fs;

const ROOT: &str = "root: {password-file: password, roles: [root]}";

async fn start() -> Result<(Cluster, Shell)> {
    let cluster = Cluster::start(Server::Quorate, 1, &[FAST_LOGINS]).await?;
    fs::write(cluster.path("password"), PASSWORD)?;
    let shell = Shell::new(&cluster);
    Ok((cluster, shell))
}

fn apply(shell: &Shell, text: &str, options: &str) -> Result<Process> {
    fs::write(shell.folder.join("users.yaml"), text)?;
    shell.spawn(&format!("auth apply users.yaml --user root:{PASSWORD} {options}"))
}

#[tokio::test]
async fn auth_apply_writes_only_the_differences() -> Result<()> {
    let cluster = Cluster::start(Server::Quorate, 1, &["--bcrypt-cost=4"]).await?;
    let shell = Shell::new(&cluster);
    let write = |name: &str, text: &str| std::fs::write(cluster.folder().join(name), text);
    let start = |line: &str| shell.spawn(&format!("{line} --command-timeout 2m"));
    let apply = |roles: &str, web: &str| -> Result<Process> {
        let users = format!(
            "root: {{password-file: root, roles: [root]}}, ann: {{password-file: ann, roles: [{roles}]}}"
        );
        write("users.yaml", &format!("users: {{{users}}}\nroles: {{web: {{{web}}}, all: {{'': write}}}}"))?;
        start("auth apply users.yaml --user root:secret")
    };
    write("root", "secret\nother\n")?;
    write("ann", "old")?;
    apply("web", "")?.wait_failure(&["several lines"]).await?;
    write("root", "secret\n")?;
    apply("wbe", "")?.wait_failure(&["users.yaml", "unknown role wbe"]).await?;
    assert_eq!(start("role list")?.wait_success().await?, "");

    let mut statuses = Vec::new();
    for _ in 0..2 {
        apply("web, all", "a/: write, b/: write")?.wait_success().await?;
        statuses.push(start("auth status --user root:secret")?.wait_success().await?);
    }
    assert_eq!(statuses[0], statuses[1], "the revision of users stays");
    start("put other 1 --user ann:old")?.wait_success().await?;

    write("ann", "new")?;
    apply("web", "a/: read")?.wait_success().await?;
    start("get a/1 --user ann:new")?.wait_success().await?;
    for key in ["a/1", "b/1", "other"] {
        start(&format!("put {key} 1 --user ann:new"))?.wait_failure(&["permission denied"]).await?;
    }
    Ok(())
}

#[tokio::test]
async fn auth_apply_prints_its_changes_and_a_dry_run_makes_none() -> Result<()> {
    let (_cluster, shell) = start().await?;
    let first = format!(
        "users: {{{ROOT}, robot: {{roles: [web, web]}}}}\nroles: {{web: {{a/: read}}}}\n\
         quotas: {{a/: {{keys: '10000'}}, b/: {{}}}}"
    );
    let created = r#"set the quota of "a/" to 10000 keys
add role "root"
add role "web"
grant read on the prefix "a/" to role "web"
add user "robot" without a password
grant role "web" to user "robot"
add user "root" with a password
grant role "root" to user "root"
enable authentication
"#;
    let second =
        format!("users: {{{ROOT}, robot: {{roles: []}}}}\nroles: {{web: {{}}}}\nquotas: {{a/: {{}}}}");
    let removed = r#"remove the quota of "a/"
revoke read on the prefix "a/" from role "web"
revoke role "web" from user "robot"
"#;
    for (text, changes) in [(first, created), (second, removed)] {
        let count = changes.lines().count();
        let planned = apply(&shell, &text, "--dry-run")?.wait_success().await?;
        assert_eq!(
            planned,
            format!("{changes}Nothing has changed (--dry-run). The file needs {count} changes\n")
        );
        let made = apply(&shell, &text, "")?.wait_success().await?;
        assert_eq!(made, format!("{changes}Made {count} changes. Authentication is enabled\n"));
        let repeated = apply(&shell, &text, "")?.wait_success().await?;
        assert_eq!(repeated, "Users, roles and quotas are up to date, and authentication is enabled\n");
    }
    Ok(())
}

#[tokio::test]
async fn a_user_has_a_password_exactly_if_the_file_gives_it_one() -> Result<()> {
    let (cluster, shell) = start().await?;
    let file = |ann: &str| format!("users: {{{ROOT}, ann: {{{ann}}}}}");
    // Without authentication, the command cannot see these differences.
    shell.run("user add root --no-password").await?;
    shell.run(&format!("user add ann:{PASSWORD}")).await?;
    for (ann, has_password) in [("", false), ("password-file: password", true), ("roles: [root]", false)] {
        apply(&shell, &file(ann), "")?.wait_success().await?;
        cluster.login("root", PASSWORD).await?;
        assert_eq!(cluster.login("ann", PASSWORD).await.is_ok(), has_password, "{ann}");
    }
    let refused = ["user root", "has a password", "auth disable"];
    apply(&shell, "users: {root: {roles: [root]}, bob: {}}", "")?.wait_failure(&refused).await?;
    assert_eq!(shell.run("user list --user root:secret").await?, "ann\nroot\n");
    Ok(())
}

#[tokio::test]
async fn auth_apply_changes_its_own_password_last() -> Result<()> {
    let (cluster, shell) = start().await?;
    apply(&shell, &format!("users: {{{ROOT}}}"), "")?.wait_success().await?;
    fs::write(cluster.path("password"), "new")?;
    apply(&shell, &format!("users: {{{ROOT}, zoe: {{password-file: password}}}}"), "")?
        .wait_success()
        .await?;
    cluster.login("root", "new").await?;
    cluster.login("zoe", "new").await?;
    Ok(())
}

#[tokio::test]
async fn a_file_with_an_empty_value_or_without_a_login_for_root_changes_nothing() -> Result<()> {
    let (_cluster, shell) = start().await?;
    for (more, error) in [
        ("  ann:", "user ann: it has no value"),
        ("  ann: {password-file: }", "`password-file` has no value"),
        ("  ann: {password-file: ''}", "`password-file` has no value"),
        ("  ann:\n    roles:", "`roles` has no value"),
        ("roles:\n  web:", "role web: it has no value"),
        ("roles: {root: {a/: read}}", "a role of another name"),
        ("quotas:\n  a/:", "write `{}` to remove the quota"),
        ("quotas:\n  a/:\n    keys:", "`keys` has no value"),
        ("quotas: {a/: {bytes: null, keys: 1}}", "`bytes` has no value"),
        ("quotas: {a/: {written: ''}}", "`written` has no value"),
        ("quotas: {a/: {keys: many}}", "expected a whole number"),
        ("quotas: {a/: {size: 1}}", "unknown field"),
    ] {
        apply(&shell, &format!("users:\n  {ROOT}\n{more}\n"), "")?.wait_failure(&[error]).await?;
    }
    apply(&shell, "users: {root: {roles: [root]}}", "")?.wait_failure(&["nobody could manage"]).await?;
    assert_eq!(shell.run("role list").await?, "");
    Ok(())
}
