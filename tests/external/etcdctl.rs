//! Runs lines of shell against one member, first with etcdctl and then with Quorate's client as `ctl`. Standard
//! output and exit codes must be equal, so each line restores the state that it needs, with `quiet`.
//!
//! A line that begins with `*` runs in every format. With `~`, revisions and new IDs may differ. In the
//! format `simple`, a line with `!` must fail, and all others must succeed.

use harness::{authority::Authority, prelude::*};
use prost::encoding::{DecodeContext, decode_key, skip_field};
use regex::bytes::Regex;
use std::{os::unix::fs::symlink, process::Command};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};

const FORMATS: [&str; 5] = ["simple", "json", "fields", "table", "protobuf"];

/// `first N` prints the first lines of a command that does not end by itself.
const FUNCTIONS: &str = r#"
ctl() { timeout 60 "$PROGRAM" -w "$FORMAT" "$@"; }
ref() { timeout 60 "$ETCDCTL" "$@"; }
quiet() { ref "$@" >/dev/null; }
learner() { ref member list | grep unstarted | cut -d, -f1; }
first() {
  n=$1; shift; rm -f pipe; mkfifo pipe
  timeout 60 "$PROGRAM" "$@" <&0 >pipe & head -n $n pipe | tee lines; kill $!; wait $!
  [ $(wc -l <lines) = $n ]
}
"#;

const KEYS: &str = r#"
* ctl get k/ --prefix
* ctl --hex get '' --from-key --limit 2
*! ctl get k/ --prefix --count-only
ctl get k/1 k/3 --keys-only --order descend --sort-by=MODIFY --consistency s
ctl get k/ --prefix=true --print-value-only --rev 3 --keys-only=false
ctl get k/ --prefix --min-mod-rev 3 --max-create-rev 3 -wjson
ctl get k/ --prefix --stream --limit 2 -w json
ETCDCTL_HEX=1 ETCDCTL_DIAL_TIMEOUT= ctl --keepalive-time 1m30s --debug=false get k/1
*! ctl watch k/1 --rev 2 --prev-kv -- sh -c 'env | grep ^ETCD_WATCH | sort; false'
! ETCDCTL_WATCH_KEY=k/1 ctl watch --rev 2 -- false
first 3 watch -i < <(echo 'watch "k/1" --rev 2'; for _ in {1..600}; do echo || break; sleep 0.1; done)
*~ quiet del a; quiet put a old; ctl put a new --prev-kv
printf 'two\nlines' | ctl put a; ctl put a --ignore-value; ref get a
ctl put -- $'\xff' -1; ctl del $'\xff' --prev-kv
*~ quiet put a old; ctl del a b --range --prev-kv
*~ printf '%s\n' 'mod("k/1") > "0"' '' 'put a "x\ty"' 'get k/ --prefix' 'del none' '' '' | ctl txn; quiet del a
printf '%s\n' 'value("k/1") = "no"' '' '' "get 'k/1'" '' | ctl txn -i
! echo nonsense | ctl txn
! ctl txn
! ctl watch -i
! ctl watch
! ctl put a
! ctl put a b --lease xyz
! ctl put a b --lease 99
! ctl put a b --max-request-bytes 1
! ctl get
! ctl get a b --prefix
! ctl get a --unknown
! ctl get a --order sideways
! ctl get a --rev 99999
! ctl get a -w yaml
~ ctl compact --physical $(ref put a b -w fields | grep Revision | cut -d: -f2)
! ctl compaction x
*! ctl watch a --rev 1
* ctl lease list
*~ ctl lease timetolive 7 --keys
* ctl lease keep-alive --once 7
ctl lease timetolive 8; ctl lease timetolive 8 -w json; ctl lease keep-alive 8
! ctl lease keep-alive 8 --once
*~ ctl lease grant 600
~! for FORMAT in simple json fields table; do ctl lease revoke $(ref lease grant 600 | cut -d' ' -f2); done
! ctl lease grant soon
"#;

