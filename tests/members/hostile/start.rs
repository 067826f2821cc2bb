//! Command lines and data directories with which a member must not start.

use harness::{
    files,
    fixture::{Fixture, after_shell},
    prelude::*,
};
use std::{
    ffi::OsStr,
    fs,
    net::TcpListener,
    os::unix::{ffi::OsStrExt as _, fs::PermissionsExt},
    path::Path,
    process::Command,
};

/// Starts a member that must exit with this code, and with an error that contains every part.
async fn must_exit(member: &mut Member, code: i32, parts: &[&str]) -> Result<()> {
    member.spawn()?;
    let (status, log) = (member.wait_end().await?, member.log_text()?);
    assert_eq!(status.code(), Some(code), "{log}");
    assert_contains(&log, parts);
    Ok(())
}

fn set_mode(path: &Path, mode: u32) -> Result<()> {
    Ok(fs::set_permissions(path, fs::Permissions::from_mode(mode))?)
}

/// Lets permissions apply to a member even if the test runs as root.
fn drop_privileges(member: &mut Member) {
    if nix::unistd::geteuid().is_root() {
        member.wrapper = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"].map(String::from).into();
    }
}

#[tokio::test]
async fn files_and_folders_of_other_programs_do_not_stop_a_start() -> Result<()> {
    let mut fixture = Fixture::start(1, &[]).await?;
    fixture.put_many(0, 20, 1_000).await?;
    fixture.member().stop().await?;
    let mut folders = vec![fixture.member().data_dir.clone()];
    while let Some(folder) = folders.pop() {
        folders
            .extend(fs::read_dir(&folder)?.flatten().map(|entry| entry.path()).filter(|path| path.is_dir()));
        for name in ["@eaDir", ".snapshot", "lost+found", "old.jnl"] {
            fs::create_dir(folder.join(name))?;
        }
        for name in [&b".DS_Store"[..], b".nfs0001", b"._0.jnl", b"vim.swp", b"\xff"] {
            fs::write(folder.join(OsStr::from_bytes(name)), "stray")?;
        }
    }
    fixture.member().check_data()?;
    fixture.start_unharmed(0).await?;
    assert!(!fixture.member().log_text()?.contains("lost its state"));
    fixture.restart_unharmed(0).await
}

#[tokio::test]
async fn an_unknown_flag_is_rejected_with_the_most_similar_one() -> Result<()> {
    let mut fixture = Fixture::prepare(1, &["--snapshot-coutn=5"])?;
    must_exit(fixture.member(), 2, &["--snapshot-coutn", "--snapshot-count'"]).await
}

#[tokio::test]
async fn positional_arguments_are_rejected() -> Result<()> {
    must_exit(Fixture::prepare(1, &["surplus"])?.member(), 1, &["\"surplus\" is not a valid flag"]).await
}

#[tokio::test]
async fn setting_an_option_as_flag_and_variable_is_an_error() -> Result<()> {
    let mut fixture = Fixture::prepare(1, &[])?;
    fixture.member().environment.push(("ETCD_NAME".into(), "other".into()));
    must_exit(fixture.member(), 1, &["conflicting environment variable \"ETCD_NAME\" is shadowed"]).await
}

#[tokio::test]
async fn a_member_missing_in_initial_cluster_is_rejected() -> Result<()> {
    let mut fixture = Fixture::prepare(1, &[])?;
    fixture.member().set("--name", "nowhere");
    let parts =
        ["couldn't find local name", "nowhere", "in the initial cluster configuration", "--initial-cluster"];
    must_exit(fixture.member(), 1, &parts).await
}

#[tokio::test]
async fn joining_without_naming_another_member_returns_the_right_flag() -> Result<()> {
    let parts = [
        "cannot fetch cluster info from peer urls",
        "--initial-cluster lists no other member",
        "--initial-cluster-state=new",
    ];
    must_exit(Fixture::prepare(1, &["--initial-cluster-state=existing"])?.member(), 1, &parts).await
}

#[tokio::test]
async fn a_discovery_name_without_a_domain_is_rejected() -> Result<()> {
    let mut fixture = Fixture::prepare(1, &["--discovery-srv-name=a"])?;
    fixture.member().start_failing(&["set --discovery-srv to the domain, too"]).await.map(drop)
}

#[tokio::test]
async fn a_busy_client_port_is_reported_with_its_process() -> Result<()> {
    let mut fixture = Fixture::start(1, &[]).await?;
    let (mut second, pid) = (fixture.new_member("second")?, format!("pid {}", fixture.member().pid()?));
    second.set("--listen-client-urls", &format!("http://{}", fixture.address));
    second.start_failing(&[&fixture.address, "--listen-client-urls", "already in use", &pid]).await?;
    fixture.check_unharmed(&[0]).await
}

#[tokio::test]
async fn a_busy_peer_port_is_reported_with_a_process_that_is_no_member() -> Result<()> {
    let mut fixture = Fixture::prepare(1, &[])?;
    let (_holder, pid) = (TcpListener::bind(&fixture.member().peer)?, format!("pid {}", std::process::id()));
    fixture.member().start_failing(&["--listen-peer-urls", "already in use", &pid]).await.map(drop)
}

#[tokio::test]
async fn a_data_directory_that_is_a_file_is_rejected() -> Result<()> {
    let mut fixture = Fixture::prepare(1, &[])?;
    let path = fixture.path("m1");
    fs::write(&path, "precious")?;
    fixture.member().start_failing(&[&path, "is not a directory"]).await?;
    assert_eq!(fs::read_to_string(path)?, "precious");
    Ok(())
}

