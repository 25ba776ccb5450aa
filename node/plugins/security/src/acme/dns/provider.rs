//! The DNS provider of a plugin instance: the API that changes records, and the resolvers that are used to check them.

use super::{
    cloudflare::Cloudflare,
    httpreq::Webhook,
    lookup::{Resolvers, parse_name},
    name_server::NameServer,
    placement::place,
    propagation::wait_for_text,
    rfc2136::Rfc2136,
    route53::{Access, Route53},
    tsig::TsigKey,
    txt_record::{DnsError, TTL_S, TxtRecord},
    zone::ZoneFinder,
};
use aws_lc_rs::digest::{SHA256, digest};
use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use serde::Deserialize;
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;
use troop_client::Egress;
use troop_plugin_api::BackgroundTasks;

/// The value of the `dns_01` field. The type does not implement `Debug`, so that its secrets cannot be logged.
#[derive(Clone, Deserialize)]
pub(crate) struct DnsOptions {
    provider: String,
    nameserver: Option<String>,
    tsig_key: Option<String>,
    tsig_secret: Option<String>,
    tsig_algorithm: Option<String>,
    endpoint: Option<String>,
    mode: Option<String>,
    username: Option<String>,
    password: Option<String>,
    api_token: Option<String>,
    access_key_id: Option<String>,
    secret_access_key: Option<String>,
    assume_role_arn: Option<String>,
    zone_id: Option<String>,
    resolvers: Option<Vec<String>>,
    follow_cnames: Option<bool>,
    propagation_timeout: Option<u64>,
    propagation_delay: Option<u64>,
}

pub(super) const DEFAULT_PROPAGATION_TIMEOUT_S: u32 = 120;
pub(super) const DEFAULT_TSIG_ALGORITHM: &str = "hmac-sha256";
/// The TTL that is assumed when the provider chooses it and the record was not looked up. It is the minimum that most
/// providers allow.
const USUAL_TTL: Duration = Duration::from_secs(60);

pub(crate) struct DnsProvider {
    /// The client that changes records, or the reason why it cannot be built, such as an unusable secret from a vault.
    /// That error fails only new orders, so that issued certificates are still served.
    updater: Result<Updater, String>,
    resolvers: Option<Vec<NameServer>>,
    follows_cnames: bool,
    propagation_timeout: Duration,
    /// A fixed time to wait for the record, instead of polling the name servers.
    propagation_delay: Option<Duration>,
    egress: Egress,
}

enum Updater {
    Rfc2136(Box<Rfc2136>),
    Webhook(Webhook),
    Cloudflare(Cloudflare),
    Route53(Box<Route53>),
}

impl DnsProvider {
    pub fn new(options: DnsOptions, tasks: &Arc<dyn BackgroundTasks>) -> Self {
        let egress = Egress::current();
        let configured = options.resolvers.as_ref().filter(|all| !all.is_empty());
        let timeout_s = options
            .propagation_timeout
            .unwrap_or(DEFAULT_PROPAGATION_TIMEOUT_S.into());
        DnsProvider {
            resolvers: configured.map(|all| all.iter().map(|text| NameServer::parse(text, egress)).collect()),
            follows_cnames: options.follow_cnames != Some(false),
            propagation_timeout: Duration::from_secs(timeout_s),
            propagation_delay: options.propagation_delay.map(Duration::from_secs),
            updater: Updater::new(options, egress, tasks),
            egress,
        }
    }

    /// Builds the TXT record for the DNS-01 challenge of `name`, which may be a wildcard name.
    pub(super) async fn record_for(
        &self,
        name: &str,
        token: &str,
        authorization: &str,
    ) -> Result<TxtRecord, DnsError> {
        let domain = name.strip_prefix("*.").unwrap_or(name);
        let placement = place(self.finder(&self.resolvers()), domain, self.follows_cnames).await?;
        Ok(TxtRecord {
            domain: domain.to_owned(),
            fqdn: placement.name.to_lowercase().to_ascii(),
            value: URL_SAFE_NO_PAD.encode(digest(&SHA256, authorization.as_bytes())),
            token: token.to_owned(),
            authorization: authorization.to_owned(),
            zone: placement.zone.map(|zone| zone.to_lowercase().to_ascii()),
        })
    }

    pub(super) async fn add(&self, record: &TxtRecord) -> Result<(), DnsError> {
        match self.updater()? {
            Updater::Rfc2136(server) => server.add(record).await,
            Updater::Webhook(webhook) => webhook.add(record).await,
            Updater::Cloudflare(api) => api.add(record).await,
            Updater::Route53(api) => api.add(record, self.propagation_timeout).await,
        }
    }

    pub(super) async fn remove(&self, record: &TxtRecord) -> Result<(), DnsError> {
        match self.updater()? {
            Updater::Rfc2136(server) => server.remove(record).await,
            Updater::Webhook(webhook) => webhook.remove(record).await,
            Updater::Cloudflare(api) => api.remove(record).await,
            Updater::Route53(api) => api.remove(record).await,
        }
    }

