//! The common part of the plugins that limit rates: periods and windows, counters, `limit_by`, `policy` and their
//! schema fields.

pub mod admission;
pub mod cluster_counters;
pub mod counter_sync;
pub mod counters;
mod dirty_rows;
mod eviction;
pub mod first_sync;
pub mod identifiers;
pub mod naming;
pub mod pending_counts;
pub mod period;
pub mod redis_counts;
mod redis_totals;
pub mod window;
pub mod window_counters;
pub mod window_fields;

use crate::config::{flag, named_header};
use counters::{Counters, Key};
use eviction::Tag;
use http::{HeaderName, HeaderValue};
use naming::{Lasting, Naming, Plan};
use period::Period;
use serde::Deserialize;
use serde_json::Value;
use siphasher::sip::SipHasher13;
use std::{borrow::Borrow, fmt, hash::Hasher, io::Write as _, ops::Deref};
use troop_ledger::quotas::QuotaCount;
use troop_plugin_api::{Edits, Exchange, Misconfigured, Scope, Setup};
use troop_schema::{Bound, Field, Hazard, TrafficEffect, typedef};
use troop_stdx::{CLIENT_PREFIX, Network};
use uuid::Uuid;

pub use troop_ledger::quotas::Callers;

/// The property of a request that is used as the key of its rate limit counter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LimitBy {
    Consumer,
    Credential,
    Address,
    Service,
    Header(HeaderName),
    Path(String),
    /// All requests are counted together under this id, which is that of the plugin instance's consumer group.
    Group(String),
}

/// Says which addresses count as one client.
#[derive(Clone, Copy, Deserialize)]
pub struct Clients {
    pub ipv6_prefix: Option<u8>,
}

impl Clients {
    /// Reads the field without the schema. The field is usually absent, and building the schema for its default takes
    /// longer than all the rest of configuring an instance.
    pub fn of(setup: &Setup<'_>) -> Result<Self, Misconfigured> {
        crate::config::read_part(setup.config)
    }

    /// The field declares no default, so that a written 64 is stored. Nodes below feature level 10 need it.
    pub fn field() -> (&'static str, Field) {
        let field = Field::integer().between(16, 128).unlisted().describe(
            "IPv6 addresses that agree in this many leading bits share one counter. If null, the length is 64, because \
             a client usually gets a whole /64. With 128, each address has its own counter.",
        );
        ("ipv6_prefix", field)
    }

    fn identifier(self, exchange: &Exchange<'_>) -> Identifier<'static> {
        let address = exchange.info.client.address;
        match address.ip() {
            Some(ip) if ip.is_ipv6() => {
                let prefix = self.ipv6_prefix.unwrap_or(CLIENT_PREFIX);
                Identifier::written(Network::of_client(ip, prefix).bounds().0)
            }
            _ => Identifier::written(address),
        }
    }
}

impl LimitBy {
    /// Parses the setting. `name` is the value of the plugin's `limit_by` or `identifier` field.
    pub fn new(
        name: Option<&str>,
        header_name: Option<&str>,
        path: Option<&str>,
    ) -> Result<Self, Misconfigured> {
        Ok(match name {
            Some("credential") => LimitBy::Credential,
            Some("ip") => LimitBy::Address,
            Some("service") => LimitBy::Service,
            Some("header") => LimitBy::Header(named_header("header_name", header_name.unwrap_or_default())?),
            Some("path") => LimitBy::Path(path.unwrap_or_default().to_owned()),
            _ => LimitBy::Consumer,
        })
    }

    /// Whether the key names a customer.
    pub fn is_by_customer(&self) -> bool {
        matches!(self, LimitBy::Consumer | LimitBy::Credential)
    }

    /// Returns whether a client could have chosen the key under which this request is counted.
    pub fn callers(&self, exchange: &Exchange<'_>) -> Callers {
        let is_known = match self {
            LimitBy::Address | LimitBy::Header(_) => false,
            LimitBy::Consumer => exchange.caller().consumer_key().is_some(),
            LimitBy::Credential => exchange.caller().credential_key().is_some(),
            LimitBy::Service => exchange.info.service.is_some(),
            LimitBy::Group(_) => true,
            LimitBy::Path(path) => is_path(exchange.request.raw_path(), path),
        };
        if is_known {
            Callers::Known
        } else {
            Callers::Anybody
        }
    }

