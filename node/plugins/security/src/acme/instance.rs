//! The configuration of an instance: the authority, and the names that get certificates.

use super::fields::LETS_ENCRYPT;
use std::time::Duration;
use troop_plugin_api::Misconfigured;
use troop_plugins_shared::config::{Config, wrong};
use troop_schema::Record;

/// An order takes up to some minutes, and another node must not begin it meanwhile.
const BACKOFF_MIN: Duration = Duration::from_secs(300);

pub(super) struct Instance {
    pub directory: String,
    pub email: String,
    pub accepts_terms: bool,
    /// Id and key of an account that the authority already knows.
    pub external: Option<(String, String)>,
    /// `None` for a key that the cluster makes.
    pub account_key: Option<KeyName>,
    pub key_type: KeyType,
    /// The name of the root to which the chain should lead.
    pub preferred_chain: Option<String>,
    /// Certificates are renewed this long before they end.
    pub renew_before_s: u64,
    domains: Vec<String>,
    takes_any: bool,
    pub backoff: Duration,
}

/// A record of the entity `keys`.
pub(super) struct KeyName {
    pub id: String,
    pub set: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyType {
    Rsa(u16),
    Ecdsa,
}

impl Instance {
    pub fn configure(config: &Record) -> Result<Self, Misconfigured> {
        let config = Config(config);
        let text = |field: &str| config.text(field).map(str::to_owned);
        let of_key = |field: &str| Some(config.get("account_key")?.get(field)?.as_str()?.to_owned());
        let minutes = config.number("fail_backoff_minutes").unwrap_or(5.0).max(0.0);
        let days = config.number("renew_threshold_days").unwrap_or(14.0);
        let key_type = match config.text("cert_type") {
            Some("ecc") => KeyType::Ecdsa,
            _ => KeyType::Rsa(config.number("rsa_key_size").unwrap_or(4096.0) as u16),
        };
        let domains = config.optional_strings("domains")?.unwrap_or_default();
        let address = config
            .text("api_uri")
            .ok_or_else(|| wrong("api_uri", "missing"))?;
        Ok(Instance {
            // Kong: these addresses may lack the last part.
            directory: if LETS_ENCRYPT.contains(&address) {
                format!("{address}/directory")
            } else {
                address.to_owned()
            },
            email: text("account_email").unwrap_or_default(),
            accepts_terms: config.flag("tos_accepted")?,
            external: text("eab_kid").zip(text("eab_hmac_key")),
            account_key: of_key("key_id").map(|id| KeyName {
                id,
                set: of_key("key_set"),
            }),
            key_type,
            preferred_chain: text("preferred_chain"),
            renew_before_s: (days * 86_400.0) as u64,
            // Kong: a name may have a port, which means nothing here.
            domains: domains
                .iter()
                .map(|domain| domain.split(':').next().unwrap_or_default().to_ascii_lowercase())
                .collect(),
            takes_any: config.flag("allow_any_domain")?,
            backoff: Duration::from_secs_f64((minutes * 60.0).min(1e9)).max(BACKOFF_MIN),
        })
    }

    /// Names that get a certificate before a client asks.
    pub fn listed(&self) -> impl Iterator<Item = &String> {
        self.domains.iter().filter(|domain| !domain.contains('*'))
    }

    pub fn covers(&self, name: &str) -> bool {
        let matches = |domain: &String| match domain.split_once('*') {
            None => domain == name,
            Some((start, end)) => {
                name.len() > start.len() + end.len() && name.starts_with(start) && name.ends_with(end)
            }
        };
        self.takes_any || self.domains.iter().any(matches)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn names_are_covered_by_lists_and_wildcards() {
        let config = json!({
            "api_uri": "http://ca.test", "domains": ["a.test", "*.B.test"], "allow_any_domain": false, "tos_accepted": true,
        });
        let instance = Instance::configure(config.as_object().expect("an object")).expect("an instance");
        for (name, is_covered) in [
            ("a.test", true),
            ("x.b.test", true),
            ("b.test", false),
            (".b.test", false),
            ("c.test", false),
        ] {
            assert_eq!(instance.covers(name), is_covered, "{name}");
        }
        assert_eq!(instance.listed().collect::<Vec<_>>(), ["a.test"]);
    }
}
