//! Makes a declarative document of an OpenAPI document: a route for each operation, and a service for each level that
//! has servers or defaults of its own. As with decK, the path of a server is that of the service, not of the routes.

use super::{
    extensions::{self, NAME, ROUTE, SERVICE, TAGS, UPSTREAM},
    requests::Requests,
    spec::{Operation, Server, Spec, elements},
};
use crate::header::{CURRENT_VERSION, FORMAT_VERSION};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use troop_schema::Record;

const VALIDATOR: &str = "request-validator";
const OAS_VALIDATION: &str = "oas-validation";

/// A greater `regex_priority` changes the order of the router's other rules.
const PRIORITY_MAX: usize = 1023;

#[derive(Clone, Copy, Default)]
pub struct Options<'a> {
    /// In place of all servers. Without a path, theirs stay.
    pub url: Option<&'a str>,
    /// Whether services get `oas-validation`.
    pub validates: bool,
}

/// The document and warnings. What the `x-kong-*` members contain is validated when the document is loaded.
pub fn convert(spec: &Spec, options: Options<'_>) -> Result<(Value, Vec<String>), String> {
    let mut shared_plugins = extensions::plugins(spec, &spec.root)?;
    if options.validates {
        let plugin = json!({"name": OAS_VALIDATION, "config": {}});
        shared_plugins.entry(OAS_VALIDATION).or_insert(plugin);
    }
    if spec.root.get(TAGS).is_some_and(|tags| !tags.is_array()) {
        return Err(format!("{TAGS}: expected a list"));
    }
    let mut converter = Converter {
        spec,
        options,
        requests: Requests::of(spec),
        validator: shared_plugins.remove(VALIDATOR),
        shared_plugins,
        upstreams: Vec::new(),
        names: BTreeSet::new(),
        warnings: BTreeSet::new(),
    };
    let (mut services, mut seen) = (BTreeMap::new(), BTreeMap::new());
    for operation in &spec.operations()? {
        let located = |reason: String| operation.located(&reason);
        let requests = (operation.method.clone(), operation.template.literals.clone());
        if let Some(other) = seen.insert(requests, operation.path) {
            let text = format!("{other} matches the same requests, so one of the two routes gets none");
            converter.warnings.insert(located(text));
        }
        let has_service = |level: &&Value| {
            ["servers", SERVICE, UPSTREAM]
                .iter()
                .any(|name| level.get(*name).is_some())
        };
        let depth = operation.levels.iter().rposition(has_service).unwrap_or(0);
        let owner = [operation.path, operation.method.as_str()][..depth].join(" ");
        let (service, routes) = services.entry(owner).or_insert((Value::Null, Vec::new()));
        if service.is_null() {
            *service = converter.service(operation, depth)?;
        }
        routes.push(converter.route(operation).map_err(located)?);
    }
    let services = services.into_values().map(|(mut service, routes)| {
        service["routes"] = routes.into();
        service
    });
    let mut document = json!({FORMAT_VERSION: CURRENT_VERSION, "services": Vec::from_iter(services)});
    if !converter.upstreams.is_empty() {
        document["upstreams"] = converter.upstreams.into();
    }
    Ok((document, Vec::from_iter(converter.warnings)))
}

struct Converter<'s> {
    spec: &'s Spec,
    options: Options<'s>,
    requests: Requests<'s>,
    /// The plugins of the document, which each service gets.
    shared_plugins: Record,
    /// Its `request-validator`, which each route gets.
    validator: Option<Value>,
    upstreams: Vec<Value>,
    /// Those in use, by entity.
    names: BTreeSet<(&'static str, String)>,
    warnings: BTreeSet<String>,
}

impl<'s> Converter<'s> {
    fn service(&mut self, operation: &Operation<'s>, depth: usize) -> Result<Value, String> {
        let name = self.name("services", operation, depth);
        let mut service = extensions::innermost(self.spec, &operation.levels, SERVICE)?.unwrap_or(json!({}));
        let upstream = extensions::innermost(self.spec, &operation.levels, UPSTREAM)?;
        let mut servers = match service["url"].as_str() {
            Some(url) => vec![Server::parse(url)],
            None => operation.servers().collect(),
        };
        if let (Some(url), Some(fields)) = (self.options.url, service.as_object_mut()) {
            let mut server = Server::parse(url);
            fields.retain(|field, _| !["protocol", "host", "port"].contains(&field.as_str()));
            if server.path.is_empty() {
                server.path.clone_from(&servers[0].path);
            } else {
                fields.remove("path");
            }
            servers = vec![server];
        }
        let Server {
            scheme,
            authority,
            path,
        } = &servers[0];
        let mut host = authority.clone();
        if host.is_empty()
            && let Some(own) = service["host"].as_str()
        {
            host = own.to_owned();
        }
        if let Some(upstream) = upstream {
            host = self.upstream(upstream, &name, &servers)?;
        } else if servers.len() > 1 {
            // decK balances over all, but most documents list production beside a test server.
            self.warnings.insert(format!("{name}: only the first server is used; choose another with --url, or balance over all with `{UPSTREAM}`"));
        }
        let url = format!(
            "{}://{host}{path}",
            if scheme.is_empty() {
                "http"
            } else {
                scheme.as_str()
            }
        );
        if host.is_empty() || (url.contains('{') && !url.contains("${{")) {
            return Err(no_server(&name));
        }
        service["url"] = url.into();
        service["name"] = name.into();
        Ok(self.finished(service, self.shared_plugins.clone()))
    }

