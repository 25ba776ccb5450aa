//! `forward-auth`: another server decides whether a request may pass, as with Traefik's `forwardAuth` and nginx's
//! `auth_request`.

mod handler;
mod original_request;
mod url_template;

use super::{authorizer_client, authorizer_headers::names_field};
use serde_json::json;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::{flag, refuse_foreign};
use troop_schema::{
    Access, Bound, Category, Descriptor, Effect, Field, Masking, Meaning, PluginSchema, Property,
    TrafficEffect, typedef,
};
use url_template::UrlTemplate;

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Authenticates)
    .summary("Another server decides who may pass.")
    .replaceable()
    .properties(&[Property::ProtectsByBody])
    .fields(&[("response_headers_regex", Meaning::Pattern)]);

pub struct ForwardAuth;

impl Plugin for ForwardAuth {
    fn name(&self) -> &'static str {
        "forward-auth"
    }

    /// Runs after the plugins that identify a consumer, so that the authorizer receives the consumer, and before the
    /// plugins that read the body.
    fn priority(&self) -> i32 {
        1002
    }

    fn schema(&self) -> PluginSchema {
        let mut fields = call_fields();
        fields.extend(decision_fields());
        fields.extend(authorizer_client::fields());
        PluginSchema::new(self.name(), fields)
            .described(DESCRIPTOR)
            .on_traffic(TrafficEffect::Bounds(Bound::Unmeasured), "timeout")
            .neutral_to_access("response_cookies refusal signin_url signin_redirect_param")
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        refuse_foreign(setup.config, self)?;
        let client = authorizer_client::configure(setup, self)?;
        Ok(Arc::new(handler::Authorizer::configure(
            setup.read(self)?,
            client,
        )?))
    }
}

fn url(parse: fn(&str) -> Result<UrlTemplate, String>) -> Field {
    Field::string().custom(move |text| Ok(parse(text.as_str().unwrap_or_default()).map(drop)?))
}

/// The fields that configure the request to the authorizer.
fn call_fields() -> Vec<(&'static str, Field)> {
    vec![
        (
            "url",
            url(UrlTemplate::of_authorizer).required().masked(Masking::Url).access(Access::Opaque).describe(
                "URL of the authorization server. Variables such as `$host` are allowed only in the query. \
                 As the one exception, the path may end with `$request_uri` if no query follows.",
            ),
        ),
        (
            "method",
            typedef::http_method()
                .required()
                .default("GET")
                .access(Access::Opaque).describe("HTTP method of the request to the authorization server."),
        ),
        (
            "preserve_method",
            flag(false).access(Access::Opaque).describe(
                "Whether the authorization server is called with the client's method instead of `method`.",
            ),
        ),
        (
            "trust_forward_header",
            Field::boolean().default(false).unlisted().access(Access::Opaque).describe(
                "Whether `X-Forwarded-*` headers from a proxy in `trusted_ips` are passed to the \
                 authorization server.",
            ).protects_when(false),
        ),
        (
            "request_headers",
            names_field().access(Access::Opaque).describe(
                "Request headers that are passed to the authorization server. An empty list passes all \
                 headers.",
            ),
        ),
        (
            "extra_headers",
            Field::map(typedef::header_name(), Field::string().referenceable())
                .access(Access::Opaque).describe("Additional headers that are sent to the authorization server."),
        ),
        (
            "forward_body",
            flag(false).access(Access::Opaque).describe("Whether the request body is passed to the authorization server."),
        ),
        (
            "max_body_size",
            Field::integer()
                .required()
                .between(1, 8 << 20)
                .default(1 << 20)
                .access(Access::MAXIMUM).describe(
                    "Maximum size of a request body, in bytes, if `forward_body` is true. Larger requests \
                     get a 413.",
                ),
        ),
    ]
}

/// The fields that configure how the authorizer's response is handled.
fn decision_fields() -> Vec<(&'static str, Field)> {
    let pattern = Field::string().custom(|text| {
        let compiled = handler::names_pattern(text.as_str().unwrap_or_default());
        compiled.map(drop).map_err(|_| "not a valid regex".into())
    });
    vec![
        (
            "response_headers",
            names_field().access(Access::Requirement).describe(
                "Headers of the authorization server's 2xx response that are passed on to the service. Any \
                 values that the client sends in these headers are always removed.",
            ),
        ),
        (
            "response_headers_regex",
            pattern.access(Access::Requirement).describe(
                "Headers whose names match this case-insensitive regular expression are treated like those \
                 in `response_headers`.",
            ),
        ),
        (
            "response_cookies",
            Field::array(Field::string())
                .required()
                .default(json!([]))
                .masked(Masking::Never)
                .describe(
                    "Names of the cookies that are passed from the authorization server's 2xx response to \
                     the client. `*` passes all cookies.",
                ),
        ),
        (
            "refusal",
            Field::string()
                .required()
                .default("response")
                .one_of(["response", "status"])
                .describe(
                    "What the client gets when the authorization server rejects a request. `response` relays \
                     the server's whole response. `status` keeps a status of 401 or 403 but sends a generic \
                     body, and turns any other rejection into a 500.",
                ),
        ),
        (
            "signin_url",
            url(UrlTemplate::of_signin).masked(Masking::Url).describe(
                "URL to which the client is redirected when the authorization server returns 401. The URL \
                 may contain variables such as `$host`. If null, the client gets the 401.",
            ),
        ),
        (
            "signin_redirect_param",
            Field::string()
                .default("rd")
                .matches("^[A-Za-z0-9._~-]+$")
                .describe(
                    "Name of a query argument that carries the original URL to the sign-in page. The \
                     argument is appended to `signin_url`, unless that URL already has an argument with \
                     this name. If null, no argument is added.",
                ),
        ),
    ]
}
