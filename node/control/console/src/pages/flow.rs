//! The request flow diagram. From left to right, it shows the route's conditions, the plugins in execution order, the
//! service, and its targets with their health and traffic.

use crate::{
    admin_api::{AdminApi, Refused, escape, typed},
    badges::{chips, health, off},
    icons::Icon,
    json::{name_of, sorted, text},
    pages::traffic::{figures, report::Report},
    route_text, service_url, titles,
};
use maud::{Html, html};
use serde_json::Value;
use troop_api_types::{
    effective_plugins::{EffectivePlugin, EffectivePlugins, PluginState},
    lists::SortedPage,
    targets::{TargetPage, TargetWithHealth},
};
use troop_entities::{BackendRecord, RouteRecord, ServiceRecord};

const TARGETS_SHOWN: usize = 6;
pub(super) const ROUTES_SHOWN: usize = 8;
const VALUES_SHOWN: usize = 6;

/// A service and, if it uses an upstream, the targets of that upstream.
#[derive(Default)]
pub(super) struct Backend {
    /// The service entity. It is null if the route has no service, or if the user's role may not read it.
    service: Value,
    /// The upstream's targets with their health, or `None` if the service's host is not an upstream.
    targets: Option<Vec<TargetWithHealth>>,
}

/// The traffic reports that supply the statistics in the diagram. If a report is missing, its statistics are omitted.
#[derive(Clone, Copy, Default)]
pub(super) struct Traffic<'a> {
    pub(super) routes: Option<&'a Report>,
    pub(super) targets: Option<&'a Report>,
}

impl Backend {
    pub(super) async fn of_route(api: &AdminApi, route: &Value) -> Result<Self, Refused> {
        let Some(id) = RouteRecord::shown(route).service else {
            return Ok(Backend::default());
        };
        let service = api.local(&format!("/services/{id}")).await;
        Backend::of_service(api, service.unwrap_or_default()).await
    }

    pub(super) async fn of_service(api: &AdminApi, service: Value) -> Result<Self, Refused> {
        let Some(host) = service["host"].as_str() else {
            return Ok(Backend::default());
        };
        let health = api
            .local(&format!(
                "/upstreams/{}/health?size={}",
                escape(host),
                TARGETS_SHOWN + 1
            ))
            .await;
        let targets = health.map(sorted).map(typed::<TargetPage>).transpose()?;
        let targets = targets.map(|page| page.data);
        Ok(Backend { service, targets })
    }

    fn stages(&self, traffic: Traffic<'_>) -> Html {
        let (service, typed) = (&self.service, ServiceRecord::shown(&self.service));
        html! {
            (stage(Icon::Service, "Service", &html! {
                @if service.is_null() { p.soft { "None: unless a plugin responds, requests get 503." } } @else {
                    div { a.name href=(format!("/entities/services/{}", text(&service["id"]))) { (name_of(service)) } (off(service)) }
                    div.figures { span.name { (service_url::of(&typed).unwrap_or_default()) } }
                    @if !typed.enabled { p.field-error { "Its routes match no request." } }
                }
            }))
            (stage(Icon::Target, "Targets", &html! { @match &self.targets {
                Some(targets) => (self.of_upstream(targets, traffic.targets)),
                None if service.is_null() => p.soft { "None" },
                None => (self.without_upstream(traffic.targets)),
            } }))
        }
    }

    fn of_upstream(&self, targets: &[TargetWithHealth], traffic: Option<&Report>) -> Html {
        let upstream = text(&self.service["host"]);
        html! {
            @if targets.is_empty() { p.field-error { "The upstream has none: requests get 503." } }
            ul { @for target in targets.iter().take(TARGETS_SHOWN) { li {
                span.name { (target.target) } " "
                @if target.weight == 0 { span.badge.warn { "drained" } } @else { (health(Some(target.health))) }
                @if target.failover == Some(true) { " " span.badge { "failover" } }
                @if let Some(report) = traffic { (figures::line(report, report.of_target(&target.target).as_ref())) }
            } } }
            a.further href=(format!("/entities/upstreams/{}", escape(&upstream))) {
                @if targets.len() > TARGETS_SHOWN { "All targets" } @else { "Weights and health" }
            }
        }
    }

