//! Fields of `openid-connect` for sessions, logins, logouts and error responses.

use super::{
    fields::{Fields, seconds},
    stored_sessions::redis_field,
};
use crate::openid::config::texts;
use serde_json::json;
use troop_plugins_shared::config::flag;
use troop_schema::{Access, Field, Masking, typedef};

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
            Field::string().referenceable().secret().credential().describe(
                "Secret that encrypts cookies. If null, the cluster generates keys and rotates them every \
                 week.",
            ),
        ),
        (
            "session_storage",
            Field::string()
                .one_of(["cookie", "kong", "memcache", "memcached", "redis"])
                .default("cookie")
                .access(Access::Selects)
                .describe(
                    "Where sessions are stored: in the encrypted cookie, in the cluster's replicated store \
                     (`kong`) or in Redis. With `kong` or `redis`, a logout ends the session on all nodes. \
                     troop does not use Memcached, and treats the values `memcache` and `memcached` as \
                     `kong`.",
                ).protects_when("kong").protects_when("redis"),
        ),
        ("redis", redis_field()),
        (
            "session_cookie_name",
            typedef::cookie_name()
                .default("session")
                .access(Access::Selects)
                .describe("Name of the session cookie."),
        ),
        (
            "session_cookie_path",
            Field::string()
                .default("/")
                .masked(Masking::Url)
                .describe("Path of the session cookie."),
        ),
        (
            "session_cookie_domain",
            Field::string().describe(
                "`Domain` attribute of the session cookie. If null, the cookie is valid only for the \
                 requested host.",
            ),
        ),
        (
            "session_cookie_http_only",
            flag(true).describe("Whether the session cookie is hidden from scripts.").protects_when(true),
        ),
        (
            "session_cookie_secure",
            Field::boolean().describe(
                "Whether the session cookie has the `Secure` attribute. By default, the attribute is set if \
                 the user logged in over HTTPS.",
            ).protects_when(true).protects_when(serde_json::Value::Null),
        ),
        (
            "session_cookie_same_site",
            same_site.describe("`SameSite` attribute of the session cookie.")
                .protects_when("Strict").protects_when("Lax"),
        ),
        (
            "session_idling_timeout",
            seconds(
                900,
                "Idle time after which a session ends, in seconds. 0 disables this timeout.",
            )
            .access(Access::OPTIONAL_MAXIMUM),
        ),
        (
            "session_rolling_timeout",
            seconds(
                3_600,
                "A session ends this many seconds after its cookie was last renewed. 0 disables this \
                 timeout.",
            )
            .access(Access::OPTIONAL_MAXIMUM),
        ),
        (
            "session_absolute_timeout",
            seconds(
                86_400,
                "A session ends this many seconds after login, even if it is still in use. 0 disables this \
                 timeout.",
            )
            .access(Access::OPTIONAL_MAXIMUM),
        ),
        (
            "refresh_tokens",
            flag(true).access(Access::Selects).describe(
                "Whether the gateway uses a session's refresh token to replace an expired access token.",
            ),
        ),
        (
            "authorization_cookie_name",
            typedef::cookie_name()
                .default("authorization")
                .describe("Prefix of the names of cookies that hold the state of an unfinished login."),
        ),
        (
            "authorization_rolling_timeout",
            seconds(
                600,
                "Time that a user has to complete a login at the provider, in seconds.",
            ),
        ),
        (
            "authorization_query_args_names",
            texts().describe("Names of additional query arguments for the authorization endpoint."),
        ),
        (
            "authorization_query_args_values",
            texts().masked(Masking::Whole).describe(
                "Values of the arguments named in `authorization_query_args_names`, in the same order.",
            ),
        ),
        (
            "max_age",
            Field::number()
                .between(0, 100_000_000)
                .access(Access::Selects)
                .describe(
                    "At login, users must authenticate again if they last authenticated at the provider \
                     more than this many seconds ago.",
                ),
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
            Field::array(Field::string().one_of(["code"]))
                .or_single()
                .default(json!(["code"]))
                .describe("OAuth response type that is requested at login. Only `code` is supported."),
        ),
        (
            "require_proof_key_for_code_exchange",
            Field::boolean()
                .access(Access::Selects)
                .describe("Whether logins are protected by PKCE. If null, PKCE is used.")
                .protects_when(true).protects_when(serde_json::Value::Null),
        ),
        (
            "login_action",
            Field::string()
                .one_of(["upstream", "response", "redirect"])
                .default("upstream")
                .describe(
                    "What the browser gets after login: the requested page (`upstream`), the tokens \
                     (`response`), or a redirect to `login_redirect_uri` (`redirect`).",
                ),
        ),
        (
            "login_redirect_uri",
            texts().masked(Masking::Url).describe(
                "URL to which the browser is redirected after login, if `login_action` is `redirect`.",
            ),
        ),
        (
            "logout_methods",
            Field::array(Field::string().one_of(["POST", "GET", "DELETE"]))
                .or_single()
                .default(json!(["POST", "DELETE"]))
                .describe("HTTP methods that a logout request may use."),
        ),
        (
            "logout_uri_suffix",
            Field::string().describe("Path suffix that marks a request as a logout."),
        ),
        (
            "logout_query_arg",
            Field::string().describe("Query argument that marks a request as a logout."),
        ),
        (
            "logout_post_arg",
            Field::string().describe("Form field that marks a request as a logout."),
        ),
        (
            "logout_revoke",
            flag(false).describe("Whether the session's tokens are revoked at the provider at logout.")
                .protects_when(true),
        ),
        (
            "logout_redirect_uri",
            texts()
                .masked(Masking::Url)
                .describe("URL to which the provider redirects the browser after logout."),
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
            texts()
                .masked(Masking::Url)
                .describe("URL to which clients are redirected instead of getting a 401."),
        ),
        (
            "forbidden_redirect_uri",
            texts()
                .masked(Masking::Url)
                .describe("URL to which clients are redirected instead of getting a 403."),
        ),
        (
            "unexpected_redirect_uri",
            texts()
                .masked(Masking::Url)
                .describe("URL to which clients are redirected instead of getting a 500."),
        ),
        (
            "display_errors",
            flag(false)
                .describe("Whether error responses explain why the request was rejected.")
                .protects_when(false),
        ),
        (
            "expose_error_code",
            flag(true).describe(
                "Whether the `WWW-Authenticate` response header includes an OAuth error code, such as \
                 `invalid_token`.",
            ),
        ),
    ]
}