    /// Waits until the CA can find the record, and returns how long a resolver may cache it.
    pub(super) async fn wait_for(&self, record: &TxtRecord) -> Result<Duration, DnsError> {
        let updater = self.updater()?;
        let assumed_ttl = match updater {
            Updater::Rfc2136(_) | Updater::Route53(_) => Duration::from_secs(TTL_S.into()),
            Updater::Webhook(_) | Updater::Cloudflare(_) => USUAL_TTL,
        };
        if let Some(delay) = self.propagation_delay {
            sleep(delay).await;
            return Ok(assumed_ttl);
        }
        let (name, resolvers) = (parse_name(&record.fqdn)?, self.resolvers());
        let zone = self.finder(&resolvers).zone_of(&name).await?;
        // Route 53 has confirmed that its name servers have the record, and a resolver would only be slower to show it.
        if zone.servers.is_empty() && matches!(updater, Updater::Route53(_)) {
            return Ok(assumed_ttl);
        }
        tracing::info!(
            name = record.fqdn,
            "waiting for the name servers to have the record of a challenge"
        );
        wait_for_text(&zone, (&name, &record.value), self.propagation_timeout).await
    }

    fn updater(&self) -> Result<&Updater, DnsError> {
        self.updater
            .as_ref()
            .map_err(|reason| DnsError::Refused(reason.clone()))
    }

    fn finder<'a>(&'a self, resolvers: &'a [NameServer]) -> ZoneFinder<'a> {
        ZoneFinder {
            resolvers: Resolvers(resolvers),
            primary: self.primary(),
            egress: self.egress,
        }
    }

    fn primary(&self) -> Option<&NameServer> {
        match &self.updater {
            Ok(Updater::Rfc2136(rfc2136)) => Some(&rfc2136.server),
            _ => None,
        }
    }

    /// Returns the resolvers to query. The RFC 2136 primary server is added last, as a fallback for a node that can
    /// reach no other server.
    fn resolvers(&self) -> Vec<NameServer> {
        let of_node = || {
            troop_client::name_servers()
                .into_iter()
                .map(|address| NameServer::at(address, Egress::Any))
        };
        let mut all = self.resolvers.clone().unwrap_or_else(|| of_node().collect());
        all.extend(self.primary().cloned());
        all
    }
}

impl Updater {
    fn new(options: DnsOptions, egress: Egress, tasks: &Arc<dyn BackgroundTasks>) -> Result<Self, String> {
        match options.provider.as_str() {
            "rfc2136" => {
                let server = NameServer::parse(&required(options.nameserver, "nameserver")?, egress);
                let secret = STANDARD.decode(required(options.tsig_secret, "tsig_secret")?.trim());
                let secret = secret.map_err(|_| "dns_01.tsig_secret is not in Base64")?;
                let algorithm = options
                    .tsig_algorithm
                    .as_deref()
                    .unwrap_or(DEFAULT_TSIG_ALGORITHM);
                let key = TsigKey::new(&required(options.tsig_key, "tsig_key")?, &secret, algorithm)?;
                Ok(Updater::Rfc2136(Box::new(Rfc2136 { server, key })))
            }
            "httpreq" => {
                let login = match (options.username, options.password) {
                    (None, None) => None,
                    (user, password) => Some((required(user, "username")?, password.unwrap_or_default())),
                };
                let is_raw = options.mode.as_deref() == Some("raw");
                Webhook::new(&required(options.endpoint, "endpoint")?, login, is_raw).map(Updater::Webhook)
            }
            "cloudflare" => {
                let token = required(options.api_token, "api_token")?;
                Cloudflare::new(&token, options.zone_id, options.endpoint.as_deref()).map(Updater::Cloudflare)
            }
            "route53" => {
                let key = match (
                    options.access_key_id.as_deref(),
                    options.secret_access_key.as_deref(),
                ) {
                    (None, None) => None,
                    (id, secret) => Some((
                        required(id, "access_key_id")?.trim(),
                        required(secret, "secret_access_key")?.trim(),
                    )),
                };
                let access = Access {
                    key,
                    role_arn: options.assume_role_arn,
                    endpoint: options.endpoint,
                };
                Ok(Updater::Route53(Box::new(Route53::new(
                    access,
                    options.zone_id,
                    tasks,
                )?)))
            }
            other => Err(format!("dns_01.provider {other} is not supported")),
        }
    }
}

fn required<T>(value: Option<T>, name: &str) -> Result<T, String> {
    value.ok_or_else(|| format!("dns_01.{name} is missing"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use troop_plugins_testing::TestTasks;

    #[test]
    fn a_password_without_a_user_name_is_named_and_not_dropped() {
        let options = json!({"provider": "httpreq", "endpoint": "http://hook.test", "password": "secret"});
        let made = Updater::new(
            serde_json::from_value(options).unwrap(),
            Egress::Any,
            &TestTasks::shared(),
        );
        assert_eq!(made.err().as_deref(), Some("dns_01.username is missing"));
    }
}
