//! The `filters` field of routes and of their backends: header changes, rewrites, redirects, CORS and mirrors.
//!
//! All strings in filters are taken literally, except for a `template`.

use crate::{
    check::Check,
    field::{Field, Shape},
    field_errors::FieldError,
    masking_rule::{MASK, Masking},
    record::{Record, value_at},
    typedef,
};
use serde_json::Value;

/// The maximum number of mirrors per route. Each mirror adds one upstream request to every request of the route.
const MIRRORS_MAX: usize = 16;

/// Hop-by-hop and framing headers. Filters cannot change them, because the gateway sets them itself.
const FRAMING: [&str; 7] = [
    "connection",
    "content-length",
    "keep-alive",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
/// Request headers that filters cannot change, because the gateway either drops them or sends its own value to the
/// service.
const NOT_FORWARDED: [&str; 6] = [
    "expect",
    "http2-settings",
    "proxy",
    "proxy-connection",
    "x-kong-request-id",
    "x-real-ip",
];

pub(super) fn field() -> Field {
    let request_headers = headers(&NOT_FORWARDED).check(host_is_only_set());
    let filters = Shape::new(vec![
        (
            "request_headers",
            optional(request_headers).describe(
                "Changes to the request headers. They are applied after the changes that plugins make.",
            ),
        ),
        (
            "response_headers",
            optional(headers(&[]))
                .describe("Changes to the headers of every response, including errors and redirects."),
        ),
        ("rewrite", rewrite()),
        ("redirect", redirect()),
        ("cors", cors()),
        ("mirrors", mirrors()),
    ]);
    optional(filters.check(Check::MutuallyExclusive(vec!["rewrite", "redirect"])))
}

/// Returns the field that refers to a service by name or id. It is not a foreign key, so the service does not have to
/// exist.
pub(super) fn service() -> Field {
    typedef::utf8_name()
}

fn optional(shape: Shape) -> Field {
    Field::record_of(shape).nullable()
}

fn headers(refused: &'static [&'static str]) -> Shape {
    let name = || {
        Field::string().custom(move |value: &Value| {
            typedef::check_header_token(value)?;
            let name = value.as_str().unwrap_or_default().to_ascii_lowercase();
            if FRAMING.contains(&name.as_str()) || refused.contains(&name.as_str()) {
                return Err(format!("the header '{name}' cannot be changed").into());
            }
            Ok(())
        })
    };
    let value = || {
        Field::string()
            .len_min(0)
            .custom(header_value)
            .masked(Masking::HeaderValue)
    };
    let lines = || {
        Field::array(Field::record(vec![
            ("name", name().required().describe("Name of the header.")),
            ("value", value().required().describe("Value of the header.")),
        ]))
    };
    Shape::new(vec![
        (
            "remove",
            Field::array(name()).describe("Headers that are removed."),
        ),
        (
            "set",
            lines().describe("Headers to set, replacing existing headers of the same name."),
        ),
        (
            "add",
            lines().describe("Headers to add, keeping existing headers of the same name."),
        ),
    ])
}

fn header_value(value: &Value) -> Result<(), FieldError> {
    let mut bytes = value.as_str().unwrap_or_default().bytes();
    if bytes.any(|byte| byte.is_ascii_control() && byte != b'\t') {
        return Err("must not have control characters".into());
    }
    Ok(())
}

fn host_is_only_set() -> Check {
    Check::in_own_words(vec!["remove", "set", "add"], |edits: &Record| {
        let list = |field: &str| value_at(edits, field).as_array().cloned().unwrap_or_default();
        let is_host = |name: &Value| {
            name.as_str()
                .is_some_and(|name| name.eq_ignore_ascii_case("host"))
        };
        if list("remove").iter().any(is_host) || list("add").iter().any(|line| is_host(&line["name"])) {
            return Err("the header 'host' can only be set".to_owned());
        }
        let is_no_host = |text: &str| text != MASK && typedef::parse_address(text).is_err();
        let is_refused =
            |line: &Value| is_host(&line["name"]) && line["value"].as_str().is_some_and(is_no_host);
        if list("set").iter().any(is_refused) {
            return Err("the header 'host' must be set to a host with an optional port".to_owned());
        }
        Ok(())
    })
}

