//! Runs the same commands with `etcdutl` and with Quorate under that name, and compares output and exit
//! codes.

use super::{Outcome, etcdutl, fill, save, text};
use crate::harness::process::{Cluster, Server};
use std::{
    error::Error,
    path::Path,
    process::{Command, Stdio},
};

/// `FILE` is replaced by the path of a snapshot. Output of a command that fails differs.
const COMMANDS: [&str; 16] = [
    "snapshot status FILE",
    "snapshot status FILE -w fields",
    "snapshot status FILE -wjson",
    "--write-out=table snapshot status FILE",
    "snapshot status FILE -w protobuf",
    "snapshot status FILE -w unknown",
    "snapshot status",
    "snapshot status FILE FILE",
    "snapshot restore",
    "snapshot restore FILE --data-dir FILE.never --bump-revision 1",
    "snapshot restore FILE --data-dir FILE.never --mark-compacted",
    "snapshot status FILE --unknown",
    "snapshot status FILE.missing",
    "hashkv",
    "defrag",
    "unknown",
];

pub(super) fn quorate_answers_like_etcdutl() -> Outcome {
    let cluster = Cluster::start(Server::Etcd, 1, &[])?;
    let member = &cluster.members[0];
    fill(member)?;
    let snapshot = save(member, cluster.folder(), "snapshot")?;
    let quorate = cluster.folder().join("etcdutl");
    std::os::unix::fs::symlink(Server::Quorate.binary()?, &quorate)?;
    for command in COMMANDS {
        compare(&quorate, command, &snapshot)?;
    }
    // etcdutl writes to the file.
    let copy = cluster.folder().join("copy");
    std::fs::copy(&snapshot, &copy)?;
    let newest: serde_json::Value = serde_json::from_str(&member.etcdctl(&["get", "a", "-w", "json"])?)?;
    let newest = newest["header"]["revision"].as_i64().ok_or("no revision")?;
    for revision in 0..=newest + 1 {
        compare(&quorate, &format!("hashkv FILE --rev {revision} -w json"), &copy)?;
    }
    for format in ["simple", "fields", "table"] {
        compare(&quorate, &format!("hashkv FILE -w {format}"), &copy)?;
    }
    Ok(())
}

fn compare(quorate: &Path, command: &str, snapshot: &Path) -> Outcome {
    let command = command.replace("FILE", text(snapshot)?);
    let run = |program: &Path| -> Result<_, Box<dyn Error>> {
        let output = Command::new(program).args(command.split(' ')).stdin(Stdio::null()).output()?;
        Ok((output.status.code(), String::from_utf8(output.stdout)?))
    };
    let (ours, theirs) = (run(quorate)?, run(&etcdutl()?)?);
    if ours == theirs { Ok(()) } else { Err(format!("{command}: {ours:?} instead of {theirs:?}").into()) }
}
