//! What requests meet behind a route: plugins, the service, and its targets with their health.

use crate::{
    admin_api::{AdminApi, Refused, escape, typed},
    badges::health,
    json::{name_of, rows, text},
    service_url,
};
use maud::{Markup, html};
use serde_json::{Value, json};
use std::collections::HashMap;
use troop_api_types::targets::TargetWithHealth;

/// All plugins are read to find those for all requests. If there are more than this, the page may miss some.
const PLUGINS_READ: usize = 1_000;
const PLUGINS_PER_RECORD: usize = 50;
const TARGETS_SHOWN: usize = 8;

pub(super) struct Ways<'a> {
    api: &'a AdminApi,
    /// Plugins for all requests.
    global: Vec<Value>,
    /// Many routes lead to the same service.
    backends: HashMap<String, Backend>,
}

#[derive(Default)]
struct Backend {
    service: Value,
    plugins: Vec<Value>,
    /// If its host is an upstream.
    targets: Vec<TargetWithHealth>,
}

impl<'a> Ways<'a> {
    pub(super) async fn new(api: &'a AdminApi) -> Result<Self, Refused> {
        let mut global = list(api, &format!("/plugins?size={PLUGINS_READ}")).await?;
        global.retain(|plugin| {
            ["route", "service", "consumer"]
                .iter()
                .all(|parent| plugin[*parent].is_null())
        });
        Ok(Ways {
            api,
            global,
            backends: HashMap::new(),
        })
    }

    pub(super) async fn of(&mut self, route: &Value) -> Result<Markup, Refused> {
        let id = text(&route["id"]);
        let own = list(
            self.api,
            &format!("/routes/{id}/plugins?size={PLUGINS_PER_RECORD}"),
        )
        .await?;
        let service = route["service"]["id"].as_str().unwrap_or_default();
        if !self.backends.contains_key(service) {
            self.backends
                .insert(service.to_owned(), Backend::read(self.api, service).await?);
        }
        let backend = &self.backends[service];
        let plugins = effective(own.iter().chain(&backend.plugins).chain(&self.global));
        let matched = ["methods", "hosts", "paths", "headers", "snis", "expression"]
            .into_iter()
            .filter(|field| {
                let value = &route[*field];
                !value.is_null() && *value != json!([])
            });
        Ok(html! {
            div.way {
                div { small { "Request" } @for field in matched { div { (field) " " strong { (text(&route[field])) } } } }
                div { small { "Route" } div { a href=(format!("/entities/routes/{id}")) { (name_of(route)) } } }
                div { small { "Plugins" }
                    @if plugins.is_empty() { div { "–" } }
                    @for plugin in plugins { div {
                        a href=(format!("/entities/plugins/{}", text(&plugin["id"]))) { (text(&plugin["name"])) }
                        @if plugin["enabled"] == false { " " span.badge { "off" } }
                    } }
                }
                div { small { "Service" } (backend.service()) }
                div { small { "Targets" } (backend.targets()) }
            }
        })
    }
}

async fn list(api: &AdminApi, path: &str) -> Result<Vec<Value>, Refused> {
    match api.get(path).await {
        // The record was deleted meanwhile, the role does not cover it, or a host is not the name of an upstream.
        Err(refused) if refused.status.is_client_error() => Ok(Vec::new()),
        found => Ok(rows(&found?, "data").to_vec()),
    }
}

/// The plugin of a route takes the place of the same one of its service, and that of the one for all requests.
fn effective<'v>(plugins: impl Iterator<Item = &'v Value>) -> Vec<&'v Value> {
    let mut found: Vec<&Value> = Vec::new();
    for plugin in plugins {
        let replaces = |known: &&Value| {
            known["name"] == plugin["name"] && known["consumer"].is_null() && known["enabled"] != false
        };
        if !found.iter().any(replaces) {
            found.push(plugin);
        }
    }
    found
}

impl Backend {
    async fn read(api: &AdminApi, service: &str) -> Result<Self, Refused> {
        if service.is_empty() {
            return Ok(Backend::default());
        }
        let record = api.find(&format!("/services/{service}")).await?;
        let record = record.unwrap_or_default();
        let host = escape(record["host"].as_str().unwrap_or_default());
        Ok(Backend {
            plugins: list(
                api,
                &format!("/services/{service}/plugins?size={PLUGINS_PER_RECORD}"),
            )
            .await?,
            targets: list(
                api,
                &format!("/upstreams/{host}/health?size={}", TARGETS_SHOWN + 1),
            )
            .await?
            .into_iter()
            .map(typed)
            .collect::<Result<_, _>>()?,
            service: record,
        })
    }

    fn service(&self) -> Markup {
        let service = &self.service;
        html! {
            @if service.is_null() { div { "–" } } @else {
                div { a href=(format!("/entities/services/{}", text(&service["id"]))) { (name_of(service)) } }
                div { (service_url::of(service).unwrap_or_default()) }
            }
        }
    }

    fn targets(&self) -> Markup {
        html! {
            @if self.targets.is_empty() { div { "–" } }
            @for target in self.targets.iter().take(TARGETS_SHOWN) {
                div { (target.target) " " @if target.weight == 0 { span.badge.warn { "drained" } } @else { (health(Some(target.health))) } }
            }
            @if self.targets.len() > TARGETS_SHOWN { a href=(format!("/targets?upstream={}", escape(&text(&self.service["host"])))) { "All" } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_plugin_of_a_route_takes_the_place_of_that_of_its_service() {
        let plugins = [
            json!({"name": "a", "id": 1, "consumer": null}),
            json!({"name": "b", "id": 2, "consumer": {"id": "x"}}),
            json!({"name": "c", "id": 3, "enabled": false}),
            json!({"name": "a", "id": 4}),
            json!({"name": "b", "id": 5}),
            json!({"name": "c", "id": 6}),
        ];
        let found = effective(plugins.iter());
        let ids: Vec<&Value> = found.iter().map(|plugin| &plugin["id"]).collect();
        assert_eq!(ids, [1, 2, 3, 5, 6]);
    }
}