    /// Returns the key under which the request is counted. Kong: if the request lacks the configured property, the
    /// client's address is used.
    pub fn identifier<'a>(&'a self, exchange: &'a Exchange<'_>, clients: Clients) -> Identifier<'a> {
        let found = match self {
            LimitBy::Address => None,
            LimitBy::Consumer => exchange.caller().consumer_key(),
            LimitBy::Credential => exchange.caller().credential_key(),
            LimitBy::Service => {
                if let Some(service) = exchange.info.service {
                    return Identifier::written(service.id.as_hyphenated());
                }
                None
            }
            LimitBy::Group(id) => Some(id.as_bytes()),
            LimitBy::Header(name) => exchange.distinguishing_header(name.as_str()),
            LimitBy::Path(path) => is_path(exchange.request.raw_path(), path).then_some(path.as_bytes()),
        };
        found.map_or_else(|| clients.identifier(exchange), Identifier::Borrowed)
    }
}

/// Whether the requested path equals the configured path. Kong: the path is normalized as for routing, so `//login`
/// cannot bypass the limit on `/login`.
fn is_path(requested: &str, path: &str) -> bool {
    requested == path || (!is_normal(requested) && typedef::normalize(requested) == path.as_bytes())
}

/// Whether the path is certainly already normalized. This quick check avoids the copy that normalization makes, and
/// nearly all paths pass it.
fn is_normal(path: &str) -> bool {
    path.starts_with('/') && !path.contains('%') && !path.contains("//") && !path.contains("/.")
}

/// The key under which a request is counted, such as a consumer id or an IP address.
pub enum Identifier<'a> {
    Borrowed(&'a [u8]),
    /// A formatted id or address in an inline buffer, with its length.
    Written([u8; IDENTIFIER_MAX_BYTES], usize),
}

/// The length of the longest formatted identifier, which is an IPv6 address with an embedded IPv4 address.
const IDENTIFIER_MAX_BYTES: usize = 45;

impl Identifier<'_> {
    fn written(value: impl fmt::Display) -> Self {
        let mut text = [0; IDENTIFIER_MAX_BYTES];
        let mut rest = text.as_mut_slice();
        write!(rest, "{value}").expect("invariant: an id or an address is short");
        let length = IDENTIFIER_MAX_BYTES - rest.len();
        Identifier::Written(text, length)
    }
}

impl Deref for Identifier<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Identifier::Borrowed(bytes) => bytes,
            Identifier::Written(text, length) => &text[..*length],
        }
    }
}

/// The configured limit for each period, from `second` to `year`.
#[derive(Deserialize)]
pub struct PeriodLimits {
    second: Option<f64>,
    minute: Option<f64>,
    hour: Option<f64>,
    day: Option<f64>,
    month: Option<f64>,
    year: Option<f64>,
}

/// The limits of one plugin instance, with one entry for each configured period.
pub struct Quota {
    allowances: Vec<Allowance>,
    /// The ledger's view of the last entries of `allowances`, which are those that it keeps.
    rules: Vec<Lasting>,
}

/// The limit for one period.
#[derive(Clone)]
pub struct Allowance {
    pub period: Period,
    pub limit: f64,
    /// The limit as a header value.
    pub limit_value: HeaderValue,
    /// The partial hash of the counter's name. Hashing a request's identifier into a copy of it completes the name.
    name: SipHasher13,
    unit: u8,
    tag: Tag,
}

impl Quota {
    pub fn new(per: &PeriodLimits, counters: &Counters, owner: &Owner<'_>) -> Self {
        let limits = [per.second, per.minute, per.hour, per.day, per.month, per.year];
        // Only this process knows the names in a table of its own, so a customer can have one name for all plans.
        let plan = match owner.is_by_customer && !counters.is_shared() {
            true => Plan::default(),
            false => owner.plan(),
        };
        let allowance = |(period, limit): (Period, Option<f64>)| {
            let limit = limit?;
            let unit = counters::unit(limit);
            Some(Allowance {
                period,
                limit,
                limit_value: to_header_value(limit),
                name: counters
                    .begin_name(|name| owner.prefix(period)(name, plan, counters.unit_in_name(unit))),
                unit,
                tag: Tag::new(owner.plugin, owner.instance).with_limit(limit, unit),
            })
        };
        let mut allowances: Vec<_> = Period::ALL
            .into_iter()
            .zip(limits)
            .filter_map(allowance)
            .collect();
        allowances.shrink_to_fit();
        let rules = allowances.iter().cloned().filter_map(|allowance| {
            let about = QuotaCount {
                plugin: owner.plugin.to_owned(),
                plugin_id: owner.instance,
                counts: if owner.limit.is_empty() {
                    "requests"
                } else {
                    owner.limit
                }
                .to_owned(),
                window: allowance.period.name().to_owned(),
                limit: allowance.limit,
                ..QuotaCount::default()
            };
            let naming = Naming {
                plan,
                is_by_customer: owner.is_by_customer,
                prefix: Box::new(owner.prefix(allowance.period)),
            };
            counters.publish(about, (naming, None), move |identifier, now_ms| {
                let key = Count::of(&allowance, identifier, now_ms / 1_000).key;
                (key.ends_s, vec![(key, 1.0)])
            })
        });
        Quota {
            rules: rules.collect(),
            allowances,
        }
    }