async fn data_directory_is_rejected_with_mode(mode: u32) -> Result<()> {
    let mut fixture = Fixture::prepare(1, &[])?;
    let folder = fixture.member().data_dir.clone();
    fs::create_dir(&folder)?;
    set_mode(&folder, mode)?;
    drop_privileges(fixture.member());
    must_exit(fixture.member(), 1, &[&folder.display().to_string(), "Permission denied"]).await?;
    // Otherwise, only root could delete the folder.
    set_mode(&folder, 0o700)
}

#[tokio::test]
async fn a_read_only_data_directory_is_rejected() -> Result<()> {
    data_directory_is_rejected_with_mode(0o500).await
}

#[tokio::test]
async fn an_unreadable_data_directory_is_rejected() -> Result<()> {
    data_directory_is_rejected_with_mode(0o300).await
}

#[tokio::test]
async fn an_unreadable_wal_segment_is_rejected() -> Result<()> {
    let mut fixture = Fixture::start(1, &[]).await?;
    fixture.member().kill()?;
    let segment = files::segments(&fixture.member().data_dir)?.remove(0);
    set_mode(&segment, 0o000)?;
    drop_privileges(fixture.member());
    fixture.member().start_failing(&["0000000000000001.wal", "Permission denied"]).await?;
    set_mode(&segment, 0o600)?;
    fixture.start_unharmed(0).await
}

#[tokio::test]
async fn a_data_directory_with_open_permissions_causes_a_warning() -> Result<()> {
    let mut fixture = Fixture::start(1, &[]).await?;
    for (mode, warns) in [(0o777, true), (0o770, true), (0o755, true), (0o700, false)] {
        set_mode(&fixture.member().data_dir, mode)?;
        fixture.restart_unharmed(0).await?;
        let log = fixture.member().log_text()?;
        assert_eq!(
            log.contains("other users can read or change the data directory"),
            warns,
            "{mode:o}: {log}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn data_files_are_private_regardless_of_the_umask() -> Result<()> {
    let mut fixture = Fixture::prepare(1, &["--snapshot-count=10"])?;
    let folders = [fixture.path("m1"), fixture.path("wal")];
    for folder in &folders {
        fs::create_dir(folder)?;
        set_mode(folder.as_ref(), 0o755)?;
    }
    fixture.member().set("--wal-dir", &folders[1]);
    fixture.member().wrapper = after_shell("umask 0");
    fixture.start_all().await?;
    fixture.put_many(0, 20, 100).await?;
    // A running member renames and deletes files while they are listed.
    fixture.member().kill()?;
    for folder in folders {
        let paths = files::tree(folder.as_ref())?;
        assert!(!paths.is_empty(), "{folder} is empty");
        for path in paths {
            let mode = path.metadata()?.permissions().mode();
            assert_eq!(mode & 0o077, 0, "{} has the mode {mode:o}", path.display());
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_data_directory_in_use_by_another_process_is_rejected() -> Result<()> {
    let mut fixture = Fixture::start(1, &[]).await?;
    let (held, pid) = (fixture.path("m1"), format!("pid {}", fixture.member().pid()?));
    let mut second = fixture.new_member("second")?;
    second.set("--data-dir", &held);
    must_exit(&mut second, 1, &[&held, "in use by another process", &pid]).await?;
    fixture.check_unharmed(&[0]).await
}

#[tokio::test]
async fn check_refuses_a_running_member() -> Result<()> {
    let fixture = Fixture::start(1, &[]).await?;
    let mut check = Process::spawn(Command::new(programs::quorate()?).args(["check", &fixture.path("m1")]))?;
    assert_eq!(check.wait_end().await?.code(), Some(2));
    assert_contains(&check.log_text()?, &["is in use by another process"]);
    fixture.check_unharmed(&[0]).await
}

/// Flags differ from the first start after a change of the host's address or name.
#[tokio::test]
async fn a_member_with_data_ignores_changed_initial_flags() -> Result<()> {
    let mut fixture = Fixture::start(1, &[]).await?;
    for (option, value) in [
        ("--initial-cluster-token", "another"),
        ("--initial-cluster", "nobody=http://127.0.0.1:1,other=http://127.0.0.1:2"),
        ("--initial-advertise-peer-urls", "http://127.0.0.1:3"),
        ("--name", "renamed"),
        ("--initial-cluster-state", "existing"),
    ] {
        fixture.member().set(option, value);
        fixture.restart_unharmed(0).await.context(option)?;
    }
    Ok(())
}

#[tokio::test]
async fn the_first_member_list_of_a_new_member_contains_its_own_name() -> Result<()> {
    let check = async |member: &Member| {
        let ask = async || match member.client.members().member_list(MemberListRequest::default()).await {
            Err(status) if status.code() == Code::Unavailable => Err(status.into()),
            response => Ok(Some(response)),
        };
        let list = eventually("the member responds", ask).await??.into_inner().members;
        let own =
            list.iter().find(|listed| listed.peer_ur_ls == [member.peer_url()]).context("not listed")?;
        assert_eq!(own.name, member.name);
        assert_eq!(own.client_ur_ls, [format!("http://{}", member.client)]);
        anyhow::Ok(())
    };
    for size in [1, 3] {
        let mut cluster = Cluster::prepare(Server::Quorate, size, &[])?;
        cluster.members.iter_mut().try_for_each(Member::spawn)?;
        futures::future::try_join_all(cluster.members.iter().map(check)).await?;
    }
    Ok(())
}