    /// Adds one, and returns its name.
    fn upstream(&mut self, mut upstream: Value, service: &str, servers: &[Server]) -> Result<String, String> {
        if upstream["targets"].is_null() || self.options.url.is_some() {
            let mut targets = BTreeSet::new();
            for Server {
                scheme, authority, ..
            } in servers
            {
                if authority.is_empty() {
                    return Err(no_server(service));
                }
                if *scheme != servers[0].scheme {
                    return Err(format!(
                        "{service}: the servers of an upstream must have one protocol"
                    ));
                }
                targets.insert(match scheme.as_str() {
                    _ if authority.contains(':') && !authority.ends_with(']') => authority.clone(),
                    "https" => format!("{authority}:443"),
                    _ => format!("{authority}:80"),
                });
            }
            let target = |target: &String| self.finished(json!({"target": target}), Record::new());
            upstream["targets"] = targets.iter().map(target).collect();
        }
        let name = format!("{service}.upstream");
        upstream["name"] = name.as_str().into();
        self.upstreams.push(self.finished(upstream, Record::new()));
        Ok(name)
    }

    fn route(&mut self, operation: &Operation<'s>) -> Result<Value, String> {
        let mut route = extensions::innermost(self.spec, &operation.levels, ROUTE)?.unwrap_or(json!({}));
        route["name"] = self.name("routes", operation, 2).into();
        route["methods"] = json!([operation.method]);
        route["paths"] = json!([format!("~{}", operation.template.pattern)]);
        // One that many operations inherit must not make them equal.
        let priority = operation.template.priority().min(PRIORITY_MAX) as i64;
        route["regex_priority"] = priority
            .saturating_add(route["regex_priority"].as_i64().unwrap_or(0))
            .into();
        if route["strip_path"].is_null() {
            route["strip_path"] = false.into();
        }
        let mut plugins = Record::new();
        for level in &operation.levels[1..] {
            plugins.extend(extensions::plugins(self.spec, level)?);
        }
        for (name, plugin) in extensions::security(self.spec, operation, &mut self.warnings)? {
            // Only one instance runs, so the scopes or other demands of the second would be lost.
            if plugins.contains_key(&name) || self.shared_plugins.contains_key(&name) {
                return Err(format!(
                    "`x-kong-security-{name}` and `x-kong-plugin-{name}` both apply; keep one"
                ));
            }
            plugins.insert(name, plugin);
        }
        if let Some(mut validator) = plugins.remove(VALIDATOR).or_else(|| self.validator.clone())
            && extensions::complete_validator(&mut validator["config"], operation, &mut self.requests)?
        {
            plugins.insert(VALIDATOR.to_owned(), validator);
        }
        Ok(self.finished(route, plugins))
    }

    /// With its plugins and the tags of the document.
    fn finished(&self, mut entity: Value, mut plugins: Record) -> Value {
        if let Some(plugin) = plugins.get_mut(OAS_VALIDATION) {
            extensions::embed_document(&mut plugin["config"], self.spec);
        }
        if !plugins.is_empty() {
            let plugins = plugins
                .into_values()
                .map(|plugin| self.finished(plugin, Record::new()));
            entity["plugins"] = elements(&entity["plugins"]).cloned().chain(plugins).collect();
        }
        if let Some(tags) = self.spec.root.get(TAGS) {
            entity["tags"] = elements(&entity["tags"]).chain(elements(tags)).cloned().collect();
        }
        entity
    }

    /// An unused name for the document, the path or the operation.
    fn name(&mut self, entity: &'static str, operation: &Operation<'_>, depth: usize) -> String {
        let [top, item, own] = operation.levels;
        let title = slug(&top[NAME]).or_else(|| slug(&top["info"]["title"]));
        let title = Some(title.unwrap_or_else(|| "api".to_owned()));
        let path = slug(&item[NAME]).or_else(|| slug(&operation.path.into()));
        let parts = match (slug(&own[NAME]), slug(&own["operationId"])) {
            (None, id @ Some(_)) if depth == 2 => [title, None, id],
            (name, _) => [
                title,
                path,
                name.or_else(|| Some(operation.method.to_lowercase())),
            ],
        };
        let wanted = Vec::from_iter(parts.into_iter().take(depth + 1).flatten()).join("_");
        let (mut name, mut number) = (wanted.clone(), 1);
        while !self.names.insert((entity, name.clone())) {
            number += 1;
            name = format!("{wanted}-{number}");
        }
        name
    }
}

fn no_server(service: &str) -> String {
    format!("{service}: `servers` has no complete URL; say where the service is with --url http://HOST:PORT")
}

/// `Pet Store` is `pet-store`.
fn slug(text: &Value) -> Option<String> {
    let words = text.as_str()?.split(|letter: char| !letter.is_alphanumeric());
    let words = Vec::from_iter(words.filter(|word| !word.is_empty()));
    (!words.is_empty()).then(|| words.join("-").to_lowercase())
}
