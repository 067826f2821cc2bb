//! Plants damage in the files of a stopped member, which `quorate check` must find.

use harness::{files, fixture::SMALL_MEMORY, prelude::*, random::Random};
use std::{fs, path::Path, process::Command};

const WRITES: usize = 3_000;

/// Whether the check finds no damage, and the number of lines that it prints.
fn check(member: &Member) -> Result<(bool, usize)> {
    let keys = member.key_flag();
    let output = Command::new(&member.binary).arg("check").arg(&member.data_dir).args(keys).output()?;
    ensure!(matches!(output.status.code(), Some(0 | 1)), "the check did not finish: {output:?}");
    Ok((output.status.success(), String::from_utf8_lossy(&output.stdout).lines().count()))
}

/// Whether the member needs a file: without it, the check finds damage. A stopped process leaves old tables
/// and old lists of tables, which the next start deletes.
fn is_needed(member: &Member, path: &Path) -> Result<bool> {
    let aside = member.data_dir.with_file_name("aside");
    fs::rename(path, &aside)?;
    let (is_intact, _) = check(member)?;
    fs::rename(aside, path)?;
    Ok(!is_intact)
}

#[tokio::test]
async fn check_finds_flipped_bytes_in_log_and_state_store() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 1, &[SMALL_MEMORY]).await?;
    let put = async |_, number| Ok(cluster.put(load::numbered_put(number, 1_000, 1_000)).await.map(drop)?);
    load::run(100, load::Until::Operations(WRITES), put).await?;
    cluster.compact(WRITES as i64 / 2).await?;
    let member = &mut cluster.members[0];
    member.stop().await?;
    let before = files::fingerprint(&member.data_dir)?;
    let intact = check(member)?;
    assert!(intact.0, "the check finds damage before the first flip");
    let mut random = Random::new(harness::seed(), 0);
    for (folder, flips) in [("member/wal", sized(5, 40)), ("member/state", sized(15, 120))] {
        let (paths, mut found) = (files::list(&member.data_dir.join(folder))?, 0);
        for _ in 0..flips {
            let (path, offset) = loop {
                let path = &paths[usize::try_from(random.below(paths.len() as u64))?];
                if let Some(offset) = files::used_byte(path, &mut random)? {
                    break (path, offset);
                }
            };
            let bit = random.below(8);
            files::flip(path, offset, bit)?;
            // Damage in the unsynced end of a file cannot be distinguished from an interrupted write. The check
            // must mention it in either case.
            let is_found = check(member)? != intact;
            files::flip(path, offset, bit)?;
            assert!(is_found || !is_needed(member, path)?, "missed: {} at {offset}", path.display());
            found += usize::from(is_found);
        }
        println!("{folder}: {found} of {flips} flips were found, the others are in unused files");
        assert!(found > 0, "no flip hit a used file in {folder}");
    }
    assert_eq!(files::fingerprint(&member.data_dir)?, before, "the check has changed the data directory");
    Ok(())
}
