//! The plugins that a generated route can have beside the cache: all that name a caller, and all whose descriptors say
//! that they change requests or responses. A new such plugin fails here until it has configurations.

use crate::plugin_pairs::{logins::Logins, plugins_with};
use serde_json::{Value, json};
use std::net::SocketAddr;

const CHANGING: &str = "Change requests and responses";

pub struct PluginChoices {
    pub logins: Vec<Login>,
    /// Each plugin with its configurations.
    pub others: Vec<(String, Vec<Value>)>,
}

pub struct Login {
    pub name: String,
    pub config: Value,
    pub can_hide_credentials: bool,
    pub has_anonymous: bool,
}

impl PluginChoices {
    pub fn of(logins: &Logins, service: SocketAddr) -> Self {
        let (admin, configs, others) = (logins.node.admin(), logins.configs(), configurations(service));
        let schema = admin.get("/schemas/plugins?unlisted=1").expecting(200).json();
        let descriptors = schema["descriptors"].as_array().expect("descriptors").iter();
        let changing = descriptors.filter(|descriptor| descriptor["category"] == CHANGING);
        let changing: Vec<_> = changing.filter_map(|own| own["name"].as_str()).collect();
        let missing: Vec<_> = changing
            .iter()
            .filter(|name| others.get(name).is_none())
            .collect();
        assert!(changing.contains(&"response-transformer"), "{changing:?}");
        assert!(missing.is_empty(), "these need configurations: {missing:?}");
        let login = |name: String| {
            let schema = admin
                .get(&format!("/schemas/plugins/{name}"))
                .expecting(200)
                .text();
            Login {
                config: configs[&name].clone(),
                can_hide_credentials: schema.contains("\"hide_credentials\":"),
                has_anonymous: schema.contains("\"anonymous\":"),
                name,
            }
        };
        let logins = plugins_with(&logins.node, "names_caller", &configs);
        let others = others.as_object().expect("an object").iter();
        let others = others.map(|(name, list)| (name.clone(), list.as_array().expect("a list").clone()));
        PluginChoices {
            logins: logins.into_iter().map(login).collect(),
            others: others.filter(|(_, list)| !list.is_empty()).collect(),
        }
    }
}

/// Lists of configurations by plugin.
fn configurations(service: SocketAddr) -> Value {
    let requests = json!([
        {"rename": {"headers": ["Authorization:X-Token"]}},
        {"remove": {"headers": ["Cookie", "If-None-Match"], "querystring": ["a"]}},
        {"add": {"headers": ["Authorization:Bearer gateway", "X-User:$(headers.name or 'none')"]}},
        {"append": {"headers": ["Accept-Language:fr"], "querystring": ["b:3"]}},
    ]);
    let responses = json!([
        {"replace": {"headers": ["Vary:Origin"]}},
        {"remove": {"headers": ["Vary"]}, "append": {"json": ["list:b"]}},
        {"rename": {"headers": ["Vary:X-Vary"]}},
        {"append": {"json": ["list:c"]}},
        {"replace": {"headers": ["Cache-Control:max-age=600"]}},
    ]);
    json!({
        "request-transformer": requests,
        "request-transformer-advanced": requests,
        "response-transformer": responses,
        "response-transformer-advanced": responses,
        "pre-function": scripts(),
        "post-function": scripts(),
        "cors": [{"origins": ["http://a.test", "http://b.test"]}],
        "correlation-id": [{"echo_downstream": true}],
        "canary": [{"percentage": 0, "upstream_uri": "/new", "canary_by_header_name": "Canary"}],
        "route-by-header": [{"rules": [{"upstream_name": "nowhere", "condition": {"never": "sent"}}]}],
        "route-transformer-advanced": [{"path": "/$(headers.name or 'none')", "port": service.port().to_string()}],
        "exit-transformer": [{"functions": ["return function(status, body, headers) return 418, body, headers end"]}],
        // These respond in place of the service, so nothing is stored.
        "aws-lambda": [],
        "azure-functions": [],
        "redirect": [],
        "request-termination": [],
        // These need a gRPC service.
        "grpc-gateway": [],
        "grpc-web": [],
    })
}

/// In `access` they edit every request. A hit skips later plugins, so one that edits only some would be visible.
fn scripts() -> Value {
    let name = "(kong.request.get_header('name') or 'none')";
    let append_name = format!("if ngx.arg[2] then ngx.arg[1] = (ngx.arg[1] or '') .. {name} end");
    json!([
        {"access": [format!("kong.service.request.set_header('X-User', {name})")]},
        {"access": [format!("kong.service.request.set_header('Authorization', {name})")]},
        {"access": [format!("kong.service.request.set_raw_query('user=' .. {name})")]},
        {"access": ["kong.response.set_header('Vary', 'Origin')"]},
        {"access": ["kong.client.authenticate({ id = 'application' }, { id = 'shared' })"]},
        {"header_filter": ["kong.response.clear_header('Vary')"], "body_filter": [append_name]},
        {
            "header_filter": ["kong.response.set_header('X-Hit', tostring(kong.ctx.shared.proxy_cache_hit ~= nil))"],
            "body_filter": [append_name],
        },
    ])
}
