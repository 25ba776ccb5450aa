//! `session`: keeps clients logged in after another plugin has authenticated them.

mod cookie;
mod credential;
mod handler;
mod ticket;

use serde_json::{Value, json};
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_schema::{
    Access, Auto, Category, Descriptor, Effect, Field, InstanceLint, Masking, PluginSchema, Property, Record,
    Shorthand, TrafficEffect, typedef,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Transforms)
    .extra_kib(1)
    .summary("A cookie keeps clients logged in.")
    .properties(&[Property::NamesCaller, Property::FailsClosed])
    .essential("secret storage idling_timeout rolling_timeout")
    .lint(lint);

pub struct SessionPlugin;

impl Plugin for SessionPlugin {
    fn name(&self) -> &'static str {
        "session"
    }

    fn priority(&self) -> i32 {
        1900
    }

    fn schema(&self) -> PluginSchema {
        schema()
            .described(DESCRIPTOR)
            .neutral_to_access(
                "cookie_path cookie_domain cookie_same_site cookie_http_only cookie_secure response_headers \
             request_headers read_body_for_logout logout_methods logout_query_arg logout_post_arg",
            )
            .on_traffic(TrafficEffect::EditsRequests, "hide_credentials")
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(handler::SessionHandler::configure(self, setup)?))
    }
}

/// The session properties that can be sent in `Session-*` headers.
const SESSION_PROPERTIES: [&str; 7] = [
    "id",
    "audience",
    "subject",
    "timeout",
    "idling-timeout",
    "rolling-timeout",
    "absolute-timeout",
];

fn text(default: &'static str, about: &'static str) -> Field {
    Field::string().default(default).describe(about)
}

fn seconds(default: u32, about: &'static str) -> Field {
    Field::number().default(default).describe(about)
}

fn option(default: bool, about: &'static str) -> Field {
    Field::boolean().default(default).describe(about)
}

