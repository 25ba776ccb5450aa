//! Reads entities through the Admin API.

use serde_json::Value;
use troop_web::query::encoded;

use crate::args::Target;
use crate::error::CommandError;
use crate::http::Request;

/// The largest that the Admin API allows.
const PAGE_SIZE: usize = 1_000;
/// Ten million entities. This only ends a server that repeats its pages.
const PAGES_MAX: usize = 10_000;

/// An entity that a command is going to change or remove.
pub(crate) struct Stored {
    pub(crate) record: Value,
    pub(crate) path: String,
    /// The revision of its last change.
    pub(crate) revision: u64,
}

impl Target {
    /// The entity with this name or id in a collection such as `/routes`.
    pub(crate) fn find(&self, collection: &str, name: &str) -> Result<Option<Value>, CommandError> {
        match self.get(&member(collection, name)) {
            // An empty name leads to the collection.
            Ok(record) => Ok(Some(record).filter(|record| record["id"].is_string())),
            Err(CommandError::Refused { status: 404, .. }) => self.check_is_troop().map(|()| None),
            Err(error) => Err(error),
        }
    }

    /// The entity of the command `noun`, which must exist.
    pub(crate) fn existing(&self, noun: &str, name: &str) -> Result<Value, CommandError> {
        let found = self.find(&format!("/{noun}s"), name)?;
        found.ok_or_else(|| self.missing(noun, name))
    }

    /// The entity of the command `noun` with its revision.
    pub(crate) fn stored(&self, noun: &str, name: &str) -> Result<Stored, CommandError> {
        self.read_again(&format!("/{noun}s"), &self.existing(noun, name)?)
    }

    /// Reads the revision of an entity that was found by its name or in a list. If the entity has changed since, what
    /// the command has concluded from it may be wrong.
    pub(crate) fn read_again(&self, collection: &str, found: &Value) -> Result<Stored, CommandError> {
        let path = member(collection, id_of(found));
        let response = self.successful(Request {
            method: "GET",
            // Only a request with one of troop's own options gets an ETag.
            path: &format!("{path}?consistency=linearizable"),
            body: None,
            comment: None,
        });
        let response = match response {
            Err(CommandError::Refused { status: 404, .. }) => return Err(CommandError::ConcurrentChange),
            response => response?,
        };
        let Some(revision) = response.etag else {
            self.check_is_troop()?;
            return Err(self.unexpected("an entity has no ETag"));
        };
        let record = self.read(&response.body)?;
        if record["updated_at"] != found["updated_at"] {
            return Err(CommandError::ConcurrentChange);
        }
        Ok(Stored {
            record,
            path,
            revision,
        })
    }

    /// A similar name is looked for only in the first page, because a cluster can have millions of consumers.
    fn missing(&self, noun: &str, name: &str) -> CommandError {
        let page = self
            .get(&format!("/{noun}s?size={PAGE_SIZE}"))
            .unwrap_or_default();
        let names = page["data"].as_array().into_iter().flatten();
        let hint = match troop_stdx::nearest(name, names.map(|record| name_of(record).to_owned())) {
            Some(nearest) => format!("did you mean '{nearest}'?"),
            None => format!("`troop {noun} list` shows all"),
        };
        CommandError::Document(format!("there is no {noun} '{name}'; {hint}"))
    }

    /// Returns `None` if the document does not exist, or if the role may not read it.
    pub(crate) fn get_if_visible(&self, path: &str) -> Result<Option<Value>, CommandError> {
        match self.get(path) {
            Ok(document) => Ok(Some(document)),
            Err(CommandError::Refused {
                status: 403 | 404, ..
            }) => self.check_is_troop().map(|()| None),
            Err(error) => Err(error),
        }
    }

    /// The entities of all pages.
    pub(crate) fn all(&self, collection: &str) -> Result<Vec<Value>, CommandError> {
        let separator = if collection.contains('?') { '&' } else { '?' };
        let first = format!("{collection}{separator}size={PAGE_SIZE}");
        let (mut path, mut records) = (first.clone(), Vec::new());
        for _ in 0..PAGES_MAX {
            let mut page = self.get(&path)?;
            let data = page.get_mut("data").and_then(Value::as_array_mut);
            records.append(data.ok_or_else(|| self.unexpected("a list has no `data`"))?);
            match page["offset"].as_str() {
                Some(offset) => path = format!("{first}&offset={}", encoded(offset)),
                None => return Ok(records),
            }
        }
        Err(self.unexpected("a list does not end"))
    }
}

pub(crate) fn member(collection: &str, name: &str) -> String {
    format!("{collection}/{}", encoded(name))
}

pub(crate) fn targets_path(upstream: &str) -> String {
    member("/upstreams", upstream) + "/targets"
}

pub(crate) fn id_of(record: &Value) -> &str {
    record["id"].as_str().unwrap_or("-")
}

/// What people call the entity.
pub(crate) fn name_of(record: &Value) -> &str {
    let name = ["name", "username", "target"]
        .into_iter()
        .find_map(|field| record[field].as_str());
    name.unwrap_or_else(|| id_of(record))
}
