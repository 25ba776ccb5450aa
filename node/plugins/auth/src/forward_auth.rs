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
use troop_schema::{Category, Descriptor, Effect, Field, Masking, Meaning, PluginSchema, Property, typedef};
use url_template::UrlTemplate;

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Authenticates)
    .summary("Another server decides who may pass.")
    .level(4)
    .properties(&[Property::ProtectsByBody])
    .fields(&[
        ("response_headers_regex", Meaning::Pattern),
        ("trust_forward_header", Meaning::Level5),
    ]);

pub struct ForwardAuth;

impl Plugin for ForwardAuth {
    fn name(&self) -> &'static str {
        "forward-auth"
    }

    /// After the plugins that find a consumer, so that the authorizer learns it, and before those that read the body.
    fn priority(&self) -> i32 {
        1002
    }

    fn schema(&self) -> PluginSchema {
        let mut fields = call_fields();
        fields.extend(decision_fields());
        fields.extend(authorizer_client::fields());
        PluginSchema::new(self.name(), fields).described(DESCRIPTOR)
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

/// What the authorizer gets.
fn call_fields() -> Vec<(&'static str, Field)> {
    vec![
        (
            "url",
            url(UrlTemplate::of_authorizer)
                .required()
                .describe("URL of the authorizer. Its query may have variables such as `$host`; without one it may end with `$request_uri`."),
        ),
        (
            "method",
            typedef::http_method()
                .required()
                .default("GET")
                .describe("Method of the call."),
        ),
        (
            "preserve_method",
            flag(false).describe("Whether the call has the method of the request instead."),
        ),
        (
            "trust_forward_header",
            Field::boolean()
                .default(false)
                .unlisted()
                .describe("Whether the authorizer gets the `X-Forwarded-*` of a proxy in `trusted_ips`."),
        ),
        (
            "request_headers",
            names_field().describe("Headers of the request that the authorizer gets; empty for all."),
        ),
        (
            "extra_headers",
            Field::map(typedef::header_name(), Field::string().referenceable())
                .describe("Further headers for the authorizer, by name."),
        ),
        (
            "forward_body",
            flag(false).describe("Whether the authorizer gets the body of the request."),
        ),
        (
            "max_body_size",
            Field::integer()
                .required()
                .between(1, 8 << 20)
                .default(1 << 20)
                .describe("With `forward_body`, the size in bytes above which a request gets a 413."),
        ),
    ]
}

/// What becomes of its response.
fn decision_fields() -> Vec<(&'static str, Field)> {
    let pattern = Field::string().custom(|text| {
        let compiled = handler::names_pattern(text.as_str().unwrap_or_default());
        compiled.map(drop).map_err(|_| "not a valid regex".into())
    });
    vec![
        (
            "response_headers",
            names_field().describe(
                "Headers of a 2xx response that the service gets. The client's own values are always removed.",
            ),
        ),
        (
            "response_headers_regex",
            pattern.describe("The same for all headers whose names this regular expression finds, in any case."),
        ),
        (
            "response_cookies",
            Field::array(Field::string())
                .required()
                .default(json!([]))
                .masked(Masking::Never)
                .describe("Names of the cookies that a 2xx response may set in the client; `*` for all."),
        ),
        (
            "refusal",
            Field::string()
                .required()
                .default("response")
                .one_of(["response", "status"])
                .describe(
                    "What a refused client gets: the authorizer's whole `response`, or only its `status` 401 or 403, \
                     and 500 for any other.",
                ),
        ),
        (
            "signin_url",
            url(UrlTemplate::of_signin).describe(
                "Where clients are redirected after a 401; it may have variables. Null sends the 401 to them.",
            ),
        ),
        (
            "signin_redirect_param",
            Field::string()
                .default("rd")
                .matches("^[A-Za-z0-9._~-]+$")
                .describe("Argument with the URL of the request, added to `signin_url` unless it is there; null for none."),
        ),
    ]
}
