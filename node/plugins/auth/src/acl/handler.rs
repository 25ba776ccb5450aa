//! Checks the groups of the consumer.
//! Groups may also come from a token, a session or a script. They count for clients without a consumer or without a
//! credential, and with `always_use_authenticated_groups` for all. Consumer groups count beside either, if configured.

use crate::authentication::GROUPS_HEADER;
use http::HeaderName;
use serde::Deserialize;
use std::sync::Arc;
use troop_plugin_api::{
    AccessResult, Action, Exchange, Groups, Handler, LookupError, Misconfigured, Phases, PluginError, Reply,
};
use troop_plugins_shared::config::wrong;
use uuid::Uuid;

pub(super) const INCLUDE_CONSUMER_GROUPS: &str = "include_consumer_groups";

const CONSUMER_GROUPS: HeaderName = HeaderName::from_static("x-consumer-groups");

static IDENTITY_HEADERS: [HeaderName; 2] = [CONSUMER_GROUPS, GROUPS_HEADER];

pub(super) struct GroupCheck {
    list: List,
    hide_header: bool,
    prefers_token: bool,
}

/// The same check, in which the names of consumer groups count too.
pub(super) struct WithConsumerGroups(pub GroupCheck);

enum List {
    Allow(Vec<String>),
    Deny(Vec<String>),
}

#[derive(Deserialize)]
pub(super) struct Config {
    allow: Option<Vec<String>>,
    deny: Option<Vec<String>>,
    hide_groups_header: bool,
    always_use_authenticated_groups: bool,
}

impl GroupCheck {
    pub fn configure(config: Config) -> Result<Self, Misconfigured> {
        let filled = |list: Option<Vec<String>>| list.filter(|list| !list.is_empty());
        let list = match (filled(config.allow), filled(config.deny)) {
            (Some(allow), None) => List::Allow(allow),
            (None, Some(deny)) => List::Deny(deny),
            _ => return Err(wrong("allow", "exactly one of allow and deny must be set")),
        };
        Ok(GroupCheck {
            list,
            hide_header: config.hide_groups_header,
            prefers_token: config.always_use_authenticated_groups,
        })
    }

    /// Reads the groups from the store.
    async fn run(
        &self,
        exchange: &mut Exchange<'_>,
        consumer: Uuid,
        is_proven: bool,
    ) -> Result<Action, PluginError> {
        let groups = exchange.lookup().groups(consumer).await;
        let groups = groups.map_err(|e| PluginError::caused_by("consumer group lookup failed", e))?;
        Ok(self.check(exchange, is_proven, &groups.unwrap_or_default(), false))
    }

    fn check(
        &self,
        exchange: &mut Exchange<'_>,
        is_proven: bool,
        groups: &Groups,
        is_of_token: bool,
    ) -> Action {
        if !self.admits(groups) {
            // Kong: an anonymous consumer without any group gets a 401, not a 403.
            let is_unknown = groups.is_empty() && !is_proven && !is_of_token;
            return if is_unknown {
                Reply::error(401, "Unauthorized")
            } else {
                forbidden()
            }
            .into();
        }
        self.set_upstream_headers(exchange, groups, is_of_token);
        Action::Continue
    }

    /// The groups that count: those of a token, or else those in the store.
    async fn own_groups(&self, exchange: &Exchange<'_>) -> Result<(Arc<Groups>, bool), LookupError> {
        let (consumer, is_proven) = client(exchange);
        match self.groups_of_token(exchange, consumer, is_proven) {
            Some(groups) => Ok((Arc::new(groups), true)),
            None => Ok((
                exchange.lookup().groups(consumer).await?.unwrap_or_default(),
                false,
            )),
        }
    }

    #[inline]
    fn groups_of_token(&self, exchange: &Exchange<'_>, consumer: Uuid, is_proven: bool) -> Option<Groups> {
        let counts = self.prefers_token || consumer.is_nil() || !is_proven;
        counts
            .then(|| exchange.shared.authenticated_groups().cloned())
            .flatten()
    }

    fn admits(&self, groups: &Groups) -> bool {
        match &self.list {
            List::Allow(list) => groups.has_any(list),
            List::Deny(list) => !groups.has_any(list),
        }
    }

    fn set_upstream_headers(&self, exchange: &mut Exchange<'_>, groups: &Groups, is_of_token: bool) {
        match groups.listed().filter(|_| !self.hide_header) {
            Some(listed) if is_of_token => exchange.request.set_header(GROUPS_HEADER, listed),
            Some(listed) => exchange.request.set_header(CONSUMER_GROUPS, listed),
            None => {}
        }
    }
}

/// The id of the consumer, nil without one, and whether the client has shown a credential.
#[inline]
fn client(exchange: &Exchange<'_>) -> (Uuid, bool) {
    let identity = exchange.identity();
    let consumer = identity.map(|identity| identity.consumer.id).unwrap_or_default();
    (
        consumer,
        identity.is_some_and(|identity| identity.credential.is_some()),
    )
}

fn forbidden() -> Reply {
    Reply::error(403, "You cannot consume this service")
}

impl Handler for GroupCheck {
    fn identity_headers(&self) -> &[HeaderName] {
        &IDENTITY_HEADERS
    }

    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        let (consumer, is_proven) = client(exchange);
        if let Some(groups) = self.groups_of_token(exchange, consumer, is_proven) {
            return AccessResult::Done(Ok(self.check(exchange, is_proven, &groups, true)));
        }
        if consumer.is_nil() && !is_proven {
            return AccessResult::Done(Ok(Reply::error(401, "Unauthorized").into()));
        }
        // Kong: a client without a consumer and without groups of a token is refused, even by a list that denies.
        if consumer.is_nil() {
            return AccessResult::Done(Ok(forbidden().into()));
        }
        // Nearly always cached: then there is no future.
        if let Some(groups) = exchange.lookup().groups(consumer).cached() {
            return AccessResult::Done(Ok(self.check(exchange, is_proven, &groups, false)));
        }
        AccessResult::later(self.run(exchange, consumer, is_proven))
    }
}

impl WithConsumerGroups {
    async fn run(&self, exchange: &mut Exchange<'_>) -> Result<Action, PluginError> {
        let failed = |error: LookupError| PluginError::caused_by("consumer group lookup failed", error);
        let found = exchange.consumer_groups().await.map_err(failed)?;
        let Some(consumer_groups) = found.filter(|groups| !groups.is_empty()) else {
            return match self.0.access(exchange) {
                AccessResult::Done(result) => result,
                AccessResult::Later(result) => result.await,
            };
        };
        let (own, is_of_token) = self.0.own_groups(exchange).await.map_err(failed)?;
        let mut names = own.names().to_vec();
        let further = consumer_groups
            .iter()
            .filter(|group| !own.names().contains(&group.name));
        names.extend(further.map(|group| group.name.clone()));
        let (_, is_proven) = client(exchange);
        Ok(self
            .0
            .check(exchange, is_proven, &Groups::new(names), is_of_token))
    }
}

impl Handler for WithConsumerGroups {
    fn identity_headers(&self) -> &[HeaderName] {
        &IDENTITY_HEADERS
    }

    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::later(self.run(exchange))
    }
}

#[cfg(test)]
mod tests;
