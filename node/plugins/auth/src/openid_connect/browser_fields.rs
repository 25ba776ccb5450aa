//! Fields of `openid-connect` for sessions, logins, logouts and error responses.

use super::{
    fields::{Fields, seconds},
    stored_sessions::redis_field,
};
use crate::openid::config::texts;
use serde_json::json;
use troop_plugins_shared::config::flag;
use troop_schema::{Field, typedef};

pub(super) fn of_browsers() -> Fields {
    [browser(), refusals()].concat()
}

fn browser() -> Fields {
    let same_site = Field::string()
        .one_of(["Strict", "Lax", "None", "Default"])
        .default("Lax");
    vec![
        (
            "session_secret",
            Field::string().referenceable().secret().describe(
                "Secret that encrypts cookies; null for keys that the cluster makes and replaces every week.",
            ),
        ),
        (
            "session_storage",
            Field::string()
                .one_of(["cookie", "kong", "memcache", "memcached", "redis"])
                .default("cookie")
                .describe(
                    "Where sessions are: in the encrypted cookie, in the replicated store (`kong`) or in a Redis \
                     server. A logout ends those in a store everywhere. `memcached` means `kong`.",
                ),
        ),
        ("redis", redis_field()),
        (
            "session_cookie_name",
            typedef::cookie_name()
                .default("session")
                .describe("Name of the session cookie."),
        ),
        (
            "session_cookie_path",
            Field::string()
                .default("/")
                .describe("Path of the session cookie."),
        ),
        (
            "session_cookie_domain",
            Field::string().describe("Domain of the session cookie; null for the host."),
        ),
        (
            "session_cookie_http_only",
            flag(true).describe("Whether the session cookie is hidden from scripts."),
        ),
        (
            "session_cookie_secure",
            Field::boolean()
                .describe("Whether the session cookie is sent over https only; null: if the login was."),
        ),
        (
            "session_cookie_same_site",
            same_site.describe("Which requests of other sites have the session cookie."),
        ),
        (
            "session_idling_timeout",
            seconds(
                900,
                "A session ends when it is not used for this time, in s; 0: never.",
            ),
        ),
        (
            "session_rolling_timeout",
            seconds(
                3_600,
                "A session ends when its cookie is not renewed for this time, in s; 0: never.",
            ),
        ),
        (
            "session_absolute_timeout",
            seconds(
                86_400,
                "A session ends this time after the login, in s; 0: never.",
            ),
        ),
        (
            "refresh_tokens",
            flag(true).describe("Whether expired access tokens of sessions are renewed."),
        ),
        (
            "authorization_cookie_name",
            typedef::cookie_name()
                .default("authorization")
                .describe("Prefix of the names of cookies that hold a login in progress."),
        ),
        (
            "authorization_rolling_timeout",
            seconds(600, "Longest time for a login at the provider, in s."),
        ),
        (
            "authorization_query_args_names",
            texts().describe("Further arguments of the login page."),
        ),
        (
            "authorization_query_args_values",
            texts().describe("Their values, in the same order."),
        ),
        (
            "max_age",
            Field::number()
                .between(0, 100_000_000)
                .describe("Longest time since the user entered a password, in s."),
        ),
        (
            "response_mode",
            Field::string()
                .one_of(["query", "form_post"])
                .default("query")
                .describe("How the provider sends the result of a login."),
        ),
        (
            "response_type",
            Field::array(Field::string().one_of(["code"])).or_single().default(json!(["code"])).describe("What the provider returns for a login. Only a code is supported."),
        ),
        (
            "require_proof_key_for_code_exchange",
            Field::boolean().describe("Whether logins are protected by PKCE; null: they are."),
        ),
        (
            "login_action",
            Field::string()
                .one_of(["upstream", "response", "redirect"])
                .default("upstream")
                .describe(
                    "What follows a login: the page that was asked for, the tokens, or `login_redirect_uri`.",
                ),
        ),
        (
            "login_redirect_uri",
            texts().describe("Page after a login with `login_action` `redirect`."),
        ),
        (
            "logout_methods",
            Field::array(Field::string().one_of(["POST", "GET", "DELETE"]))
                .or_single()
                .default(json!(["POST", "DELETE"]))
                .describe("Methods of logouts."),
        ),
        (
            "logout_uri_suffix",
            Field::string().describe("How paths of logouts end."),
        ),
        (
            "logout_query_arg",
            Field::string().describe("Query argument of logouts."),
        ),
        (
            "logout_post_arg",
            Field::string().describe("Field of a form that logs out."),
        ),
        (
            "logout_revoke",
            flag(false).describe("Whether a logout makes the tokens invalid at the provider."),
        ),
        (
            "logout_redirect_uri",
            texts().describe("Page after the logout at the provider."),
        ),
    ]
}

fn refusals() -> Fields {
    vec![
        (
            "unauthorized_error_message",
            Field::string()
                .default("Unauthorized")
                .describe("Message of 401 responses."),
        ),
        (
            "forbidden_error_message",
            Field::string()
                .default("Forbidden")
                .describe("Message of 403 responses."),
        ),
        (
            "unauthorized_redirect_uri",
            texts().describe("Page instead of 401 responses."),
        ),
        (
            "forbidden_redirect_uri",
            texts().describe("Page instead of 403 responses."),
        ),
        (
            "unexpected_redirect_uri",
            texts().describe("Page instead of 500 responses."),
        ),
        (
            "display_errors",
            flag(false).describe("Whether refused clients are told the reason."),
        ),
        (
            "expose_error_code",
            flag(true).describe("Whether `WWW-Authenticate` has an error code."),
        ),
    ]
}
