//! A client for a Kong-compatible Admin API, which is either the source or the destination of an import. Lists are read
//! page by page. Nested entities, such as targets, are listed separately for each parent.

use super::{
    kong_2, paging,
    retries::with_retries,
    source::{self, ImportSource, Listing, Page},
};
use crate::{
    args::Target,
    client::{message_of, no_source},
    connect::{AdminAddress, TlsArgs},
    error::CommandError,
    http::{NoResponse, Request, Response, ask_for},
};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};
use troop_schema::{Entity, MEMBERSHIPS, Record, Registry};
use troop_settings::Secret;
use troop_web::query::encoded;
use uuid::Uuid;

/// The maximum size of a response, which allows for a page of entities of 128 KiB each. A larger response does not come
/// from a Kong.
const RESPONSE_MAX_BYTES: usize = 64 << 20;

/// The maximum length of an error message from the source. The address may belong to some other server, which sends
/// whole web pages as errors.
const MESSAGE_MAX_CHARS: usize = 200;

/// The number of entities per page. Kong allows up to 1,000, but half of that keeps a page of certificates below the
/// response size limit.
const PAGE_SIZE: usize = 500;

/// Admin API collections of other Kong editions. They are probed explicitly, because a Kong may not list its endpoints.
const FOREIGN_COLLECTIONS: [&str; 10] = [
    "/rbac/users",
    "/rbac/roles",
    "/workspaces",
    "/licenses",
    "/event-hooks",
    "/partials",
    "/groups",
    "/developers",
    "/applications",
    "/files",
];

/// The path of an endless event stream, which must not be read as a collection.
const EVENT_STREAM: &str = "/events";

pub(super) fn has_collection(entity: &Entity) -> bool {
    entity.has_endpoints()
}

pub(super) fn has_tag(record: &Record, tags: &[String]) -> bool {
    let record_tags = record.get("tags").and_then(Value::as_array);
    tags.iter()
        .all(|tag| record_tags.is_some_and(|record_tags| record_tags.iter().any(|has| has == tag)))
}

/// The Admin API of this process, as a function from method, path and JSON body to status and body. It is called from
/// several threads, and may block.
pub type LocalAdminApi = Box<dyn Fn(&str, &str, Option<&str>) -> (u16, Vec<u8>) + Send + Sync>;

enum Transport {
    Source {
        address: AdminAddress,
        tls_args: TlsArgs,
        timeout: Duration,
    },
    Target(Target),
    Local(LocalAdminApi),
}

pub(super) struct KongApi {
    /// The name of this Admin API in error messages and in the report.
    name: String,
    transport: Transport,
    /// The deadline after which no more requests are sent.
    end: Option<Instant>,
}

type Visit<'v> = dyn FnMut(Vec<Record>) -> Result<(), CommandError> + 'v;

impl KongApi {
    /// Creates a client for the Kong to import from. `token` is its Admin API token, if it requires one.
    pub(super) fn source(
        url: &str,
        address: &AdminAddress,
        token: Option<&Secret>,
        timeout: Duration,
    ) -> Self {
        KongApi {
            name: url.to_owned(),
            transport: Transport::Source {
                address: address.clone(),
                tls_args: TlsArgs {
                    admin_token: token.cloned(),
                    ..TlsArgs::default()
                },
                timeout,
            },
            end: None,
        }
    }

    pub(super) fn target(target: &Target) -> Self {
        KongApi {
            name: target.admin().to_string(),
            transport: Transport::Target(target.clone()),
            end: None,
        }
    }

    pub(super) fn local(api: LocalAdminApi) -> Self {
        KongApi {
            name: "this process".to_owned(),
            transport: Transport::Local(api),
            end: None,
        }
    }

    /// Sets a deadline, after which requests fail with [`CommandError::OutOfTime`].
    pub(super) fn until(self, end: Instant) -> Self {
        KongApi {
            end: Some(end),
            ..self
        }
    }

    /// The schema of a plugin, if the node has the plugin.
    pub(super) fn plugin_schema(&self, name: &str) -> Result<Option<Value>, CommandError> {
        let response = self.get_with_retries(&format!("/schemas/plugins/{}", encoded(name)))?;
        match response.status {
            404 => Ok(None),
            _ => self.read(response).map(Some),
        }
    }

    /// Returns, for each plugin, the modules and functions that its code uses but the node lacks. The map is empty if
    /// the token may not read this information.
    pub(super) fn missing_for_plugins(
        &self,
    ) -> Result<std::collections::BTreeMap<String, Vec<String>>, CommandError> {
        let response = self.get_with_retries("/troop/plugins")?;
        let list = serde_json::from_slice::<troop_api_types::plugins::PluginList>(&response.body);
        Ok(list.map(|list| list.missing).unwrap_or_default())
    }

