//! Reads entities through the Admin API.

use std::collections::{BTreeSet, HashMap};
use std::ops::ControlFlow;

use serde_json::Value;
use troop_web::query::encoded;

use crate::args::Target;
use crate::error::CommandError;
use crate::http::Request;

/// The page size for lists, which is the largest that the Admin API allows.
const PAGE_SIZE: usize = 1_000;
/// The maximum number of pages in a list, which allows ten million entities. It only protects against a server that
/// repeats its pages.
const PAGES_MAX: usize = 10_000;

/// An entity that a command has read in order to change or remove it, with its Admin API path and its revision.
pub(crate) struct Stored {
    pub(crate) record: Value,
    pub(crate) path: String,
    /// The revision at which the entity was last changed.
    pub(crate) revision: u64,
}

/// Up to this number of entities, reading each takes less time than listing a collection of some thousands.
const SINGLE_READS_MAX: usize = 100;

/// A question to `GET /troop/lookup`, which finds the entities that are related to one entity.
#[derive(Clone, Copy)]
pub(crate) enum Lookup<'a> {
    /// The routes that use the service with this name or id.
    RoutesOf(&'a str),
    /// The routes that may match a host of the route with this id, other than routes without hosts.
    RoutesSharingHosts(&'a str),
    RoutesWithoutHost,
    /// The services that use the upstream with this name.
    ServicesOf(&'a str),
    /// The plugin instances whose configuration mentions the upstream with this name.
    PluginsNaming(&'a str),
    InstancesOf(&'a str),
    GlobalPlugins,
}

impl Lookup<'_> {
    pub(crate) fn path(self) -> String {
        let (name, value) = match self {
            Lookup::RoutesOf(service) => ("routes_of", service),
            Lookup::RoutesSharingHosts(route) => ("routes_sharing_hosts", route),
            Lookup::RoutesWithoutHost => ("routes_without_host", "1"),
            Lookup::ServicesOf(upstream) => ("services_of", upstream),
            Lookup::PluginsNaming(upstream) => ("plugins_naming", upstream),
            Lookup::InstancesOf(plugin) => ("instances_of", plugin),
            Lookup::GlobalPlugins => ("global_plugins", "1"),
        };
        with_query("/troop/lookup", &[(name, Some(value))])
    }
}

impl Target {
    /// The entity with this name or id in a collection such as `/routes`.
    pub(crate) fn find(&self, collection: &str, name: &str) -> Result<Option<Value>, CommandError> {
        let found = match collection {
            // Kong: a group comes wrapped in an object, by default together with all its consumers.
            "/consumer_groups" => self
                .get(&(member(collection, name) + "?list_consumers=false"))
                .map(|wrapped| wrapped["consumer_group"].clone()),
            _ => self.get(&member(collection, name)),
        };
        match found {
            // An empty name makes the request return the whole collection, which has no `id`.
            Ok(record) => Ok(Some(record).filter(|record| record["id"].is_string())),
            Err(CommandError::Refused { status: 404, .. }) => self.check_is_troop().map(|()| None),
            Err(error) => Err(error),
        }
    }

    /// Fetches an entity by name or id, and fails with a hint if it does not exist. `noun` is its type in the singular,
    /// such as `route`.
    pub(crate) fn existing(&self, noun: &str, name: &str) -> Result<Value, CommandError> {
        let found = self.find(&format!("/{noun}s"), name)?;
        found.ok_or_else(|| self.missing(noun, name))
    }

    /// Fetches an entity by name or id, together with its revision. `noun` is its type in the singular, such as
    /// `route`.
    pub(crate) fn stored(&self, noun: &str, name: &str) -> Result<Stored, CommandError> {
        self.read_again(&format!("/{noun}s"), &self.existing(noun, name)?)
    }

    /// Fetches an entity again, this time with its revision, for a conditional write. Fails with `ConcurrentChange` if
    /// the entity has changed since `found` was read, because the command's decisions may then be stale.
    pub(crate) fn read_again(&self, collection: &str, found: &Value) -> Result<Stored, CommandError> {
        let path = member(collection, id_of(found));
        let response = self.successful(Request {
            method: "GET",
            // The node sends an ETag only if the request has a troop-specific option, such as `consistency`.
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

    /// Builds the "not found" error, suggesting a similar name. Only the first page is searched, because a cluster can
    /// have millions of consumers.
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

    /// Sends a GET request. Returns `None` if the resource does not exist, or if the caller's role may not read it.
    pub(crate) fn get_if_visible(&self, path: &str) -> Result<Option<Value>, CommandError> {
        match self.get(path) {
            Ok(document) => Ok(Some(document)),
            Err(CommandError::Refused {
                status: 403 | 404, ..
            }) => self.check_is_troop().map(|()| None),
            Err(error) => Err(error),
        }
    }

    /// Returns the names of the entities of a collection that have these ids, by id. A few are fetched one by one, so
    /// that naming them costs the same in a large cluster as in a small one. Those that do not exist are left out.
    pub(crate) fn names(
        &self,
        collection: &str,
        ids: &BTreeSet<String>,
    ) -> Result<HashMap<String, String>, CommandError> {
        let mut names = HashMap::new();
        let mut add = |record: &Value| names.insert(id_of(record).to_owned(), name_of(record).to_owned());
        // A cluster can have millions of consumers, so they are never listed.
        if ids.len() > SINGLE_READS_MAX && collection != "/consumers" {
            self.each_page(collection, |page| {
                for record in page.iter().filter(|record| ids.contains(id_of(record))) {
                    add(record);
                }
                Ok(())
            })?;
        } else {
            for id in ids {
                if let Some(record) = self.find(collection, id)? {
                    add(&record);
                }
            }
        }
        Ok(names)
    }

    /// Returns the entities that answer a question and that `keeps` accepts.
    pub(crate) fn related(
        &self,
        lookup: Lookup<'_>,
        keeps: impl Fn(&Value) -> bool,
    ) -> Result<Vec<Value>, CommandError> {
        let mut found = Vec::new();
        self.look_up(lookup, |page| {
            found.extend(page.into_iter().filter(&keeps));
            ControlFlow::Continue(())
        })?;
        Ok(found)
    }

    /// Returns the first entity that answers a question and that `keeps` accepts.
    pub(crate) fn first_related(
        &self,
        lookup: Lookup<'_>,
        keeps: impl Fn(&Value) -> bool,
    ) -> Result<Option<Value>, CommandError> {
        let mut found = None;
        self.look_up(lookup, |page| {
            found = page.into_iter().find(&keeps);
            match found {
                Some(_) => ControlFlow::Break(()),
                None => ControlFlow::Continue(()),
            }
        })?;
        Ok(found)
    }

    /// Passes the answers to a question to `take`, a page at a time, until `take` breaks.
    pub(crate) fn look_up(
        &self,
        lookup: Lookup<'_>,
        mut take: impl FnMut(Vec<Value>) -> ControlFlow<()>,
    ) -> Result<(), CommandError> {
        self.pages(&lookup.path(), &mut |page| Ok(take(page)))
    }

    /// Fetches all pages of a collection and returns its entities. For a collection that grows with the cluster, use
    /// [`Target::each_page`] and keep only what is needed.
    pub(crate) fn all(&self, collection: &str) -> Result<Vec<Value>, CommandError> {
        let mut records = Vec::new();
        self.each_page(collection, |page| {
            records.extend(page);
            Ok(())
        })?;
        Ok(records)
    }

    pub(crate) fn each_page(
        &self,
        collection: &str,
        mut take: impl FnMut(Vec<Value>) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        self.pages(collection, &mut |page| take(page).map(ControlFlow::Continue))
    }

    fn pages(
        &self,
        collection: &str,
        take: &mut dyn FnMut(Vec<Value>) -> Result<ControlFlow<()>, CommandError>,
    ) -> Result<(), CommandError> {
        let separator = if collection.contains('?') { '&' } else { '?' };
        let first = format!("{collection}{separator}size={PAGE_SIZE}");
        let mut path = first.clone();
        for _ in 0..PAGES_MAX {
            let mut page = self.get(&path)?;
            let data = page.get_mut("data").and_then(Value::as_array_mut);
            let data = data.ok_or_else(|| self.unexpected("a list has no `data`"))?;
            match (take(std::mem::take(data))?, page["offset"].as_str()) {
                (ControlFlow::Continue(()), Some(offset)) => {
                    path = format!("{first}&offset={}", encoded(offset))
                }
                _ => return Ok(()),
            }
        }
        Err(self.unexpected("a list does not end"))
    }
}

pub(crate) fn member(collection: &str, name: &str) -> String {
    format!("{collection}/{}", encoded(name))
}

/// Returns a path with those of the query arguments that have a value.
pub(crate) fn with_query(path: &str, arguments: &[(&str, Option<&str>)]) -> String {
    let encoded = |value| percent_encoding::utf8_percent_encode(value, percent_encoding::NON_ALPHANUMERIC);
    let pairs = arguments
        .iter()
        .filter_map(|&(name, value)| Some(format!("{name}={}", encoded(value?))));
    format!("{path}?{}", Vec::from_iter(pairs).join("&"))
}

pub(crate) fn targets_path(upstream: &str) -> String {
    member("/upstreams", upstream) + "/targets"
}

pub(crate) fn id_of(record: &Value) -> &str {
    record["id"].as_str().unwrap_or("-")
}

/// Returns the entity's display name: its `name`, `username` or `target`, or else its id.
pub(crate) fn name_of(record: &Value) -> &str {
    let name = ["name", "username", "target"]
        .into_iter()
        .find_map(|field| record[field].as_str());
    name.unwrap_or_else(|| id_of(record))
}
