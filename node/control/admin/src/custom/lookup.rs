//! `GET /troop/lookup` finds the routes, services or plugin instances that are related to one entity, so that a command
//! about that entity need not list a whole collection. Only the entities that are found are read from the store, through
//! the caller's role. A name that does not exist gives an empty page, because a 404 tells a command that the node is too
//! old for this endpoint.

use crate::{
    access::Needs,
    context::ApiContext,
    custom::row::{Content, EndpointDef, Parameter, handler},
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    response,
};
use serde_json::{Value, json};
use std::collections::{BTreeSet, HashSet};
use troop_catalog::indexed_ids;
use troop_model::{Model, Plugin, Route, Scope};
use troop_runtime::blocking;
use troop_stdx::clock::now_ms;
use troop_store::{Key, ReadView, read};
use troop_writer::joined;
use uuid::Uuid;

pub(super) const ENDPOINTS: &[EndpointDef] =
    &[EndpointDef::get("/troop/lookup", Needs::AnyRole, handler!(lookup))
        .summary("The routes, services or plugin instances that are related to one entity")
        .responds(200, Content::Page)
        .parameters(&[
            Parameter::text(
                "routes_of",
                "The name or id of a service: the routes that have it as their service, a backend or a mirror.",
            ),
            Parameter::text(
                "routes_sharing_hosts",
                "The name or id of a route: the routes with a host or SNI that overlaps one of its hosts, or with an expression.",
            ),
            Parameter::text("routes_without_host", "With `1`, the routes with neither hosts nor SNIs."),
            Parameter::text("services_of", "The name of an upstream: the services that have it as their host."),
            Parameter::text(
                "plugins_naming",
                "The name of an upstream: the plugin instances whose configuration mentions it.",
            ),
            Parameter::text("instances_of", "The name of a plugin: its instances."),
            Parameter::text("global_plugins", "With `1`, the plugin instances for all requests."),
            Parameter::integer("size", "The number of entities on a page, at most 1000."),
            Parameter::text("offset", "The `offset` of the previous page."),
        ])];

/// The page sizes are those of the lists of entities.
const SIZE_DEFAULT: usize = 100;
const SIZE_MAX: usize = 1_000;
/// A page ends early at this size, because a thousand entities could take a gigabyte.
const PAGE_MAX_BYTES: usize = 8 << 20;

enum Question {
    RoutesOf(String),
    RoutesSharingHosts(String),
    RoutesWithoutHost,
    ServicesOf(String),
    PluginsNaming(String),
    InstancesOf(String),
    GlobalPlugins,
}

async fn lookup(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let question = Question::parse(request)?;
    let size = request.query.size(SIZE_DEFAULT, SIZE_MAX)?;
    let offset = request.query.get("offset").map(str::parse::<Uuid>).transpose();
    let offset =
        offset.map_err(|_| ApiError::bad("invalid option (offset: expected the offset of a page)"))?;
    api.ready_to_read(request).await?;
    let api = api.clone();
    let page = blocking::spawn(move || {
        let model = api.current_model()?;
        read(&*api.store, |view| {
            question.page(&api, (&model, view), offset, size)
        })
    });
    Ok(response::ok(&joined(page.await)?))
}

impl Question {
    fn parse(request: &ApiRequest) -> Result<Self, ApiError> {
        let query = &request.query;
        let text = |name| query.get(name).map(str::to_owned);
        let asked = [
            text("routes_of").map(Question::RoutesOf),
            text("routes_sharing_hosts").map(Question::RoutesSharingHosts),
            query
                .is_on("routes_without_host")
                .then_some(Question::RoutesWithoutHost),
            text("services_of").map(Question::ServicesOf),
            text("plugins_naming").map(Question::PluginsNaming),
            text("instances_of").map(Question::InstancesOf),
            query.is_on("global_plugins").then_some(Question::GlobalPlugins),
        ];
        let mut asked = asked.into_iter().flatten();
        match (asked.next(), asked.next()) {
            (Some(question), None) => Ok(question),
            _ => Err(ApiError::bad(
                "invalid option (expected one of routes_of, routes_sharing_hosts, routes_without_host, services_of, \
                 plugins_naming, instances_of and global_plugins)",
            )),
        }
    }

    /// Returns the entities whose ids follow `offset`, in the order of their ids.
    fn page(
        &self,
        api: &ApiContext,
        (model, view): (&Model, &dyn ReadView),
        offset: Option<Uuid>,
        size: usize,
    ) -> Result<Value, ApiError> {
        let (entity, ids) = self.candidates(model, view)?;
        let mut data = Vec::new();
        let mut bytes = 0;
        let mut last = None;
        for id in ids.into_iter().filter(|id| Some(*id) > offset) {
            let Some(row) = view.get(&Key::record(entity, id.as_bytes()))? else {
                continue;
            };
            let record = api.catalog.shown(entity, &row.value, now_ms())?;
            // A mention in a secret that is masked for the role must not show.
            if let Question::PluginsNaming(name) = self
                && !record
                    .get("config")
                    .is_some_and(|config| config.to_string().contains(name))
            {
                continue;
            }
            bytes += row.value.len();
            if data.len() == size || (bytes > PAGE_MAX_BYTES && last.is_some()) {
                return Ok(json!({"data": data, "offset": last}));
            }
            data.push(record);
            last = Some(id);
        }
        Ok(json!({ "data": data }))
    }

