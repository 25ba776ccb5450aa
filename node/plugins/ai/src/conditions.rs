//! Kong Enterprise's `match` field: conditions on the client, its request and the model, all of which must hold. A
//! condition with `partition_by` also adds the matched value to the counter key, so that each value has a separate
//! counter.

use ipnet::IpNet;
use serde::Deserialize;
use serde_json::Value;
use std::{net::IpAddr, sync::Arc};
use troop_plugin_api::{ConsumerGroup, ConsumerGroups, Exchange, Misconfigured, PluginError};
use troop_plugins_shared::config::wrong;
use troop_schema::{Field, FieldError, Masking, typedef};

const KINDS: [&str; 7] = [
    "consumer",
    "consumer_group",
    "header",
    "ip",
    "model",
    "path",
    "provider",
];

/// Returns the schema of the `match` field. If `partitions` is set, conditions accept `partition_by`.
pub(crate) fn field(partitions: bool) -> Field {
    let mut fields = vec![
        (
            "type",
            Field::string()
                .required()
                .one_of(KINDS)
                .describe("Property of the request that the condition tests."),
        ),
        (
            "key",
            Field::string().masked(Masking::Whole).describe(
                "What is compared with `values`. For the type `header`, give the name of the header. For \
                 `consumer`, give `id`, `username` or `custom_id`. For `consumer_group`, give `id` or \
                 `name`. If null, `values` may contain both ids and names of consumers or groups.",
            ),
        ),
        (
            "values",
            Field::array(Field::string()).masked(Masking::Whole).describe(
                "The condition is met if the request property selected by `type` has one of these values. \
                 For the type `ip`, a value can be a CIDR range. For the type `path`, a value also matches \
                 all paths below it. If null, any value matches.",
            ),
        ),
    ];
    if partitions {
        let partition_by = Field::boolean().default(false);
        fields.push((
            "partition_by",
            partition_by.describe(
                "Whether there is a separate counter for each value of the property that `type` selects. For \
                 example, with the type `model`, each model has its own counter.",
            ),
        ));
    }
    Field::array(Field::record(fields).custom(check))
}

fn check(condition: &Value) -> Result<(), FieldError> {
    // If a field has the wrong type, the validation of that field reports the error.
    match ConditionOptions::deserialize(condition) {
        Ok(options) => Condition::new(&options).map(drop).map_err(FieldError::from),
        Err(_) => Ok(()),
    }
}

#[derive(Deserialize)]
pub(crate) struct ConditionOptions {
    #[serde(rename = "type")]
    kind: String,
    key: Option<String>,
    values: Option<Vec<String>>,
    partition_by: Option<bool>,
}

enum Subject {
    /// Matches the consumer by the named field, or by id and username if the name is `None`.
    Consumer(Option<String>),
    Group(Option<String>),
    Header(String),
    Address(Vec<IpNet>),
    Path,
    Model,
    Provider,
}

struct Condition {
    subject: Subject,
    /// The accepted values. An empty list accepts any value.
    values: Vec<String>,
    partitions: bool,
}

#[derive(Default)]
pub(crate) struct Conditions(Vec<Condition>);

impl Conditions {
    pub fn new(options: Option<&[ConditionOptions]>) -> Result<Self, Misconfigured> {
        let conditions = options.unwrap_or_default().iter().map(Condition::new);
        let conditions = conditions.collect::<Result<_, _>>();
        conditions
            .map(Conditions)
            .map_err(|reason| wrong("match", reason))
    }