    /// Returns the identifier's counter for the current window of each period.
    pub fn counts<'a>(&'a self, identifier: &[u8], now_s: u64) -> impl Iterator<Item = Count<'a>> {
        let count = move |allowance| Count::of(allowance, identifier, now_s);
        self.allowances.iter().map(count)
    }

    /// Whether the ledger keeps any of the counts.
    #[inline]
    pub fn lasts(&self) -> bool {
        !self.rules.is_empty()
    }

    /// Returns the identifier's counters that the ledger keeps.
    pub fn lasting_keys(&self, identifier: &[u8], now_s: u64) -> impl Iterator<Item = (Key, &Lasting)> {
        let lasting = self.allowances.iter().rev().zip(self.rules.iter().rev());
        lasting.map(move |(allowance, rule)| (Count::of(allowance, identifier, now_s).key, rule))
    }

    /// Returns the limits, ordered from the shortest period to the longest.
    pub fn allowances(&self) -> &[Allowance] {
        &self.allowances
    }
}

/// The plugin, scope and limit that a counter belongs to. They are hashed into the counter's name.
pub struct Owner<'a> {
    pub plugin: &'static str,
    /// The id of the plugin instance. It is not part of the counter's name, so an instance that replaces another
    /// continues its counts.
    pub instance: Uuid,
    /// Kong: the route, service and consumer are those that the plugin instance is configured on, not those of the
    /// request.
    pub scope: Scope,
    pub group: Option<Uuid>,
    pub is_by_customer: bool,
    /// The name of the limit, for plugins that have several named limits.
    pub limit: &'a str,
}

impl Owner<'_> {
    fn plan(&self) -> Plan {
        Plan {
            consumer: self.scope.consumer,
            group: self.group,
        }
    }

    /// Returns the function that hashes the owner and the period into a counter's name. Each part is written explicitly,
    /// because nodes of all versions must compute the same name. Strings end with 0xff, which never occurs in UTF-8.
    fn prefix(&self, period: Period) -> impl Fn(&mut SipHasher13, Plan, u8) + Send + Sync + use<> {
        let (Scope { route, service, .. }, plugin, limit) = (self.scope, self.plugin, self.limit.to_owned());
        move |name, plan, unit| {
            // The group can take the consumer's place, because an instance is scoped to a consumer or to a group, never both.
            for id in [route, service, plan.consumer.or(plan.group)] {
                name.write(id.unwrap_or(Uuid::nil()).as_bytes());
            }
            for text in [plugin, &limit, period.name()] {
                name.write(text.as_bytes());
                name.write(&[0xff]);
            }
            if unit > 0 {
                name.write(&[0xff, unit]);
            }
        }
    }
}

/// A counter and its limit.
pub struct Count<'a> {
    pub allowance: &'a Allowance,
    pub key: Key,
}

impl<'a> Count<'a> {
    fn of(allowance: &'a Allowance, identifier: &[u8], now_s: u64) -> Self {
        let mut name = allowance.name;
        name.write(identifier);
        let period = allowance.period;
        Count {
            allowance,
            key: Key {
                name: Key::named(&name),
                window: period.start_s(now_s),
                ends_s: period.end_s(now_s),
                unit: allowance.unit,
                tag: allowance.tag,
            },
        }
    }

    /// What remains of the limit after `used`.
    pub fn left(&self, used: u64) -> f64 {
        self.allowance.limit - used as f64
    }
}

pub const ABOUT_LIMIT_BY: &str = "Property by which requests are grouped for counting. A request that lacks \
                                  this property is counted by the client's IP address.";

pub const ABOUT_POLICY: &str = "Where requests are counted: on each node (`local`), in the whole cluster (`cluster`) or in a Redis server (`redis`).";

pub fn fault_tolerant() -> Field {
    flag(true).describe(
        "Whether requests are allowed while the node cannot get the counters from Redis or from the other \
         nodes.",
    ).protects_when(false)
}

/// `description` names the headers, which differ between the plugins.
pub fn hide_client_headers(description: &'static str) -> Field {
    flag(false).describe(description)
}

