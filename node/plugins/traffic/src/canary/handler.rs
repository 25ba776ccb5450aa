//! Decides which requests go to the canary. A client's bucket is the same on all nodes and routes, and buckets move to
//! the canary in order, so a client stays there while the share grows.

use serde::Deserialize;
use siphasher::sip::SipHasher13;
use std::{
    net::IpAddr,
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};
use troop_plugin_api::{AccessResult, Action, Exchange, Handler, LookupError, Phases, PluginError, gateway};
use troop_plugins_shared::{destination, header_names::hyphenated};
use troop_stdx::clock::since_1970;
use uuid::Uuid;

#[derive(Deserialize)]
pub(super) struct Config {
    upstream_host: Option<String>,
    upstream_port: Option<u16>,
    upstream_uri: Option<String>,
    upstream_fallback: bool,
    percentage: Option<f64>,
    start: Option<f64>,
    duration: f64,
    steps: f64,
    hash: Selection,
    hash_header: Option<String>,
    groups: Option<Vec<String>>,
    canary_by_header_name: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Selection {
    Consumer,
    Ip,
    Header,
    None,
    #[serde(alias = "whitelist")]
    Allow,
    #[serde(alias = "blacklist")]
    Deny,
}

pub(super) struct Release {
    instance: Uuid,
    /// The plugin's configuration, with header names converted to lower case.
    config: Config,
    /// The number of buckets. It is at most `u32::MAX`, so that the product of two bucket numbers fits into a `u64`.
    buckets: u64,
    /// When the plugin instance was created. It is read from the store by the first request that needs it.
    created_at_s: OnceLock<f64>,
    /// A round-robin counter for requests that have no value to hash.
    turn: AtomicU64,
}

impl Handler for Release {
    fn reroutes(&self) -> bool {
        true
    }

    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::later(self.run(exchange))
    }
}

impl Release {
    pub fn new(instance: Uuid, mut config: Config) -> Self {
        config.hash_header = config.hash_header.map(|name| name.to_ascii_lowercase());
        config.canary_by_header_name = config.canary_by_header_name.map(|name| name.to_ascii_lowercase());
        Release {
            instance,
            buckets: u64::from(config.steps as u32).max(1),
            config,
            created_at_s: OnceLock::new(),
            turn: AtomicU64::new(0),
        }
    }

    async fn run(&self, exchange: &mut Exchange<'_>) -> Result<Action, PluginError> {
        let config = &self.config;
        let failed = |error: LookupError| PluginError::caused_by("the canary cannot be selected", error);
        if self.selects(exchange).await.map_err(failed)? && !self.falls_back() {
            destination::replace(exchange, config.upstream_host.clone(), config.upstream_port).await?;
            if let Some(path) = &config.upstream_uri {
                exchange.request.set_path(path.clone());
            }
        }
        Ok(Action::Continue)
    }

    async fn selects(&self, exchange: &Exchange<'_>) -> Result<bool, LookupError> {
        let override_value = header(exchange, self.config.canary_by_header_name.as_deref());
        match (override_value, self.config.hash) {
            (Some(b"always"), _) => Ok(true),
            (Some(b"never"), _) => Ok(false),
            (_, Selection::Allow) => Ok(self.is_listed(exchange).await? == Some(true)),
            (_, Selection::Deny) => Ok(self.is_listed(exchange).await? == Some(false)),
            _ => {
                let share = self.share(exchange).await?;
                Ok(self.bucket(exchange, share) < share)
            }
        }
    }

    fn falls_back(&self) -> bool {
        let upstream = self
            .config
            .upstream_host
            .as_deref()
            .filter(|_| self.config.upstream_fallback);
        upstream.and_then(|name| gateway::current()?.is_upstream_healthy(name)) == Some(false)
    }