    /// For a service without an upstream, renders the addresses to which its requests were recently sent, or else its
    /// host and port.
    fn without_upstream(&self, traffic: Option<&Report>) -> Html {
        let rows = traffic.map_or(&[][..], |report| &report.counted.rows);
        html! { ul {
            @if rows.is_empty() { li { span.name { (text(&self.service["host"])) ":" (text(&self.service["port"])) } } }
            @if let Some(report) = traffic { @for row in rows.iter().take(TARGETS_SHOWN) { li {
                span.name { @if let Some(address) = row.address { (address) } }
                (figures::line(report, Some(&row.stats)))
            } } }
        } }
    }
}

pub(super) async fn of_route(api: &AdminApi, route: &Value, backend: &Backend, traffic: Traffic<'_>) -> Html {
    let (id, typed) = (text(&route["id"]), RouteRecord::shown(route));
    let request = html! {
        div { a.name href=(format!("/entities/routes/{id}")) { (name_of(route)) } }
        dl { @for field in ["listeners", "hosts", "paths", "methods", "snis", "headers", "sources", "destinations", "expression"] {
            @match &route[field] {
                Value::Null => {},
                Value::Array(values) if values.is_empty() => {},
                values @ Value::Array(_) => { dt { (field) } dd.methods[field == "methods"] { (chips(values, VALUES_SHOWN)) } },
                value => { dt { (field) } dd { code { (text(value)) } } },
            }
        }
        @if !typed.rules().is_empty() {
            dt { "rules" } dd { (chips(&route_text::rules(&typed), VALUES_SHOWN)) }
        } }
        @if let Some(report) = traffic.routes { (figures::line(report, report.of_entity(&id))) }
    };
    html! { div.flow {
        (stage(Icon::Route, "Route", &request))
        (plugins(api, &format!("route={id}")).await)
        @if let Some(status) = typed.filters.as_ref().and_then(|filters| Some(filters.redirect.as_ref()?.status)) {
            (stage(Icon::Service, "Redirect", &html! { p { "Requests get " (status) " before plugins run." } }))
        } @else if let Some(backends) = &typed.backends {
            (stage(Icon::Service, "Services, by weight", &weighted(backends)))
        } @else {
            (backend.stages(traffic))
        }
    }
    @if traffic.targets.is_some_and(|report| !report.counted.rows.is_empty()) {
        p.hint { "The figures of the targets count the requests of all routes of the service, with retries." }
    } }
}

fn weighted(backends: &[BackendRecord]) -> Html {
    html! {
        ul { @for backend in backends { li {
            @match &backend.service {
                Some(service) => a.name href=(format!("/entities/services/{}", escape(service))) { (service) },
                None => span.soft { "None: requests get " (backend.status) },
            }
            div.figures { "weight " (backend.weight) }
        } } }
        p.hint { "The plugins of the service that a request goes to run too." }
    }
}

/// Renders the request flow diagram of a service. `routes` is the first page of the service's routes.
pub(super) async fn of_service(
    api: &AdminApi,
    routes: &SortedPage,
    backend: &Backend,
    traffic: Traffic<'_>,
) -> Html {
    let id = text(&backend.service["id"]);
    let listed = html! {
        @if routes.total == 0 { p.soft { "None has it as its service. A route may still name it among its backends or mirrors." } }
        ul { @for route in &routes.data { @let id = text(&route["id"]); li {
            a.name href=(format!("/entities/routes/{id}")) { (name_of(route)) }
            @if let Some(report) = traffic.routes { (figures::line(report, report.of_entity(&id))) }
        } } }
        @if routes.total > routes.data.len() as u64 {
            a.further href=(format!("/entities/services/{id}/routes")) { "All " (routes.total) " routes" }
        }
    };
    html! { div.flow {
        (stage(Icon::Route, "Routes", &listed))
        (plugins(api, &format!("service={id}")).await)
        (backend.stages(traffic))
    } }
}