/// One schema field per period.
pub fn fields() -> Vec<(&'static str, Field)> {
    let field = |period: Period| {
        let limit = Field::number().gt(0).describe(period.about_limit());
        let window_s = period.longest_s();
        let limit = limit.on_traffic(TrafficEffect::Bounds(Bound::Rate { window_s }));
        // A limit for a second is reached without delay, and no roll-out waits for that of a month or a year.
        match period {
            Period::Minute | Period::Hour | Period::Day => limit.hazard(Hazard::RateLimit { window_s }),
            Period::Second | Period::Month | Period::Year => limit,
        }
    };
    Period::ALL
        .into_iter()
        .map(|period| (period.name(), field(period)))
        .collect()
}

/// Whether a plugin with this configuration counts one of `periods` locally that is a day or longer.
pub fn is_local_quota(config: &Value, periods: &Value) -> bool {
    config["policy"] == "local"
        && ["day", "month", "year"]
            .iter()
            .any(|period| periods[period].is_number())
}

/// Validates the order of the limits. Kong: a longer period cannot have a lower limit than a shorter period. `the` is
/// the first word of the error message.
pub fn check_ascending(config: &Value, the: &str) -> Result<(), String> {
    let limits = Period::ALL
        .into_iter()
        .filter_map(|period| Some((period.name(), config.get(period.name())?.as_f64()?)));
    let limits: Vec<_> = limits.collect();
    for (at, (longer, limit)) in limits.iter().enumerate() {
        if let Some((shorter, more)) = limits[..at].iter().find(|(_, shorter)| limit < shorter) {
            return Err(format!(
                "{the} limit for {longer}({limit:.1}) cannot be lower than the limit for {shorter}({more:.1})"
            ));
        }
    }
    Ok(())
}

/// Formats a number as a header value. Integers have a fast path, because nearly all limits are integers.
pub fn to_header_value(number: f64) -> HeaderValue {
    match whole(number) {
        Some(number) => HeaderValue::from(number),
        None => troop_stdx::header_value(number.max(0.0).to_string())
            .expect("invariant: a number is a valid header value"),
    }
}

/// Sets a header to a number, formatted as by `to_header_value`. It is inlined because some callers pass constant
/// header names.
#[inline(always)]
pub fn set_number(edits: &mut Edits, name: impl Borrow<HeaderName>, number: f64) {
    match whole(number) {
        Some(number) => edits.set_number(name, number),
        None => edits.set(name, to_header_value(number)),
    }
}

/// Returns the number as an integer, or `None` if it has a fraction or is too large. Negative numbers become 0.
fn whole(number: f64) -> Option<u64> {
    let number = number.max(0.0);
    let integer = number as u64;
    (number < WHOLE_MAX && integer as f64 == number).then_some(integer)
}

/// 2^53: below it a floating point number holds every integer exactly.
const WHOLE_MAX: f64 = 9_007_199_254_740_992.0;

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn limits_are_formatted_without_needless_digits() {
        for (number, text) in [(5.0, "5"), (-1.0, "0"), (0.5, "0.5"), (1e16, "10000000000000000")] {
            assert_eq!(to_header_value(number), text);
        }
    }

    #[test]
    fn a_path_in_any_form_counts_for_its_limit() {
        for (requested, path, counts) in [
            ("/login", "/login", true),
            ("//login", "/login", true),
            ("/x/../login", "/login", true),
            ("/%6cogin", "/login", true),
            ("/login/", "/login", false),
            ("/login/.", "/login/", true),
            ("/.login", "/.login", true),
            ("/other", "/login", false),
        ] {
            assert_eq!(is_path(requested, path), counts, "{requested} {path}");
        }
    }

    #[test]
    fn a_path_that_needs_no_normalizing_stays_the_same() {
        for path in [
            "/", "/a", "/a/", "/a/b.c", "/a..b/c", "/ü", "/a?b", "//a", "/./a", "/a/..", "/%61", "a", "",
        ] {
            let is_unchanged = typedef::normalize(path) == path.as_bytes();
            assert!(is_unchanged || !is_normal(path), "{path}");
        }
    }

    #[test]
    fn a_longer_period_cannot_have_a_lower_limit() {
        assert_eq!(
            check_ascending(&json!({"second": 1, "hour": 1, "day": null}), "The"),
            Ok(())
        );
        assert_eq!(
            check_ascending(&json!({"second": 5, "minute": 1}), "The"),
            Err("The limit for minute(1.0) cannot be lower than the limit for second(5.0)".to_owned())
        );
    }
}
