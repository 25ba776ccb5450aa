//! What Kong Enterprise's plugins count requests by: `identifier`, `compound_identifier` and `counter_key`.
//! For each part that a request lacks, the client's address stands.

use super::{Identifier, LimitBy};
use crate::config::{read_part, wrong};
use serde::Deserialize;
use troop_plugin_api::{Exchange, Misconfigured, PluginError};
use troop_schema::Record;
use uuid::Uuid;

/// Not every plugin has all of them.
#[derive(Deserialize)]
struct Fields {
    identifier: Option<String>,
    compound_identifier: Option<Vec<String>>,
    counter_key: Option<String>,
    header_name: Option<String>,
    path: Option<String>,
}

enum Part {
    Basic(LimitBy),
    Route,
    /// Names of the consumer instead of its id.
    Username,
    CustomId,
    /// That of the instance, or else the first one of the consumer.
    Group(Option<Uuid>),
}

pub struct Identifiers(Vec<Part>);

impl Identifiers {
    /// `group` is the consumer group that the instance is limited to.
    pub fn configure(config: &Record, group: Option<Uuid>) -> Result<Self, Misconfigured> {
        let fields: Fields = read_part(config)?;
        let single = fields.identifier.unwrap_or_else(|| "consumer".to_owned());
        let compound = fields.compound_identifier.filter(|names| !names.is_empty());
        let names = compound.unwrap_or_else(|| vec![single]);
        let (counter_key, path) = (fields.counter_key.as_deref(), fields.path.as_deref());
        let part = |name: &String| {
            Ok(match (name.as_str(), counter_key) {
                ("route", _) => Part::Route,
                ("consumer-group", _) => Part::Group(group),
                ("consumer", Some("consumer.username")) => Part::Username,
                ("consumer", Some("consumer.custom_id")) => Part::CustomId,
                ("path", _) if path.is_none() => return Err(wrong("path", "missing")),
                (name, _) => Part::Basic(LimitBy::new(Some(name), fields.header_name.as_deref(), path)?),
            })
        };
        Ok(Identifiers(names.iter().map(part).collect::<Result<_, _>>()?))
    }

    /// Whether [`Self::find`] has to be used instead of [`Self::of`].
    pub fn need_groups(&self) -> bool {
        self.0.iter().any(|part| matches!(part, Part::Group(None)))
    }

    /// # Errors
    /// The groups of the consumer cannot be read.
    pub async fn find(&self, exchange: &Exchange<'_>) -> Result<Vec<u8>, PluginError> {
        let mut first_group = None;
        if self.need_groups() {
            let groups = exchange.consumer_groups().await;
            let groups =
                groups.map_err(|error| PluginError::caused_by("consumer groups are unknown", error))?;
            first_group = groups.and_then(|groups| groups.iter().next().map(|group| group.id));
        }
        Ok(self.of(exchange, first_group, &mut Vec::new()).to_vec())
    }

    /// `joined` is the room for several parts.
    #[inline]
    pub fn of<'a>(
        &'a self,
        exchange: &'a Exchange<'_>,
        first_group: Option<Uuid>,
        joined: &'a mut Vec<u8>,
    ) -> Identifier<'a> {
        if let [only] = &self.0[..] {
            return only.identifier(exchange, first_group);
        }
        for part in &self.0 {
            // With its length: a client must not reach the counter of another by moving text between parts.
            let part = part.identifier(exchange, first_group);
            joined.extend_from_slice(itoa::Buffer::new().format(part.len()).as_bytes());
            joined.push(b':');
            joined.extend_from_slice(&part);
        }
        Identifier::Borrowed(joined)
    }
}

impl Part {
    #[inline]
    fn identifier<'a>(&'a self, exchange: &'a Exchange<'_>, first_group: Option<Uuid>) -> Identifier<'a> {
        let named = |name: Option<&'a [u8]>| match name {
            Some(name) => Identifier::Borrowed(name),
            None => LimitBy::Consumer.identifier(exchange),
        };
        let id = match self {
            Part::Basic(by) => return by.identifier(exchange),
            // The user of an authorizer must not reach the counter of a consumer with the same name.
            Part::Username => return named(exchange.identity().and(exchange.caller().username())),
            Part::CustomId => return named(exchange.caller().custom_id()),
            Part::Route => exchange.info.route.map(|route| route.id),
            Part::Group(own) => own.or(first_group),
        };
        match id {
            Some(id) => Identifier::written(id.as_hyphenated()),
            None => Identifier::written(exchange.info.client.address),
        }
    }
}