fn stage(icon: Icon, title: &str, content: &Html) -> Html {
    html! { div.stage { h3 { (icon) (title) } (content) } }
}

async fn plugins(api: &AdminApi, query: &str) -> Html {
    let found = api.local(&format!("/troop/effective-plugins?{query}")).await;
    let content = match found.and_then(|found| typed(found).ok()) {
        Some(plugins) => plugin_list(&plugins),
        None => html! { p.field-error { "They could not be read." } },
    };
    stage(Icon::Plugin, "Plugins, in order", &content)
}

/// Renders the plugins in execution order. Only the plugins that run for every request are numbered.
fn plugin_list(plugins: &EffectivePlugins) -> Html {
    html! {
        @if plugins.data.is_empty() && plugins.routes.is_empty() && plugins.sees_all { p.soft { "None" } }
        ol.plugins { @for plugin in &plugins.data {
            @let is_idle = !matches!(plugin.state, PluginState::Runs | PluginState::Conditional);
            li.runs[plugin.state == PluginState::Runs].idle[is_idle] {
                a.name href=(format!("/entities/plugins/{}", plugin.id)) { (plugin.name) } " "
                @match plugin.state {
                    PluginState::Runs => {},
                    PluginState::Conditional => span.badge { "some clients" },
                    PluginState::Overridden => span.badge title="An instance with a narrower scope runs in its place" { "overridden" },
                    PluginState::Exempted => span.badge.warn title="The route is exempt from this plugin" { "exempt" },
                    PluginState::Disabled => span.badge.warn { "off" },
                    PluginState::OtherProtocols => span.badge.warn { "other protocols" },
                }
                @if plugin.priority.is_none() { " " span.badge.bad { "not on this node" } }
                div.figures { span.name { (scope(plugin)) } }
                @for (side, names) in [("before", &plugin.access_before), ("after", &plugin.access_after)] { @if !names.is_empty() {
                    div.figures { "in the phase access: " (side) " " (names.join(", ")) }
                } }
            }
        } }
        ul.of-routes { @for differing in &plugins.routes { @let route = &differing.route;
            @for (names, is_own) in [(&differing.own, true), (&differing.without, false)] { @for name in names { li {
                span.name { (name) } " " @if !is_own { span.badge.warn { "off" } }
                div.figures { "on the route " a.name href=(format!("/entities/routes/{}", route.id)) { (route.name) } }
            } } }
        } }
        @if plugins.more_routes > 0 { p.hint { (plugins.more_routes) " more routes have other plugins." } }
        @if plugins.more { p.hint { "More consumers have plugins of their own." } }
        @if !plugins.sees_all { p.hint { "Global plugins run too. Your role does not see them." } }
    }
}

fn scope(plugin: &EffectivePlugin) -> String {
    let parts = plugin.scope.iter();
    let parts: Vec<String> = parts
        .map(|part| format!("{} {}", titles::one(&part.entity), part.name))
        .collect();
    if parts.is_empty() {
        "global".to_owned()
    } else {
        parts.join(" and ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use uuid::Uuid;

    #[test]
    fn a_plugin_that_is_switched_off_has_no_place_in_the_order() {
        let id = Uuid::nil();
        let plugins = json!({ "more": false, "sees_all": true, "data": [
            { "id": id, "name": "cors", "priority": 2, "scope": [], "state": "runs" },
            { "id": id, "name": "key-auth", "priority": 1, "state": "disabled",
              "scope": [{ "entity": "services", "id": id, "name": "orders" }] },
        ]});
        let shown = plugin_list(&typed(plugins).unwrap()).into_string();
        let (cors, key_auth) = shown.split_once("</li>").unwrap();
        assert!(cors.contains("runs") && cors.contains("global"), "{shown}");
        for part in ["idle", ">off<", "service orders"] {
            assert!(
                key_auth.contains(part) && !key_auth.contains("runs"),
                "{part}: {shown}"
            );
        }
    }
}