    /// Returns the server's Kong version. The request is not retried, so that a wrong address is reported immediately.
    pub(super) fn version(&self) -> Result<String, CommandError> {
        self.version_in(self.get("/")?)
    }

    fn version_in(&self, response: Response) -> Result<String, CommandError> {
        let root = self.read(response)?;
        let version = root.get("version").and_then(Value::as_str);
        version
            .map(str::to_owned)
            .ok_or_else(|| self.unexpected("GET / shows no version"))
    }

    pub(super) fn each_collection(
        &self,
        registry: &Registry,
        entity: &Entity,
        visit: &mut Visit<'_>,
    ) -> Result<Listing, CommandError> {
        if entity.is_top_level() {
            return self.each_page_of(&format!("/{}", entity.admin_path()), visit);
        }
        let parents = entity
            .foreigns()
            .filter_map(|foreign| registry.entity(foreign.reference));
        let mut listing = Listing::Complete;
        for parent in parents.filter(|parent| parent.is_top_level()) {
            let mut ids = Vec::new();
            let of_parents = self.each_page_of(&format!("/{}", parent.admin_path()), &mut |records| {
                ids.extend(
                    records
                        .iter()
                        .filter_map(|record| Some(record.get("id")?.as_str()?.to_owned())),
                );
                Ok(())
            })?;
            listing = listing.max(of_parents);
            for id in ids {
                let of_children = self.each_page_of(
                    &format!("/{}/{id}/{}", parent.admin_path(), entity.nested_path()),
                    visit,
                )?;
                listing = listing.max(of_children);
            }
        }
        Ok(listing)
    }

    /// Reads the consumer group memberships. Kong has no list of memberships, so they are built from the consumers of
    /// each group.
    fn each_page_of_members(
        &self,
        memberships: &Entity,
        visit: &mut Visit<'_>,
    ) -> Result<Listing, CommandError> {
        let mut groups = Vec::new();
        let mut listing = self.each_page_of("/consumer_groups", &mut |records| {
            groups.extend(
                records
                    .iter()
                    .filter_map(|group| Some(group.get("id")?.as_str()?.to_owned())),
            );
            Ok(())
        })?;
        for group in groups {
            let membership = |consumer: &Record| {
                let ends = [
                    ("consumer_group", json!({ "id": group })),
                    ("consumer", json!({ "id": consumer.get("id") })),
                ];
                let mut record: Record = ends
                    .into_iter()
                    .map(|(field, end)| (field.to_owned(), end))
                    .collect();
                let id = memberships.id_of_key(&record).unwrap_or_default();
                record.insert("id".to_owned(), id.to_string().into());
                record
            };
            let of_members = self.each_page_of(
                &format!("/consumer_groups/{}/consumers", encoded(&group)),
                &mut |consumers| visit(consumers.iter().map(membership).collect()),
            )?;
            listing = listing.max(of_members);
        }
        Ok(listing)
    }

    /// Calls `visit` for each page of a collection. A 404 for the first page means that this Kong does not have the
    /// collection. A failure on a later page is an error.
    pub(super) fn each_page_of(&self, path: &str, visit: &mut Visit<'_>) -> Result<Listing, CommandError> {
        let mut offset = None::<String>;
        loop {
            let start = offset
                .as_deref()
                .map(|offset| format!("&offset={}", encoded(offset)));
            let path = format!("{path}?size={PAGE_SIZE}{}", start.unwrap_or_default());
            let response = self.get_with_retries(&path)?;
            if response.status == 404 && offset.is_none() {
                return Ok(Listing::Missing);
            }
            let page = self.read(response)?;
            let unexpected = |reason| self.unexpected(&format!("GET {path} {reason}"));
            visit(paging::rows(&page).map_err(unexpected)?)?;
            offset = paging::next_offset(&page, offset.as_deref()).map_err(unexpected)?;
            if offset.is_none() {
                return Ok(Listing::Complete);
            }
        }
    }

    pub(super) fn has_any(&self, path: &str) -> Result<bool, CommandError> {
        let page = self.read(self.get_with_retries(&format!("{path}?size=1"))?)?;
        Ok(page["data"].get(0).is_some())
    }

    /// Sends a `POST` request, with retries.
    pub(super) fn post(&self, path: &str, body: &Value) -> Result<Response, CommandError> {
        let body = body.to_string();
        with_retries(|_| {
            self.ask(Request {
                method: "POST",
                path,
                body: Some(&body),
                comment: None,
            })
        })
    }

