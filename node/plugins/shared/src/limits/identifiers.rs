//! What Kong Enterprise's plugins count requests by: `identifier`, `compound_identifier` and `counter_key`.
//! For each part that a request lacks, the client's address stands.

use super::{Identifier, LimitBy};
use crate::config::{Config, wrong};
use http::HeaderValue;
use troop_plugin_api::{Consumer, Exchange, Misconfigured, PluginError};
use uuid::Uuid;

enum Part {
    Basic(LimitBy),
    Route,
    /// A name of the consumer instead of its id.
    Name(fn(&Consumer) -> Option<&HeaderValue>),
    /// That of the instance, or else the first one of the consumer.
    Group(Option<Uuid>),
}

pub struct Identifiers(Vec<Part>);

impl Identifiers {
    /// `group` is the consumer group that the instance is limited to.
    pub fn configure(config: &Config<'_>, group: Option<Uuid>) -> Result<Self, Misconfigured> {
        let compound = match config.if_present("compound_identifier") {
            Some(config) => config.optional_strings("compound_identifier")?,
            None => None,
        };
        let single = || vec![config.text("identifier").unwrap_or("consumer").to_owned()];
        let names = compound.filter(|names| !names.is_empty()).unwrap_or_else(single);
        let counter_key = config
            .if_present("counter_key")
            .and_then(|config| config.text("counter_key"));
        let part = |name: &String| {
            Ok(match (name.as_str(), counter_key) {
                ("route", _) => Part::Route,
                ("consumer-group", _) => Part::Group(group),
                ("consumer", Some("consumer.username")) => Part::Name(|consumer| consumer.username.as_ref()),
                ("consumer", Some("consumer.custom_id")) => {
                    Part::Name(|consumer| consumer.custom_id.as_ref())
                }
                ("path", _) if config.text("path").is_none() => return Err(wrong("path", "missing")),
                (name, _) => Part::Basic(LimitBy::named(Some(name), config)?),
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
        let id = match self {
            Part::Basic(by) => return by.identifier(exchange),
            Part::Name(name) => {
                return match exchange.identity().and_then(|identity| name(&identity.consumer)) {
                    Some(name) => Identifier::Borrowed(name.as_bytes()),
                    None => LimitBy::Consumer.identifier(exchange),
                };
            }
            Part::Route => exchange.info.route.map(|route| route.id),
            Part::Group(own) => own.or(first_group),
        };
        match id {
            Some(id) => Identifier::written(id.as_hyphenated()),
            None => Identifier::written(exchange.info.client.address),
        }
    }
}