const CLUSTER: &str = r#"
* ctl member list
* ctl member list --hex --consistency=s
* ctl endpoint --cluster health
* ctl endpoint status
* ctl endpoint hashkv --rev 3
ctl defrag --cluster
* ctl move-leader $(ref member list | cut -d, -f1)
~ ctl member add new --learner --peer-urls http://127.0.0.1:1 | tr '",' '\n' | sort; quiet member remove $(learner)
*~ quiet member add new --learner --peer-urls http://127.0.0.1:1; ctl member remove $(learner)
* ctl member update $(ref member list | cut -d, -f1) --peer-urls $(ref member list | cut -d, -f4)
! ctl member promote 1
! ctl member remove xyz
! ctl member add new
* $ALARM; ctl alarm list
! $ALARM; ctl endpoint health -w json
* $ALARM; ctl alarm disarm
ETCDCTL_ENDPOINTS=127.0.0.1:1,$ETCDCTL_ENDPOINTS ctl put a b
! ETCDCTL_ENDPOINTS=127.0.0.1:1 ETCDCTL_COMMAND_TIMEOUT=50ms ctl put a b
*! ETCDCTL_ENDPOINTS=127.0.0.1:1 ETCDCTL_COMMAND_TIMEOUT=50ms ctl endpoint status
"#;

const SCRIPTS: &str = r#"
ctl version
unset ETCDCTL_COMMAND_TIMEOUT; ETCDCTL_API=3 ctl --command-timeout=1m snapshot save saved.db
! ETCDCTL_ENDPOINTS=127.0.0.1:1 ETCDCTL_COMMAND_TIMEOUT=50ms ctl snapshot save saved.db
! ctl snapshot save
ctl mem li --write-out=table
ctl lock a echo held
! ctl lock --ttl 30 a -- sh -c 'exit 7'
~ set -o pipefail; first 2 lock b$$ | cut -d/ -f2
~ set -o pipefail; first 2 elect c$$ me | cut -d/ -f2
first 2 elect -l k
! ctl elect c
! ctl unknown
"#;

const USERS: &str = r#"
* ctl role add r; ctl role grant-permission r write a b; ctl role revoke-permission r a b; ctl role delete r
* ctl user add u:p; ctl user grant-role u app; ctl user revoke-role u app; ctl user delete u
* ctl role get app; ctl role list
* ctl user get ann; ctl user list
* ctl auth status
ctl user get root --detail; ctl user get ann --detail
printf 'p\np\n' | ctl user add u; ETCDCTL_USER=u:p ctl endpoint health; quiet user delete u
! printf 'p\nq\n' | ctl user add u
ctl user add u --no-password; quiet user delete u
* echo hers | ctl user passwd ann --interactive=false
echo hers | ETCDCTL_USER=ann ctl get k/1
! ETCDCTL_USER=ann ctl --password hers put k/1 no
! ETCDCTL_USER=ann:hers ctl watch a -w json
! ETCDCTL_USER=ann:wrong ctl get k/1
! ETCDCTL_USER= ctl get k/1
ETCDCTL_CACERT= ctl get k/1 --insecure-skip-tls-verify
! ETCDCTL_CACERT=missing ctl get k/1
! ETCDCTL_USER= ETCDCTL_CERT= ETCDCTL_KEY= ETCDCTL_COMMAND_TIMEOUT=100ms ctl get k/1
! ctl role grant-permission app all a
ctl auth disable; quiet role delete root; ctl auth enable
"#;

#[tokio::test]
async fn commands_for_keys_and_leases_equal_those_of_etcdctl() -> Result<()> {
    compare(&start().await?, "quorate", "", KEYS).await
}

#[tokio::test]
async fn commands_for_the_cluster_equal_those_of_etcdctl() -> Result<()> {
    let alarm = r#"ALARM='curl -so /dev/null -d {"action":1,"memberID":5,"alarm":1} '$ETCDCTL_ENDPOINTS/v3/maintenance/alarm"#;
    compare(&start().await?, "quorate", alarm, CLUSTER).await
}

#[tokio::test]
async fn scripts_work_with_a_link_named_etcdctl() -> Result<()> {
    compare(&start().await?, "etcdctl", "", SCRIPTS).await
}

