//! Starts the ledger for the plugins. Earlier releases keep the spending of budgets in a file, which this takes over.

use super::installed_plugins::InstalledPlugins;
use anyhow::{Context, Result};
use std::{fs, io::ErrorKind, path::Path, sync::Arc};
use troop_cluster::counter_secret::counter_secret;
use troop_ledger::{Ledger, quotas::Quotas};
use troop_plugins::{Spending, budget_file};
use troop_replica::{Process, Replica};

const BUDGET_FILE: &str = "budgets";

pub fn start(process: &Process<'_>, replica: &Replica, plugins: &InstalledPlugins) -> Result<()> {
    let (quotas, spending) = (Arc::<Quotas>::default(), Arc::clone(&plugins.spending));
    let secret = counter_secret(&replica.cluster).map_err(anyhow::Error::msg)?;
    plugins.counters.keep_quotas_in(Arc::clone(&quotas), secret);
    let open = replica.start_ledger(process, quotas, vec![spending.clone()])?;
    let path = process.settings.data_dir.join(BUDGET_FILE);
    take_over(&path, &spending, &open.ledger).with_context(|| {
        format!(
            "the spending of budgets cannot be read from {}; move it away to start with what the other nodes know",
            path.display()
        )
    })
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
