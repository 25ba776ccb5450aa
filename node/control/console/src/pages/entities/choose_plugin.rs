//! Which plugin to add. The bundled ones are grouped by what people want to do.

use crate::{
    admin_api::escape,
    headings::{above, heading, manual_link},
    json::rows,
    page_request::{Page, PageRequest, PageResult},
};
use maud::html;
use serde_json::Value;

type Group = (&'static str, &'static [(&'static str, &'static str)]);

const GROUPS: [Group; 6] = [
    (
        "Authentication and security",
        &[
            ("key-auth", "Clients send an API key."),
            ("basic-auth", "Clients send a user name and a password."),
            ("jwt", "Clients send a signed token."),
            ("oauth2", "Applications get tokens from the gateway."),
            ("openid-connect", "People log in at an identity provider."),
            ("hmac-auth", "Clients sign their requests."),
            ("htpasswd-auth", "Passwords are in an htpasswd file."),
            ("ldap-auth", "Passwords are checked by an LDAP server."),
            ("mtls-auth", "Clients show a TLS certificate."),
            (
                "tls-handshake-modifier",
                "Clients are asked for any TLS certificate.",
            ),
            (
                "tls-metadata-headers",
                "The service gets the client's TLS certificate.",
            ),
            ("forward-auth", "Another server decides who may pass."),
            ("opa", "A policy in Open Policy Agent decides who may pass."),
            ("jwt-keycloak", "Clients send a token of Keycloak."),
            (
                "oidc",
                "OpenID Connect, with the settings that Kong's plugin of this name has.",
            ),
            (
                "oidcify",
                "OpenID Connect, with the settings that Kong's plugin of this name has.",
            ),
            ("session", "A cookie keeps clients logged in."),
            ("acl", "Only some groups of consumers may pass."),
            ("ip-restriction", "Only some addresses may pass."),
            ("bot-detection", "Known bots are refused."),
            ("cors", "CORS: pages of other origins may send requests."),
            ("request-validator", "Requests must fit a schema."),
            ("standard-webhooks", "Webhooks must have a valid signature."),
            ("acme", "Certificates come from a CA such as Let's Encrypt."),
        ],
    ),
    (
        "Rate limiting and caching",
        &[
            ("rate-limiting", "Limits requests per second, minute or hour."),
            ("rate-limiting-advanced", "Limits requests in sliding windows."),
            (
                "response-ratelimiting",
                "Limits by a cost that the service reports in a header.",
            ),
            ("request-size-limiting", "Large requests are refused."),
            ("proxy-cache", "Responses are stored and sent again."),
        ],
    ),
    (
        "Change requests and responses",
        &[
            (
                "request-transformer",
                "Add, remove or rename headers, arguments and fields.",
            ),
            (
                "response-transformer",
                "Add, remove or rename headers and fields.",
            ),
            (
                "request-transformer-advanced",
                "Also changes nested JSON, and keeps only allowed fields.",
            ),
            (
                "response-transformer-advanced",
                "Also changes nested JSON, by status, or with Lua.",
            ),
            ("exit-transformer", "Lua changes the gateway's own responses."),
            ("route-by-header", "Headers select another upstream."),
            (
                "route-transformer-advanced",
                "Templates give another host, port or path.",
            ),
            ("canary", "A share of the clients gets a new version."),
            ("correlation-id", "Each request gets an id for logs."),
            ("redirect", "Clients are sent to another address."),
            ("request-termination", "The gateway responds by itself."),
            ("grpc-gateway", "JSON requests reach a gRPC service."),
            ("grpc-web", "Browsers reach a gRPC service."),
            ("aws-lambda", "Requests call a function of AWS."),
            ("azure-functions", "Requests call a function of Azure."),
            ("pre-function", "Your own code in Lua, before other plugins."),
            ("post-function", "Your own code in Lua, after other plugins."),
        ],
    ),
    (
        "Logs, metrics and traces",
        &[
            ("prometheus", "Metrics of routes, services and consumers."),
            ("opentelemetry", "Traces and logs for a collector."),
            ("http-log", "Each request is logged to an HTTP server."),
            ("file-log", "Each request is logged to a file."),
            ("tcp-log", "Each request is logged over TCP."),
            ("udp-log", "Each request is logged over UDP."),
            ("syslog", "Each request is logged to syslog."),
            ("loggly", "Each request is logged to Loggly."),
            ("datadog", "Metrics for Datadog."),
            ("statsd", "Metrics for StatsD."),
            ("zipkin", "Traces for Zipkin."),
        ],
    ),
    (
        "Language models",
        &[
            ("ai-proxy", "One API for the models of several providers."),
            (
                "ai-proxy-advanced",
                "Several models, with balancing and failover.",
            ),
            (
                "ai-rate-limiting-advanced",
                "Limits tokens or costs per minute or hour.",
            ),
            ("ai-budget", "Limits tokens or money per day or month."),
            ("ai-mcp-proxy", "APIs as MCP tools, and access lists for tools."),
            ("ai-prompt-decorator", "Adds messages to each prompt."),
            ("ai-prompt-guard", "Refuses some prompts."),
            ("ai-prompt-template", "Clients fill in prepared prompts."),
            ("ai-request-transformer", "A model changes requests."),
            ("ai-response-transformer", "A model changes responses."),
        ],
    ),
    // Those that no group names, such as the ones whose code people have added.
    ("Others", &[]),
];