    /// Returns the non-empty collections that troop does not support, each with its number of entities.
    fn unknown_collections(&self, registry: &Registry) -> Result<Vec<(String, usize)>, CommandError> {
        let mut collections = Vec::new();
        for path in self.listed_collections()? {
            if registry.entity_by_path(path.trim_start_matches('/')).is_some() || !self.is_readable(&path)? {
                continue;
            }
            let mut count = 0;
            self.each_page_of(&path, &mut |rows| {
                let records = rows.iter().filter(|row| row.contains_key("id"));
                count += records.filter(|row| !is_default_workspace(&path, row)).count();
                Ok(())
            })?;
            if count > 0 {
                collections.push((path, count));
            }
        }
        Ok(collections)
    }

    /// Returns whether a collection can be read. Collections of other Kong editions may require a license.
    fn is_readable(&self, path: &str) -> Result<bool, CommandError> {
        let response = self.get(&format!("{path}?size=1"))?;
        let page = serde_json::from_slice(&response.body).unwrap_or_default();
        Ok(response.status == 200 && paging::rows(&page).is_ok())
    }

    /// Returns the collections that Kong lists in `/endpoints`, plus the ones that it may have without listing them.
    fn listed_collections(&self) -> Result<BTreeSet<String>, CommandError> {
        let response = self.get_with_retries("/endpoints")?;
        let listed: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let listed = listed
            .get("data")
            .and_then(Value::as_array)
            .cloned()
            .unwrap_or_default();
        let listed: BTreeSet<&str> = listed.iter().filter_map(Value::as_str).collect();
        // A path is a collection if there is also an endpoint for its items, such as `/routes/{id}`.
        let has_members = |path: &str| {
            listed.iter().any(|other| {
                other
                    .strip_prefix(path)
                    .is_some_and(|rest| rest.starts_with("/{"))
            })
        };
        let plain = listed
            .iter()
            .filter(|path| !path.contains('{') && path.len() > 1 && has_members(path))
            .filter(|path| **path != EVENT_STREAM);
        Ok(plain
            .copied()
            .chain(FOREIGN_COLLECTIONS)
            .map(str::to_owned)
            .collect())
    }

    fn get(&self, path: &str) -> Result<Response, CommandError> {
        self.ask(Request {
            method: "GET",
            path,
            body: None,
            comment: None,
        })
    }

    fn get_with_retries(&self, path: &str) -> Result<Response, CommandError> {
        with_retries(|_| self.get(path))
    }

    pub(super) fn read(&self, response: Response) -> Result<Value, CommandError> {
        if response.status != 200 {
            return Err(self.refused(&response));
        }
        serde_json::from_slice(&response.body).map_err(|_| self.unexpected("the body is not JSON"))
    }

    pub(super) fn refused(&self, response: &Response) -> CommandError {
        if let Transport::Target(target) = &self.transport {
            return target.error_of(response);
        }
        let message = message_of(&response.body);
        let mut message: String = message.chars().take(MESSAGE_MAX_CHARS).collect();
        if response.status == 401 {
            message.push_str(". It needs a token, which `troop import` takes from KONG_ADMIN_TOKEN");
        }
        CommandError::Refused {
            violations: serde_json::Value::Null,
            address: self.name.clone(),
            status: response.status,
            message,
        }
    }

    pub(super) fn ask(&self, request: Request<'_>) -> Result<Response, CommandError> {
        if self.end.is_some_and(|end| Instant::now() >= end) {
            return Err(CommandError::OutOfTime);
        }
        let (address, tls_args, timeout) = match &self.transport {
            Transport::Source {
                address,
                tls_args,
                timeout,
            } => (address, tls_args, *timeout),
            Transport::Target(target) => return target.ask(request),
            Transport::Local(api) => {
                let (status, body) = api(request.method, request.path, request.body);
                return Ok(Response {
                    guard: None,
                    names_level: false,
                    status,
                    body,
                    warnings: Vec::new(),
                    etag: None,
                });
            }
        };
        ask_for(address, tls_args, request, timeout, RESPONSE_MAX_BYTES).map_err(|error| match error {
            NoResponse::Connection(source) | NoResponse::Lost(source) => no_source(address, source),
            NoResponse::Invalid(reason) => self.unexpected(reason),
        })
    }

    pub(super) fn unexpected(&self, reason: &str) -> CommandError {
        CommandError::Unexpected {
            address: self.name.clone(),
            reason: reason.to_owned(),
        }
    }
}

impl ImportSource for KongApi {
    fn name(&self) -> String {
        self.name.clone()
    }

    fn version(&self) -> Result<String, CommandError> {
        KongApi::version(self)
    }

