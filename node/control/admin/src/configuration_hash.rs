//! What Kong calls the configuration's hash. Only a node without a database has one.

use crate::options::Database;
use troop_store::{Store, ViewError, read};
use troop_writer::{loaded_fingerprint, stored_fingerprint};

/// Kong: the hash of a node without a configuration. Its ingress controller sends the whole document again when it
/// sees this.
const NO_CONFIGURATION: &str = "00000000000000000000000000000000";

/// With `database` off it is that of the last document even after broadcasts, because nothing but documents changes
/// records then.
pub(crate) fn configuration_hash(store: &dyn Store, database: Database) -> Result<Option<String>, ViewError> {
    match database {
        Database::ByLastWrite => loaded_fingerprint(store),
        Database::Postgres => Ok(None),
        Database::Off => {
            let stored = read(store, stored_fingerprint)?;
            Ok(Some(stored.unwrap_or_else(|| NO_CONFIGURATION.to_owned())))
        }
    }
}
