//! The counter keys of Kong Enterprise's rate limiting plugins, from the fields `identifier`, `compound_identifier` and
//! `counter_key`.
//! The client's address replaces any part of the key that a request lacks.

use super::{Callers, Clients, Identifier, LimitBy};
use crate::config::{read_part, wrong};
use serde::Deserialize;
use troop_plugin_api::{Exchange, Misconfigured, PluginError};
use troop_schema::Record;
use uuid::Uuid;

/// The configuration fields that select the counter key. Not every plugin has all of them.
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
    /// The consumer's `username` is used instead of its id. `CustomId` does the same with `custom_id`.
    Username,
    CustomId,
    /// The consumer group of the plugin instance, or with `None` the consumer's first group.
    Group(Option<Uuid>),
}

pub struct Identifiers(Vec<Part>, Clients);

impl Identifiers {
    /// Reads the key fields from the configuration. `group` is the consumer group that the plugin instance is scoped
    /// to.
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
        Ok(Identifiers(
            names.iter().map(part).collect::<Result<_, _>>()?,
            read_part(config)?,
        ))
    }

    /// Whether the key names a customer.
    pub fn is_by_customer(&self) -> bool {
        self.0.iter().any(|part| match part {
            Part::Basic(by) => by.is_by_customer(),
            Part::Username | Part::CustomId => true,
            Part::Route | Part::Group(_) => false,
        })
    }

    /// Whether the key needs the consumer's groups, in which case [`Self::find`] must be used instead of [`Self::of`].
    pub fn need_groups(&self) -> bool {
        self.0.iter().any(|part| matches!(part, Part::Group(None)))
    }

    /// Returns whether a client could have chosen any part of a request's counter key.
    pub fn callers(&self, exchange: &Exchange<'_>) -> Callers {
        let of_part = |part: &Part| match part {
            Part::Basic(by) => by.callers(exchange),
            Part::Route | Part::Group(Some(_)) => Callers::Known,
            Part::Username | Part::CustomId | Part::Group(None) => LimitBy::Consumer.callers(exchange),
        };
        self.0
            .iter()
            .map(of_part)
            .find(|callers| *callers == Callers::Anybody)
            .unwrap_or(Callers::Known)
    }

    /// Returns the counter key of a request, after looking up the consumer's groups if they are needed.
    ///
    /// # Errors
    /// The consumer's groups cannot be read.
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

    /// Returns the counter key of a request. `joined` is the buffer in which a key with several parts is built.
    #[inline]
    pub fn of<'a>(
        &'a self,
        exchange: &'a Exchange<'_>,
        first_group: Option<Uuid>,
        joined: &'a mut Vec<u8>,
    ) -> Identifier<'a> {
        if let [only] = &self.0[..] {
            return only.identifier(exchange, first_group, self.1);
        }
        for part in &self.0 {
            // Each part is prefixed with its length, so that a client cannot hit another client's counter by moving
            // text between parts.
            let part = part.identifier(exchange, first_group, self.1);
            joined.extend_from_slice(itoa::Buffer::new().format(part.len()).as_bytes());
            joined.push(b':');
            joined.extend_from_slice(&part);
        }
        Identifier::Borrowed(joined)
    }
}

impl Part {
    #[inline]
    fn identifier<'a>(
        &'a self,
        exchange: &'a Exchange<'_>,
        first_group: Option<Uuid>,
        clients: Clients,
    ) -> Identifier<'a> {
        let named = |name: Option<&'a [u8]>| match name {
            Some(name) => Identifier::Borrowed(name),
            None => LimitBy::Consumer.identifier(exchange, clients),
        };
        let id = match self {
            Part::Basic(by) => return by.identifier(exchange, clients),
            // The name is used only for a real consumer, so that a user of an external authorizer cannot hit the
            // counter of a consumer with the same name.
            Part::Username => return named(exchange.identity().and(exchange.caller().username())),
            Part::CustomId => return named(exchange.caller().custom_id()),
            Part::Route => exchange.info.route.map(|route| route.id),
            Part::Group(instance_group) => instance_group.or(first_group),
        };
        match id {
            Some(id) => Identifier::written(id.as_hyphenated()),
            None => clients.identifier(exchange),
        }
    }
}
