//! The consumer groups that a token names. They count beside those of the consumer, so a token takes nobody out of a
//! group that is denied or limited. Names of groups that do not exist are ignored.

use std::sync::Arc;
use troop_plugin_api::{ConsumerGroup, ConsumerGroups, Exchange, LookupError, Shared};
use uuid::Uuid;

/// Name of the shared value with the names, which a session keeps.
const CLAIMED: &str = "claimed consumer groups";

pub(crate) struct ClaimedGroups {
    /// Of those that exist.
    pub names: Vec<String>,
    with_own: ConsumerGroups,
}

impl ClaimedGroups {
    /// `None` if none of them exists. `consumer` is nil for a client without one.
    pub async fn find(
        exchange: &Exchange<'_>,
        names: &[String],
        consumer: Uuid,
    ) -> Result<Option<Self>, LookupError> {
        let mut groups = Vec::<ConsumerGroup>::new();
        for name in names {
            let found = exchange.lookup().consumer_group_by_name(name).await?;
            groups.extend(found.map(Arc::unwrap_or_clone));
        }
        if groups.is_empty() {
            return Ok(None);
        }
        let names = groups.iter().map(|group| group.name.clone()).collect();
        if !consumer.is_nil()
            && let Some(own) = exchange.lookup().consumer_groups(consumer).await?
        {
            groups.extend_from_slice(own.as_slice());
        }
        let with_own = ConsumerGroups::new(groups);
        Ok(Some(ClaimedGroups { names, with_own }))
    }

    pub fn apply(self, exchange: &mut Exchange<'_>) {
        exchange.set_consumer_groups(Arc::new(self.with_own));
        exchange.shared.put(CLAIMED, self.names);
    }

    pub fn applied_names(shared: &Shared) -> Vec<String> {
        shared.get::<Vec<String>>(CLAIMED).cloned().unwrap_or_default()
    }
}