pub(crate) async fn page(request: &PageRequest) -> PageResult {
    request.needs_write()?;
    let enabled = request.api.get("/plugins/enabled").await?;
    let enabled: Vec<&str> = rows(&enabled, "enabled_plugins")
        .iter()
        .filter_map(Value::as_str)
        .filter(|name| request.api.may_configure(name))
        .collect();
    let parent = request
        .address
        .split_once('?')
        .map(|(_, query)| format!("&{query}"));
    let parent = parent.unwrap_or_default();
    let content = html! {
        (above("/entities/plugins", "Plugins"))
        (heading("Which plugin?", &html! { "You choose where it applies in the next step." (manual_link("concepts/plugins")) }, &html! {}))
        p #tile-filter hidden { input type="search" data-filter="li.card" aria-label="Find a plugin" placeholder="Find a plugin" autocomplete="off"; }
        @for (group, plugins) in grouped(&enabled) { section {
            h2 { (group) }
            ul.tiles { @for (name, about) in plugins { li.card {
                a href=(format!("/entities/plugins/new?plugin={}{parent}", escape(name))) { (name) }
                @if !about.is_empty() { div.hint { (about) } }
            } } }
        } }
    };
    Ok(Page::new("New plugin", content).into())
}

type Tiles<'a> = Vec<(&'a str, &'static str)>;

fn grouped<'a>(enabled: &[&'a str]) -> Vec<(&'static str, Tiles<'a>)> {
    let is_grouped = |name: &str| {
        GROUPS
            .iter()
            .any(|(_, plugins)| plugins.iter().any(|(own, _)| *own == name))
    };
    let groups = GROUPS.iter().map(|(group, plugins)| {
        let mut tiles: Tiles<'a> = Vec::new();
        for (name, about) in *plugins {
            let found = enabled.iter().find(|enabled| *enabled == name);
            tiles.extend(found.map(|name| (*name, *about)));
        }
        if plugins.is_empty() {
            let others = enabled.iter().filter(|name| !is_grouped(name));
            tiles.extend(others.map(|name| (*name, "")));
        }
        (*group, tiles)
    });
    groups.filter(|(_, tiles)| !tiles.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plugins_that_nobody_grouped_are_listed_too() {
        let found = grouped(&["mine", "key-auth", "cors"]);
        assert_eq!(
            found
                .iter()
                .map(|(group, tiles)| (*group, tiles.iter().map(|(name, _)| *name).collect::<Vec<_>>()))
                .collect::<Vec<_>>(),
            [
                ("Authentication and security", vec!["key-auth", "cors"]),
                ("Others", vec!["mine"])
            ]
        );
    }
}
