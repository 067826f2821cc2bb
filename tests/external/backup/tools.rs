//! Runs the same commands with `etcdutl` and with Quorate under that name, and compares output and exit
//! codes.

use super::{etcdutl, filled_etcd, save};
use harness::prelude::*;
use std::{path::Path, process::Command};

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

#[tokio::test]
async fn quorate_answers_like_etcdutl() -> Result<()> {
    let (cluster, _) = filled_etcd(&[]).await?;
    let snapshot = save(&cluster.members[0], "snapshot")?;
    let quorate = cluster.folder().join("etcdutl");
    std::os::unix::fs::symlink(programs::quorate()?, &quorate)?;
    // `etcdutl hashkv` writes to the file, so it comes last.
    let revisions = (0..=cluster.revision().await? + 1).map(|at| format!("hashkv FILE --rev {at} -w json"));
    let formats = ["simple", "fields", "table"].map(|format| format!("hashkv FILE -w {format}"));
    for command in COMMANDS.map(str::to_owned).into_iter().chain(revisions).chain(formats) {
        let run = |program: &Path| {
            let output =
                Command::new(program).args(command.replace("FILE", &snapshot).split(' ')).output()?;
            anyhow::Ok((output.status.code(), String::from_utf8(output.stdout)?))
        };
        assert_eq!(run(&quorate)?, run(&etcdutl()?)?, "{command}");
    }
    Ok(())
}
