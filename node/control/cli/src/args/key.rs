//! The arguments of `troop key`.

use clap::{Args, Subcommand};

use super::change::ChangeArgs;
use crate::target_args::Target;

#[derive(Debug, Subcommand)]
pub(crate) enum KeyCommand {
    /// Create and print a random API key for a consumer.
    Create(NewKeyArgs),
    /// Create and print a new random API key for a consumer, and set the consumer's old keys to expire.
    Rotate {
        /// How long the consumer's old keys remain valid, such as 24h. With 0 they are removed at once.
        #[arg(long, value_name = "TIME", value_parser = seconds)]
        overlap: u64,
        #[command(flatten)]
        new: NewKeyArgs,
    },
    /// List keys without their values, and when each was last used. The keys of one consumer are sorted by age. The keys
    /// of all consumers begin with those that have not been used for the longest time.
    List {
        /// Name or id of a consumer. By default, the keys of all consumers are listed.
        consumer: Option<String>,
        #[command(flatten)]
        target: Target,
    },
    /// Remove a key.
    Remove {
        /// Name or id of the consumer.
        consumer: String,
        /// Id of the key, as `key list` shows it.
        id: String,
        #[command(flatten)]
        change: ChangeArgs,
        #[command(flatten)]
        target: Target,
    },
}

#[derive(Debug, Args)]
pub(crate) struct NewKeyArgs {
    /// Name or id of the consumer.
    pub(crate) consumer: String,
    /// How long the new key works. By default, or with 0, the key never expires.
    #[arg(long, alias = "for", value_name = "TIME", value_parser = seconds)]
    pub(crate) ttl: Option<u64>,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
    #[command(flatten)]
    pub(crate) target: Target,
}

/// Parses a duration into whole seconds. It rounds up, so that a short duration does not become 0, which has a special
/// meaning.
pub(super) fn seconds(text: &str) -> Result<u64, String> {
    let time = troop_stdx::parse_duration(text).map_err(|error| error.to_string())?;
    Ok(time.as_secs() + u64::from(time.subsec_nanos() > 0))
}
