//! Starts the ledger for the plugins. Releases up to 0.4.0 keep the spending of budgets in a file, which this takes over,
//! and leaves behind again for a downgrade.

use super::installed_plugins::InstalledPlugins;
use anyhow::{Context, Result};
use std::{fs, io::ErrorKind, path::Path, sync::Arc};
use troop_cluster::{counter_secret::counter_secret, durable::write_private};
use troop_ledger::{Ledger, quotas::Quotas};
use troop_plugins::{Spending, budget_file};
use troop_replica::{Process, Replica};

const BUDGET_FILE: &str = "budgets";

/// No release that reads the file can open a cluster of this feature level.
const LEVEL_WITHOUT_FILE: u32 = 8;

pub fn start(process: &Process<'_>, replica: &Replica, plugins: &InstalledPlugins) -> Result<()> {
    let (quotas, spending) = (Arc::<Quotas>::default(), Arc::clone(&plugins.spending));
    let secret = counter_secret(&replica.cluster).map_err(anyhow::Error::msg)?;
    plugins.counters.keep_quotas_in(Arc::clone(&quotas), secret);
    let open = replica
        .start_ledger(process, quotas, vec![spending.clone()])?
        .clone();
    let path = process.settings.data_dir.join(BUDGET_FILE);
    take_over(&path, &spending, &open.ledger).with_context(|| {
        format!(
            "the spending of budgets cannot be read from {}; move it away to start with what the other nodes know",
            path.display()
        )
    })?;
    let (cluster, shutdown) = (Arc::clone(&replica.cluster), process.shutdown.clone());
    process.tasks.spawn("budgets for a downgrade", async move {
        shutdown.stopping().await;
        // The file is not encrypted, so an encrypted cluster gets it only if the operator has announced a downgrade.
        let is_wanted = cluster.feature_level().is_ok_and(|now| {
            now.level < LEVEL_WITHOUT_FILE && (now.at_most.is_some() || !open.storage.is_encrypted())
        });
        if is_wanted && spending.has_changes_since(0) {
            let writing = tokio::task::spawn_blocking(move || write_private(&path, &budget_file::write(&spending)));
            if let Ok(Err(error)) = writing.await {
                tracing::warn!(%error, "an earlier release would not find the spending of budgets on this node");
            }
        }
    });
    Ok(())
}

fn take_over(path: &Path, spending: &Spending, ledger: &Ledger) -> Result<()> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        read => read?,
    };
    let skipped_bytes =
        budget_file::read(&bytes, spending).context("it is damaged, or of a newer version of troop")?;
    if skipped_bytes > 0 {
        tracing::warn!(path = %path.display(), skipped_bytes, "a part of the stored spending of budgets is damaged");
    }
    if let Err(error) = ledger.save().and_then(|()| fs::remove_file(path)) {
        tracing::warn!(%error, "the file with the spending of budgets stays until the next start");
    }
    Ok(())
}