#[tokio::test]
async fn commands_with_tls_and_a_login_equal_those_of_etcdctl() -> Result<()> {
    let authority = Authority::new()?;
    let (own, ca) = (authority.issue("member")?, authority.ca());
    let flags =
        ["--cert-file", &own.cert, "--key-file", &own.key, "--trusted-ca-file", &ca, "--bcrypt-cost=4"];
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &flags)?;
    let address = cluster.start_with_tls().await?.remove(0);
    for line in [
        "put k/1 one",
        "user add root:secret",
        "user add ann:hers",
        "role add app",
        "role add <&>",
        "role add 12",
        "role grant-permission app read k/ --prefix",
        "role grant-permission app readwrite x --from-key",
        "role grant-permission app write b",
        "user grant-role ann app",
        "auth enable",
    ] {
        cluster.members[0].etcdctl(&line.split(' ').collect::<Vec<_>>())?;
    }
    let variables = format!(
        "export ETCDCTL_ENDPOINTS={address} ETCDCTL_USER=root:secret ETCDCTL_CACERT={ca} ETCDCTL_CERT={} ETCDCTL_KEY={}",
        own.cert, own.key
    );
    compare(&cluster, "quorate", &variables, USERS).await
}

/// The first endpoint is a proxy that closes the connection instead of passing on the response to the write.
#[tokio::test]
async fn a_write_with_a_lost_response_is_not_repeated() -> Result<()> {
    let cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    let proxy = TcpListener::bind("127.0.0.1:0").await?;
    let endpoints = format!("--endpoints={},{}", proxy.local_addr()?, cluster.endpoints());
    let words = ["put", "k", "only once", &endpoints, "--dial-timeout=1m", "--command-timeout=2m"];
    let mut put = Process::spawn(Command::new(programs::quorate()?).args(words))?;
    let (mut client, _) = tokio::time::timeout(PATIENCE, proxy.accept()).await??;
    let mut member = TcpStream::connect(&cluster.members[0].client.address).await?;
    let (mut sent, mut response) = (Vec::<u8>::new(), [0_u8; 1024]);
    while !sent.ends_with(b"only once") {
        tokio::select! {
            byte = client.read_u8() => {
                let byte = byte?;
                sent.push(byte);
                member.write_u8(byte).await?;
            }
            count = member.read(&mut response) => client.write_all(&response[..count?]).await?,
        }
    }
    let written = async || cluster.get("k").await?.context("the key is missing");
    tokio::select! {
        found = eventually("the write is applied", async || written().await.map(drop)) => found?,
        _ = tokio::io::copy(&mut client, &mut member) => {}
    }
    drop(client);
    put.wait_failure(&["may have been applied"]).await?;
    assert_eq!(written().await?.version, 1);
    Ok(())
}

#[tokio::test]
async fn commands_pass_over_a_learner() -> Result<()> {
    let mut cluster = start().await?;
    cluster.members.push(cluster.new_member("learner")?);
    cluster.add(1, true).await?;
    cluster.members[1].spawn()?;
    cluster.members[1].wait_logged(&["ready to serve client requests"]).await?;
    let endpoints = format!("--endpoints={},{}", cluster.members[1].client, cluster.members[0].client);
    for line in ["put a b --command-timeout=1m", "queue push jobs one", "lock a -- true"] {
        programs::output(Command::new(programs::quorate()?).arg(&endpoints).args(line.split(' ')))?;
    }
    Ok(())
}

async fn start() -> Result<Cluster> {
    // The default quota would follow the free space of the disk.
    let flags = ["--strict-reconfig-check=false", "--quota-backend-bytes=2GiB"];
    let cluster = Cluster::start(Server::Quorate, 1, &flags).await?;
    cluster.set("k/1", "one").await?;
    cluster.set("k/2", "\"é\u{301}\"\n\0\x7f\u{a0}<'\\").await?;
    cluster.grant(7, 3_600).await?;
    cluster
        .put(PutRequest { key: "k/3".into(), value: vec![0xff_u8].into(), lease: 7, ..PutRequest::default() })
        .await?;
    Ok(cluster)
}