fn rewrite() -> Field {
    let host = typedef::host_with_optional_port().describe(
        "`Host` header that is sent to the service. If null, the header depends on the route's \
         `preserve_host`.",
    );
    optional(Shape::new(vec![("host", host), ("path", path())])).describe(
        "Rewrites the host or path of the request to the service. If the path is rewritten, `strip_path` and \
         the service's `path` are ignored.",
    )
}

fn path() -> Field {
    let text = || Field::string().len_min(0);
    let kinds = Shape::new(vec![
        ("full", text().describe("Replaces the whole path.")),
        (
            "prefix",
            text().describe("Replaces the part of the path that the route matched."),
        ),
        (
            "template",
            Field::string().masked(Masking::Url).describe(
                "Template that replaces the whole path and may include a query. `$1` to `$9` insert the \
                 capture groups of the matched path, and `$$` inserts a literal `$`.",
            ),
        ),
    ]);
    // An empty string counts as set here, because it stands for `/`.
    let one_kind = Check::in_own_words(vec!["full", "prefix", "template"], |path: &Record| {
        match path.values().filter(|value| !value.is_null()).count() {
            1 => Ok(()),
            _ => Err("must set exactly one of 'full', 'prefix', 'template'".to_owned()),
        }
    });
    optional(kinds.check(one_kind)).describe("The new path. If null, the request's path is kept.")
}

fn redirect() -> Field {
    let status = Field::integer()
        .one_of([301, 302, 303, 307, 308])
        .required()
        .default(302);
    let scheme = Field::string().one_of(["http", "https"]);
    optional(Shape::new(vec![
        ("status", status.describe("Status of the response.")),
        (
            "scheme",
            scheme.describe("Scheme to redirect to. If null, the request's scheme is kept."),
        ),
        (
            "host",
            typedef::host().describe("Host to redirect to. If null, the request's host is kept."),
        ),
        (
            "port",
            Field::integer().between(1, 65535).describe(
                "Port to redirect to. If null, the default port of `scheme` is used. If `scheme` is null \
                 too, the request's port is kept.",
            ),
        ),
        ("path", path()),
    ]))
    .describe("Responds with a redirect, before plugins run. The query is kept.")
}

fn cors() -> Field {
    let origin = Field::string().match_any(
        [
            r"^\*$",
            r"^https?://(\*|(\*\.)?[A-Za-z0-9_.-]+|\[[0-9A-Fa-f:.]+\])(:[0-9]{1,5})?$",
        ],
        "must be '*', or an origin such as https://app.example or https://*.example:8443",
    );
    let names = || Field::array(typedef::header_token()).masked(Masking::Never);
    let max_age = Field::integer().between(0, i32::MAX).required().default(5);
    optional(Shape::new(vec![
        (
            "origins",
            Field::array(origin).describe(
                "Allowed origins. `*` alone allows every origin, and `*` at the start of a host name matches \
                 its subdomains.",
            ),
        ),
        (
            "methods",
            names().describe("Methods that cross-origin requests may use. `*` allows all methods."),
        ),
        (
            "headers",
            names().describe("Headers that cross-origin requests may have. `*` allows all headers."),
        ),
        (
            "exposed_headers",
            names().describe(
                "Response headers that cross-origin scripts may read. `*` exposes all headers, unless \
                 `credentials` is set.",
            ),
        ),
        (
            "credentials",
            Field::boolean()
                .required()
                .default(false)
                .describe("Whether browsers may send credentials such as cookies.")
                .protects_when(false),
        ),
        (
            "max_age",
            max_age.describe("Time for which browsers may cache the response to a preflight, in seconds."),
        ),
    ]))
    .describe("Cross-origin resource sharing. Preflights are answered before plugins run.")
}

fn mirrors() -> Field {
    let percent = Field::number().between(0, 100).required().default(100);
    let mirror = Field::record(vec![
        (
            "service",
            service()
                .required()
                .describe("Name or id of the service that gets the mirrored requests."),
        ),
        (
            "percent",
            percent.describe("Percentage of the requests that are mirrored."),
        ),
    ]);
    typedef::short_list(mirror, MIRRORS_MAX)
        .describe("Services that get copies of the requests. Their responses are ignored.")
}
