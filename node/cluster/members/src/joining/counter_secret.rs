//! The secret with which the names of rate limit counters are hashed. All nodes know it, and clients do not.

use crate::{
    joining::bootstrap::restored_from, records::member_records::origin_of_ledger, state::cluster::Cluster,
};
use troop_store::read;
use uuid::Uuid;

/// Returns the id of the cluster. A restored cluster keeps the secret of its ancestor, because the restored quotas are
/// stored under those names.
pub fn counter_secret(cluster: &Cluster) -> Result<u128, String> {
    // The file is read first, because it is deleted once its row has been written.
    let restored_from = restored_from(&cluster.dir).map_err(|error| error.to_string())?;
    let origin = read(&*cluster.store, |view| origin_of_ledger(view, restored_from))
        .map_err(|error| error.to_string())?;
    let origin = origin.and_then(|id| Uuid::try_parse(&id).ok());
    Ok(origin.unwrap_or(cluster.identity.cluster_id()).as_u128())
}
