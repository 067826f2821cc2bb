//! Logs when an old master key may be deleted. Only the leader changes the backup, so each member checks the result.

use super::Supervisor;
use crate::storage::encryption::{Masters, SHARED_WITH_BACKUP, Wrapped};
use anyhow::{Result, ensure};
use quorate_config::Config;
use std::{sync::atomic::Ordering, time::Duration};
use tokio::{task::spawn_blocking, time::sleep};

const INTERVAL: Duration = Duration::from_secs(2);

pub(in crate::startup) fn announce_sharing(config: &Config) {
    let is_shared = config.backup.backup_encryption_key_file == config.encryption_key_file;
    SHARED_WITH_BACKUP.store(is_shared && config.backup.backup_to.is_some(), Ordering::Relaxed);
}

impl Supervisor {
    pub(super) async fn follow_master_key(self, to: String) {
        // A pipe can be read only once.
        let Some(file) = self.config.backup.backup_encryption_key_file.clone().filter(|file| file.is_file())
        else {
            return;
        };
        let mut confirmed = None;
        let mut logged = String::new();
        loop {
            sleep(INTERVAL).await;
            let file = file.clone();
            let own = self.config.data_dir.join("member/key");
            let read = move || {
                let is_ready = |masters: &Masters| {
                    !SHARED_WITH_BACKUP.load(Ordering::Relaxed) || Wrapped::has_first(&own, masters)
                };
                Masters::read(&file).ok().filter(|masters| masters.has_previous() && is_ready(masters))
            };
            // The keeper and the backup report an invalid file.
            let Ok(Some(masters)) = spawn_blocking(read).await else { continue };
            let (master_key, id) = masters.first();
            if confirmed == Some(id) {
                continue;
            }
            match self.check_master_key(&to, id).await.map_err(|error| format!("{error:#}")) {
                Ok(()) => {
                    confirmed = Some(id);
                    tracing::info!(
                        target: "quorate", master_key,
                        "the backup is encrypted with the first master key; the previous master key is no longer needed"
                    );
                }
                Err(reason) if reason != logged => {
                    tracing::warn!(target: "quorate", to, reason, "keep the previous master key: the backup may need it");
                    logged = reason;
                }
                Err(_) => {}
            }
        }
    }

    async fn check_master_key(&self, to: &str, id: u64) -> Result<()> {
        let output = self.command(to)?.arg(format!("--check-master-key={id}")).output().await?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(())
    }
}