    fn each_page(
        &self,
        registry: &Registry,
        entity: &Entity,
        visit: &mut source::Visit<'_>,
    ) -> Result<Listing, CommandError> {
        let is_kong_2 = kong_2::has_old_form(entity.name())
            && kong_2::is_version(&self.version_in(self.get_with_retries("/")?)?);
        let mut take = |mut records: Vec<Record>| {
            if is_kong_2 {
                let records = records.iter_mut();
                records.for_each(|record| kong_2::update(entity.name(), record));
            }
            visit(Page {
                records,
                unusable: Vec::new(),
            })
        };
        match entity.name() {
            MEMBERSHIPS => self.each_page_of_members(entity, &mut take),
            _ => self.each_collection(registry, entity, &mut take),
        }
    }

    /// A list that changes while it is read can skip an entity, and so can a proxy or a cache in front of the Admin API.
    fn check_is_deleted(&self, entity: &Entity, id: Uuid) -> Result<(), CommandError> {
        if !entity.is_top_level() || entity.name() == MEMBERSHIPS {
            return Ok(());
        }
        let path = format!("/{}/{id}", entity.admin_path());
        let response = self.get_with_retries(&path)?;
        if response.status == 404 {
            return Ok(());
        }
        self.read(response)?;
        Err(self.unexpected(&format!(
            "{path} exists but was not listed; nothing was changed, so repeat the import"
        )))
    }

    fn unsupported(&self, registry: &Registry) -> Result<Vec<(String, usize)>, CommandError> {
        self.unknown_collections(registry)
    }
}

/// Returns whether the row is the `default` workspace, which every Kong has.
fn is_default_workspace(path: &str, row: &Record) -> bool {
    path == "/workspaces" && row.get("name").is_some_and(|name| name == "default")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_read_again_while_there_is_no_leader() {
        let responses = std::sync::Mutex::new(vec![
            (200, r#"{"data":[{"id":"a"}]}"#),
            (503, "{}"),
            (200, r#"{"version":"3.9.1"}"#),
            (503, "{}"),
        ]);
        let respond = move |_: &str, _: &str, _: Option<&str>| {
            let (status, body) = responses.lock().unwrap().pop().unwrap();
            (status, body.as_bytes().to_vec())
        };
        let registry = Registry::new(Vec::new()).unwrap();
        let mut count = 0;
        // The test uses routes, because Kong's version is fetched first only for some entity types.
        let routes = registry.entity("routes").unwrap();
        let read = KongApi::local(Box::new(respond)).each_page(&registry, routes, &mut |page| {
            count += page.records.len();
            Ok(())
        });
        assert!(read.is_ok() && count == 1, "{read:?} {count}");
    }

    #[test]
    fn a_collection_without_an_end_is_read_until_the_time_is_over() {
        let pages = std::sync::atomic::AtomicUsize::new(0);
        let respond = move |_: &str, _: &str, _: Option<&str>| {
            let page = pages.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            let body = json!({"data": [], "offset": page.to_string()});
            (200, body.to_string().into_bytes())
        };
        let api = KongApi::local(Box::new(respond)).until(Instant::now() + Duration::from_millis(50));
        let read = api.each_page_of("/services", &mut |_| Ok(()));
        assert!(matches!(read, Err(CommandError::OutOfTime)), "{read:?}");
    }

    #[test]
    fn paths_of_a_kong_2_become_those_of_kong_3() {
        let registry = Registry::new(Vec::new()).unwrap();
        for (version, expected) in [("2.8.1", r"~/a\d+"), ("3.9.1", r"/a\d+")] {
            let respond = move |_: &str, path: &str, _: Option<&str>| {
                let body = match path {
                    "/" => json!({ "version": version }),
                    _ => json!({"data": [{"id": "a", "paths": [r"/a\d+"]}]}),
                };
                (200, body.to_string().into_bytes())
            };
            let api = KongApi::local(Box::new(respond));
            let routes = registry.entity("routes").unwrap();
            let mut found = Vec::new();
            let read = api.each_page(&registry, routes, &mut |page| {
                found.extend(page.records);
                Ok(())
            });
            assert!(read.is_ok() && found.len() == 1, "{read:?} {found:?}");
            assert_eq!(found[0]["paths"], json!([expected]), "{version}");
        }
    }

    #[test]
    fn a_record_is_selected_if_it_has_every_tag() {
        let record = json!({"tags": ["a", "b"]}).as_object().cloned().unwrap();
        let select = |tags: &[&str]| tags.iter().map(|tag| (*tag).to_owned()).collect::<Vec<_>>();
        assert!(
            has_tag(&record, &[])
                && has_tag(&record, &select(&["a"]))
                && has_tag(&record, &select(&["a", "b"]))
        );
        assert!(!has_tag(&record, &select(&["a", "c"])) && !has_tag(&Record::new(), &select(&["a"])));
    }
}