    /// Returns the type and the ids of the entities that may answer the question, whether or not the role sees them.
    fn candidates(
        &self,
        model: &Model,
        view: &dyn ReadView,
    ) -> Result<(&'static str, BTreeSet<Uuid>), ApiError> {
        // An entity that the role does not see has no relatives, because they would tell something about it.
        let visible = |entity: &'static str, name: &str| match model.find(entity, name) {
            Some(id) => Ok::<_, ApiError>(view.get(&Key::record(entity, id.as_bytes()))?.map(|_| id)),
            None => Ok(None),
        };
        let routes = |keeps: &dyn Fn(&Route) -> bool| {
            let kept = model.routes().filter(|(_, route)| keeps(route));
            ("routes", kept.map(|(id, _)| id).collect())
        };
        let plugins = |keeps: &dyn Fn(&Plugin) -> bool| {
            let kept = model.plugins().filter(|(_, plugin)| keeps(plugin));
            ("plugins", kept.map(|(id, _)| id).collect())
        };
        Ok(match self {
            Question::RoutesOf(name) => {
                let service = visible("services", name)?.into_iter();
                let referrers = service.flat_map(|id| model.referrers_of(("services", id)));
                of_type("routes", referrers)
            }
            Question::RoutesSharingHosts(name) => {
                match visible("routes", name)?.and_then(|id| model.route(id)) {
                    Some(route) => {
                        let hosts = Hosts::of(route);
                        routes(&|other| {
                            other.expression.is_some() || names(other).any(|name| hosts.overlap(name))
                        })
                    }
                    None => ("routes", BTreeSet::new()),
                }
            }
            Question::RoutesWithoutHost => routes(&|route| names(route).next().is_none()),
            Question::ServicesOf(name) => of_type("services", model.referrers("upstreams", name).into_iter()),
            // The model's index of references has neither disabled instances nor the names in a script.
            Question::PluginsNaming(name) => plugins(&|plugin| plugin.config.text().contains(name.as_str())),
            // The store's index is not in the order of ids, so it serves only the plugins whose instances fit on a page.
            Question::InstancesOf(name) => match indexed_ids::with_first(view, "plugins", name, SIZE_MAX)? {
                ids if ids.len() < SIZE_MAX => ("plugins", ids.into_iter().collect()),
                _ => plugins(&|plugin| plugin.name.as_str() == name),
            },
            Question::GlobalPlugins => {
                let global = model.plugins_in(Scope::default());
                ("plugins", global.map(|plugin| plugin.id).collect())
            }
        })
    }
}

fn of_type(
    entity: &'static str,
    subjects: impl Iterator<Item = (&'static str, Uuid)>,
) -> (&'static str, BTreeSet<Uuid>) {
    let ids = subjects.filter(|(kind, _)| *kind == entity).map(|(_, id)| id);
    (entity, ids.collect())
}

fn names(route: &Route) -> impl Iterator<Item = &str> {
    let hosts = route.hosts.iter().flatten();
    hosts.chain(route.snis.iter().flatten()).map(|name| &**name)
}

/// The hosts of one route, in lower case and without their ports.
struct Hosts {
    all: HashSet<String>,
    wildcards: Vec<String>,
}

impl Hosts {
    fn of(route: &Route) -> Self {
        let hosts = route.hosts.iter().flatten();
        let all = HashSet::from_iter(hosts.map(|host| without_port(host).to_ascii_lowercase()));
        let wildcards = all.iter().filter(|host| host.contains('*')).cloned().collect();
        Hosts { all, wildcards }
    }

    /// Returns whether `name` covers one of the hosts, or is covered by one.
    fn overlap(&self, name: &str) -> bool {
        let name = without_port(name);
        if name.bytes().any(|byte| byte.is_ascii_uppercase()) {
            return self.overlap(&name.to_ascii_lowercase());
        }
        self.all.contains(name)
            || self
                .wildcards
                .iter()
                .any(|wildcard| matches_wildcard(wildcard, name))
            || (name.contains('*') && self.all.iter().any(|host| matches_wildcard(name, host)))
    }
}

fn without_port(host: &str) -> &str {
    host.split(':').next().unwrap_or(host)
}

fn matches_wildcard(wildcard: &str, host: &str) -> bool {
    let ends = wildcard.split_once('*');
    ends.is_some_and(|(start, end)| host.starts_with(start) && host.ends_with(end))
}