/// Quorate's client runs by this `name`. The shell runs `preamble` before each line.
async fn compare(cluster: &Cluster, name: &str, preamble: &str, lines: &str) -> Result<()> {
    let (etcdctl, own) = (programs::etcd_tool("etcdctl")?, cluster.folder().join(name));
    symlink(programs::quorate()?, &own)?;
    let time = Regex::new(r"[0-9.]+(µs|ms|s)\b")?;
    let padding = Regex::new("( |─)+")?;
    let changing = Regex::new(r#"(evision"? ?:? ?)[0-9]+| *[0-9a-f]{11,}|\b3[0-9]{3}s?\b"#)?;
    let mut differences = Vec::new();
    for line in lines.trim().lines() {
        let script = line.trim_start_matches(['*', '~', '!']);
        let marks = &line[..line.len() - script.len()];
        let may_change = marks.contains('~');
        for format in &FORMATS[..if line.starts_with('*') { FORMATS.len() } else { 1 }] {
            let run = |program: &std::path::Path| -> Result<(String, String)> {
                let output = Command::new("bash")
                    .args(["-c", &format!("{FUNCTIONS}{preamble}\n{script}")])
                    .current_dir(cluster.folder())
                    .env_clear()
                    .envs([
                        ("PATH", "/usr/bin:/bin"),
                        ("FORMAT", *format),
                        ("ETCDCTL_COMMAND_TIMEOUT", "50s"),
                    ])
                    .env("ETCDCTL_DIAL_TIMEOUT", "50s")
                    .envs([("PROGRAM", program), ("ETCDCTL", etcdctl.as_path())])
                    .env("ETCDCTL_ENDPOINTS", cluster.endpoints())
                    .output()?;
                let mut text = output.stdout;
                if may_change && *format == "protobuf" {
                    text = format!("{:?}", field_numbers(&text)).into();
                } else if may_change {
                    text = changing.replace_all(&text, "${1}N".as_bytes()).into_owned();
                } else if script.contains("health") || script.contains("defrag") {
                    let timeless = time.replace_all(&text, "TIME".as_bytes()).into_owned();
                    text = padding.replace_all(&timeless, "$1".as_bytes()).into_owned();
                }
                let errors = String::from_utf8_lossy(&output.stderr).into_owned();
                Ok((format!("{}: {}", output.status, text.escape_ascii()), errors))
            };
            let run_both = || Ok([run(&etcdctl)?, run(&own)?]);
            let [(theirs, their_errors), (ours, our_errors)] = if script.contains("endpoint status") {
                while_unchanged(cluster, run_both).await?
            } else {
                run_both()?
            };
            let has_failed = !theirs.starts_with("exit status: 0:");
            if *format == "simple" && has_failed != marks.contains('!') {
                differences.push(format!("{line}\netcdctl has an unexpected {theirs}\n{their_errors}"));
            }
            if theirs != ours {
                differences.push(format!(
                    "{line} ({format})\netcdctl: {theirs}\nquorate: {ours}\n{their_errors}{our_errors}"
                ));
            }
        }
    }
    assert!(differences.is_empty(), "{} differences:\n{}", differences.len(), differences.join("\n"));
    Ok(())
}

/// Returns a result of `read` during which the status of the member has not changed. A member sometimes appends
/// an entry of its own.
async fn while_unchanged<T>(member: &Client, read: impl Fn() -> Result<T>) -> Result<T> {
    eventually("the member is idle", async || {
        let before = member.status().await?;
        let result = read()?;
        Ok((member.status().await? == before).then_some(result))
    })
    .await
}

/// The numbers of the fields of a protobuf message.
fn field_numbers(mut message: &[u8]) -> Vec<u32> {
    let next = || {
        let (number, kind) = decode_key(&mut message).ok()?;
        skip_field(kind, number, &mut message, DecodeContext::default()).ok()?;
        Some(number)
    };
    std::iter::from_fn(next).collect()
}