    /// Whether the client is in one of the configured `groups`, or `None` if the client is not authenticated.
    async fn is_listed(&self, exchange: &Exchange<'_>) -> Result<Option<bool>, LookupError> {
        let listed = self.config.groups.as_deref().unwrap_or_default();
        let caller = exchange.caller();
        let by_token = caller.groups().map(|groups| groups.has_any(listed));
        match caller.consumer() {
            Some(consumer) if by_token != Some(true) => {
                let groups = exchange.lookup().groups(consumer.id).await?;
                Ok(Some(groups.is_some_and(|groups| groups.has_any(listed))))
            }
            _ => Ok(by_token),
        }
    }

    /// Returns the number of buckets that currently go to the canary.
    async fn share(&self, exchange: &Exchange<'_>) -> Result<u64, LookupError> {
        if let Some(percentage) = self.config.percentage {
            return Ok((percentage * self.buckets as f64 / 100.0).round() as u64);
        }
        let Some(start_s) = self.start_s(exchange).await? else {
            return Ok(0);
        };
        let elapsed_s = since_1970().as_secs_f64() - start_s;
        Ok(grown(elapsed_s, self.config.duration, self.buckets))
    }

    /// Returns when the release starts: `start`, or else the creation time of the plugin instance. Returns `None` if
    /// the instance has just been deleted.
    async fn start_s(&self, exchange: &Exchange<'_>) -> Result<Option<f64>, LookupError> {
        if let Some(known) = self.config.start.or(self.created_at_s.get().copied()) {
            return Ok(Some(known));
        }
        let record = exchange.lookup().record("plugins", self.instance).await?;
        let created_at_s = record.and_then(|record| record.get("created_at")?.as_f64());
        Ok(created_at_s.map(|at| *self.created_at_s.get_or_init(|| at)))
    }

    fn bucket(&self, exchange: &Exchange<'_>, share: u64) -> u64 {
        match self.hash(exchange) {
            Some(hash) => hash % self.buckets,
            // Step through the buckets in strides, so that the canary's requests are spread evenly instead of coming in
            // one burst.
            None => (self.turn.fetch_add(1, Relaxed) % self.buckets) * share % self.buckets,
        }
    }

    /// Hashes the configured property of the request. Kong: a missing header falls back to the consumer, and a missing
    /// consumer to the client's address.
    fn hash(&self, exchange: &Exchange<'_>) -> Option<u64> {
        let of = |bytes: &[u8]| SipHasher13::new().hash(bytes);
        let of_address = || {
            exchange.info.client.address.ip().map(|address| match address {
                IpAddr::V4(address) => of(&address.octets()),
                IpAddr::V6(address) => of(&address.octets()),
            })
        };
        let consumer = exchange.caller().consumer();
        let of_consumer = || consumer.map(|known| of(known.id.as_bytes())).or_else(of_address);
        match self.config.hash {
            Selection::Header => header(exchange, self.config.hash_header.as_deref())
                .map(of)
                .or_else(of_consumer),
            Selection::Consumer => of_consumer(),
            Selection::Ip => of_address(),
            Selection::None | Selection::Allow | Selection::Deny => None,
        }
    }
}

/// Returns how many buckets a linearly growing share has reached after `elapsed_s`.
fn grown(elapsed_s: f64, duration_s: f64, buckets: u64) -> u64 {
    if elapsed_s < 0.0 {
        0
    } else if elapsed_s >= duration_s {
        buckets
    } else {
        (elapsed_s * buckets as f64 / duration_s) as u64
    }
}

fn header<'r>(exchange: &'r Exchange<'_>, name: Option<&str>) -> Option<&'r [u8]> {
    let name = name?;
    exchange
        .distinguishing_header(name)
        .or_else(|| exchange.distinguishing_header(hyphenated(name)?.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_grows_in_whole_steps() {
        let shares = [-1.0, 0.0, 9.9, 10.0, 99.9, 100.0, 1e12].map(|elapsed_s| grown(elapsed_s, 100.0, 10));
        assert_eq!(shares, [0, 0, 0, 1, 9, 10, 10]);
        assert_eq!([grown(-1.0, 0.0, 10), grown(0.0, 0.0, 10)], [0, 10]);
    }
}