/// The schema has the same fields and defaults as Kong's plugin, plus `hide_credentials`.
fn schema() -> PluginSchema {
    let schema =
        PluginSchema::new(
            "session",
            vec![
            (
                "secret",
                Field::string()
                    .auto(Auto::UnreportedToken)
                    .secret()
                    .referenceable()
                    .credential()
                    .describe(
                        "Secret from which the cookies' encryption key is derived. If omitted, a random \
                         secret is generated.",
                    ),
            ),
            (
                "storage",
                Field::string()
                    .default("cookie")
                    .one_of(["cookie", "kong"])
                    .access(Access::Selects).describe(
                        "Whether sessions are stored in the cookie or in the cluster (`kong`). Sessions \
                         stored in cookies cannot be deleted on the server.",
                    ).protects_when("kong"),
            ),
            (
                "audience",
                text(
                    "default",
                    "Name of the application that the sessions belong to. A session with a different \
                     audience is not accepted.",
                ).access(Access::Selects),
            ),
            (
                "idling_timeout",
                seconds(
                    900,
                    "Idle time after which a session ends, in seconds. 0 disables this timeout.",
                ).access(Access::OPTIONAL_MAXIMUM),
            ),
            (
                "rolling_timeout",
                seconds(
                    3600,
                    "A session ends this many seconds after it was last renewed. A request renews the \
                     session once three quarters of the timeout have passed. 0 disables this timeout.",
                ).access(Access::OPTIONAL_MAXIMUM),
            ),
            (
                "absolute_timeout",
                seconds(
                    86400,
                    "A session ends this many seconds after login, even if it is still in use. 0 disables \
                     this timeout.",
                ).access(Access::OPTIONAL_MAXIMUM),
            ),
            (
                "stale_ttl",
                seconds(
                    10,
                    "How long the old cookie stays valid after a session is renewed, in seconds. This \
                     applies only if `storage` is `kong`.",
                ).access(Access::MAXIMUM),
            ),
            ("cookie_name", text("session", "Name of the cookie.").access(Access::Selects)),
            (
                "cookie_path",
                text("/", "Path for which browsers send the cookie.").masked(Masking::Url),
            ),
            (
                "cookie_domain",
                Field::string().describe(
                    "Domain for which browsers send the cookie. If null, the cookie is valid only for \
                     the requested host.",
                ),
            ),
            (
                "cookie_same_site",
                text(
                    "Strict",
                    "`SameSite` attribute of the cookie. With `Default`, the browser's default applies.",
                )
                .one_of(["Strict", "Lax", "None", "Default"]).protects_when("Strict").protects_when("Lax"),
            ),
            (
                "cookie_http_only",
                option(
                    true,
                    "Whether the cookie has the `HttpOnly` attribute, which hides it from scripts.",
                ).protects_when(true),
            ),
            (
                "cookie_secure",
                option(true, "Whether browsers send the cookie over https only.").protects_when(true),
            ),
            (
                "remember",
                option(
                    false,
                    "Whether clients stay logged in when their browser is closed.",
                ).access(Access::Accepts),
            ),
            (
                "remember_cookie_name",
                text(
                    "remember",
                    "Name of the persistent cookie that is set if `remember` is true.",
                ).access(Access::Selects),
            ),
            (
                "remember_rolling_timeout",
                seconds(
                    604_800,
                    "Like `rolling_timeout`, but for the persistent sessions that `remember` creates.",
                ).access(Access::OPTIONAL_MAXIMUM),
            ),
            (
                "remember_absolute_timeout",
                seconds(
                    2_592_000,
                    "Like `absolute_timeout`, but for the persistent sessions that `remember` creates.",
                ).access(Access::OPTIONAL_MAXIMUM),
            ),
            (
                "response_headers",
                Field::set(Field::string().one_of(SESSION_PROPERTIES)).describe(
                    "Session properties that are sent to the client in headers such as `Session-Id`.",
                ),
            ),
            (
                "request_headers",
                Field::set(Field::string().one_of(SESSION_PROPERTIES)).describe(
                    "Session properties that are sent to the service in headers such as `Session-Id`.",
                ),
            ),
            (
                "read_body_for_logout",
                option(
                    false,
                    "Whether the request body is searched for `logout_post_arg`.",
                ),
            ),
            (
                "logout_methods",
                Field::set(Field::string().one_of(["GET", "POST", "DELETE"]))
                    .default(json!(["POST", "DELETE"]))
                    .describe("HTTP methods that a logout request may use."),
            ),
            (
                "logout_query_arg",
                text(
                    "session_logout",
                    "Query argument that marks a request as a logout.",
                ),
            ),
            (
                "logout_post_arg",
                text("session_logout", "Body field that marks a request as a logout."),
            ),
            (
                "hide_credentials",
                Field::boolean().default(true).unlisted().since(10).access(Access::Neutral).describe(
                    "Whether the session's cookies are removed from the request to the service.",
                ).protects_when(true),
            ),
        ],
        )
        .protocols(typedef::PROTOCOLS)
        .without_consumer();
    with_old_names(schema)
}

/// Adds the field names of Kong 3.1 and older as aliases.
fn with_old_names(schema: PluginSchema) -> PluginSchema {
    let one = |name: &str, value: &Value| Record::from_iter([(name.to_owned(), value.clone())]);
    let renamed =
        |old, new: &'static str, field: Field| Shorthand::new(old, field, move |value| one(new, value));
    let same_site = Shorthand::new(
        "cookie_samesite",
        Field::string().describe("Former name of `cookie_same_site`."),
        move |value| match value.as_str() {
            Some("off") => one("cookie_same_site", &json!("Lax")),
            _ => one("cookie_same_site", value),
        },
    );
    let ignored =
        Field::number().describe("Deprecated field from Kong 3.1 and older. Has no effect, as in Kong.");
    schema
        .shorthand(renamed(
            "cookie_lifetime",
            "rolling_timeout",
            Field::number().describe("Former name of `rolling_timeout`."),
        ))
        .shorthand(renamed(
            "cookie_idletime",
            "idling_timeout",
            Field::number().describe("Former name of `idling_timeout`."),
        ))
        .shorthand(same_site)
        .shorthand(renamed(
            "cookie_httponly",
            "cookie_http_only",
            Field::boolean().describe("Former name of `cookie_http_only`."),
        ))
        .shorthand(renamed(
            "cookie_discard",
            "stale_ttl",
            Field::number().describe("Former name of `stale_ttl`."),
        ))
        .shorthand(Shorthand::new("cookie_renew", ignored, |_| Record::new()))
        .shorthand(renamed(
            "cookie_persistent",
            "remember",
            Field::boolean().describe("Former name of `remember`."),
        ))
}

fn lint(_instance: &Value) -> InstanceLint {
    InstanceLint {
        needs_anonymous: true,
        ..InstanceLint::default()
    }
}