    pub fn of_provider(name: &str) -> Self {
        Conditions(vec![Condition {
            subject: Subject::Provider,
            values: vec![name.to_owned()],
            partitions: false,
        }])
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn need_groups(&self) -> bool {
        self.0
            .iter()
            .any(|condition| matches!(condition.subject, Subject::Group(_)))
    }

    pub fn need_model(&self) -> bool {
        self.0
            .iter()
            .any(|condition| matches!(condition.subject, Subject::Model))
    }

    /// Evaluates the conditions on the client and the request. If they all hold, returns the counter key made of their
    /// `partition_by` values.
    pub fn hold_for_request(&self, exchange: &Exchange<'_>, groups: &ConsumerGroups) -> Option<Vec<u8>> {
        let mut partition = Vec::new();
        for condition in &self.0 {
            if !matches!(condition.subject, Subject::Model | Subject::Provider) {
                condition.add(&condition.find(exchange, groups)?, &mut partition);
            }
        }
        Some(partition)
    }

    /// Evaluates the conditions on the provider and the model. If they all hold, returns the remaining part of the
    /// counter key, made of their `partition_by` values.
    pub fn hold_for_model(&self, provider: &str, model: &str) -> Option<Vec<u8>> {
        let mut partition = Vec::new();
        for condition in &self.0 {
            let value = match condition.subject {
                Subject::Model => model.as_bytes(),
                Subject::Provider => provider.as_bytes(),
                _ => continue,
            };
            condition.add(condition.takes(value).then_some(value)?, &mut partition);
        }
        Some(partition)
    }

    /// Returns whether a consumer group condition matches this group, or there is no such condition.
    pub fn include(&self, group: &ConsumerGroup) -> bool {
        let mut on_groups = self
            .0
            .iter()
            .filter(|condition| matches!(condition.subject, Subject::Group(_)));
        !self.need_groups() || on_groups.any(|condition| condition.takes_group(group))
    }
}

/// Returns the client's consumer groups, or an empty set if `are_needed` is false.
///
/// # Errors
/// Fails if the groups cannot be read.
pub(crate) async fn groups(
    exchange: &Exchange<'_>,
    are_needed: bool,
) -> Result<Arc<ConsumerGroups>, PluginError> {
    if !are_needed {
        return Ok(Arc::default());
    }
    let groups = exchange.consumer_groups().await;
    let groups = groups.map_err(|error| PluginError::caused_by("consumer groups are unknown", error))?;
    Ok(groups.unwrap_or_default())
}

impl Condition {
    fn new(options: &ConditionOptions) -> Result<Self, &'static str> {
        let values = options.values.clone().unwrap_or_default();
        let range = |text: &String| {
            text.parse()
                .or_else(|_| text.parse::<IpAddr>().map(IpNet::from))
                .ok()
        };
        let subject = match (options.kind.as_str(), options.key.as_deref()) {
            ("consumer", None | Some("id" | "username" | "custom_id")) => {
                Subject::Consumer(options.key.clone())
            }
            ("consumer", _) => return Err("the key of a consumer is id, username or custom_id"),
            ("consumer_group", None | Some("id" | "name")) => Subject::Group(options.key.clone()),
            ("consumer_group", _) => return Err("the key of a consumer group is id or name"),
            ("header", Some(name)) => Subject::Header(name.to_ascii_lowercase()),
            ("header", None) => return Err("a header needs its name as key"),
            ("ip", _) => {
                let ranges = values.iter().map(range).collect::<Option<_>>();
                Subject::Address(ranges.ok_or("a value is neither an address nor a range")?)
            }
            ("path", _) => Subject::Path,
            ("model", _) => Subject::Model,
            ("provider", _) => Subject::Provider,
            _ => return Err("unknown type"),
        };
        Ok(Condition {
            subject,
            values,
            partitions: options.partition_by == Some(true),
        })
    }

    fn takes(&self, value: &[u8]) -> bool {
        self.values.is_empty() || self.values.iter().any(|listed| listed.as_bytes() == value)
    }

    fn takes_group(&self, group: &ConsumerGroup) -> bool {
        let Subject::Group(key) = &self.subject else {
            return false;
        };
        let has = |field: &str, value: &str| {
            key.as_deref().is_none_or(|key| key == field) && self.takes(value.as_bytes())
        };
        has("name", &group.name) || has("id", &group.id.to_string())
    }

    /// Returns the request's value that satisfies this condition, or `None` if the condition does not hold.
    fn find(&self, exchange: &Exchange<'_>, groups: &ConsumerGroups) -> Option<Vec<u8>> {
        match &self.subject {
            Subject::Consumer(key) => {
                let caller = exchange.caller();
                let (id, username) = (caller.consumer_key(), caller.username());
                // A script may authenticate a client without giving it an id. Consumer limits must still apply to that
                // client.
                let id = id.or(exchange.identity().map(|_| b"".as_slice()));
                let names = match key.as_deref() {
                    None => [id, username],
                    Some("id") => [id, None],
                    Some("username") => [username, None],
                    Some(_) => [caller.custom_id(), None],
                };
                let mut names = names.into_iter().flatten();
                names.find(|name| self.takes(name)).map(<[u8]>::to_vec)
            }
            Subject::Group(_) => {
                let group = groups.iter().find(|group| self.takes_group(group))?;
                Some(group.id.to_string().into_bytes())
            }
            Subject::Header(name) => {
                let mut found = None;
                exchange.request.each_header(name, &mut |value| {
                    if found.is_none() && self.takes(value) {
                        found = Some(value.to_vec());
                    }
                });
                found
            }
            Subject::Address(ranges) => {
                let address = exchange.info.client.address;
                let is_within = |ip: IpAddr| ranges.iter().any(|range| range.contains(&ip));
                (ranges.is_empty() || address.ip().is_some_and(is_within))
                    .then(|| address.to_string().into_bytes())
            }
            // Normalize the path as the router does, so that `//chat` cannot evade a condition on `/chat`.
            Subject::Path => {
                let path = typedef::normalize(exchange.request.raw_path());
                let is_above = |listed: &&String| {
                    let rest = path.strip_prefix(listed.trim_end_matches('/').as_bytes());
                    matches!(rest, Some([] | [b'/', ..]))
                };
                let found = self
                    .values
                    .iter()
                    .find(is_above)
                    .map(|listed| listed.clone().into_bytes());
                found.or(self.values.is_empty().then_some(path))
            }
            Subject::Model | Subject::Provider => None,
        }
    }

    /// Appends a value to the counter key. The value is length-prefixed, so that a client cannot reach another client's
    /// counter by shifting text between adjacent values.
    fn add(&self, value: &[u8], partition: &mut Vec<u8>) {
        if self.partitions {
            partition.extend_from_slice(format!("{}:", value.len()).as_bytes());
            partition.extend_from_slice(value);
        }
    }
}
