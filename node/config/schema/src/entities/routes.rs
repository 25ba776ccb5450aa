//! Routes, which select the requests that are forwarded to a service.
//!
//! The first protocol of a route selects its subschema (HTTP, stream or gRPC). The subschema forbids the fields that do
//! not apply to that protocol, and requires at least one match field. The `expression` field is defined in
//! `routes/expressions.rs`.

mod expressions;
mod filters;
mod forwarding;
mod matching;

use crate::{
    check::{Branch, Check, Match},
    entity::Entity,
    field::{Field, Shape},
    hazard::{Hazard, Risk},
    masking_rule::Masking,
    record::Record,
    rule::Rule,
    traffic::{Bound, Span, TrafficEffect},
    typedef,
    validation_error::text,
};
use serde_json::{Value, json};
use troop_expression::Flavor;

/// The maximum number of ALPN protocols on a route. The list is copied for every TLS handshake, and no real service
/// needs more.
const ALPN_NAMES_MAX: usize = 16;
/// The maximum number of plugins from which a route is exempt. The list is searched whenever a plugin chain is built.
const EXEMPTIONS_MAX: usize = 64;

pub(crate) fn table(flavor: Flavor) -> Entity {
    let mut fields = fields();
    if flavor == Flavor::Expressions {
        fields.extend(expressions::fields());
    }
    fields.push(("match", matching::field()));
    fields.extend(forwarding::fields());
    fields.extend([("exempt_from", exempt_from()), ("access_log", access_log())]);
    let table = with_traffic_effects(Entity::table("routes", fields))
        .risks(&[Risk::Rules, Risk::Request])
        .found_by("name")
        .check(snis_need_tls())
        .check(Check::in_own_words(vec!["protocols", "alpn"], alpn_needs_tls))
        .check(matching::check());
    let mut table = forwarding::checks().into_iter().fold(table, Entity::check);
    if flavor != Flavor::Traditional {
        table = table.check(Check::custom(vec!["headers"], every_header_has_a_value));
    }
    if flavor == Flavor::Expressions {
        table = table.check(expressions::check());
    }
    let subschemas = [
        (["http", "https", "ws", "wss"].as_slice(), http()),
        (["tcp", "tls", "udp", "tls_passthrough"].as_slice(), stream()),
        (["grpc", "grpcs"].as_slice(), grpc()),
    ];
    let table = table.subschemas("protocols", text::unknown_type);
    subschemas.into_iter().fold(table, |table, (protocols, shape)| {
        let shape = satisfied_by("match", shape);
        let shape = if flavor == Flavor::Expressions {
            without_limits(shape)
        } else {
            shape
        };
        let shape = satisfied_by("listeners", shape);
        protocols
            .iter()
            .fold(table, |table, protocol| table.subschema(protocol, shape.clone()))
    })
}

fn with_traffic_effects(table: Entity) -> Entity {
    let time = |span| TrafficEffect::Bounds(Bound::Time(span));
    // Of two routes that rank alike, the older one is tried first.
    let matching = "created_at protocols listeners methods hosts paths headers snis sources destinations regex_priority match";
    table
        .on_traffic(TrafficEffect::None, "name access_log")
        // The preview compares the plugin instances that run before and after a change, which accounts for this field.
        .on_traffic(TrafficEffect::Routes, "exempt_from")
        .on_traffic(TrafficEffect::Routes, matching)
        .on_traffic(
            TrafficEffect::Routes,
            "service backends strip_path path_handling filters.redirect filters.rewrite.path",
        )
        .on_traffic(TrafficEffect::EditsRequests, "filters.request_headers")
        .on_traffic(TrafficEffect::AddsToResponses, "filters.response_headers.add")
        .on_traffic(TrafficEffect::AffectsCrossOrigin, "filters.cors")
        .on_traffic(TrafficEffect::Bounds(Bound::Retries), "retry.attempts")
        .on_traffic(time(Span::Connect), "timeouts.connect")
        .on_traffic(time(Span::Write), "timeouts.write")
        .on_traffic(time(Span::Read), "timeouts.read")
        .on_traffic(time(Span::Attempt), "timeouts.attempt")
        .on_traffic(time(Span::Request), "timeouts.request")
}

/// Adapts a route subschema to the `expressions` router flavor. Kong: in that flavor, HTTP routes may also match on
/// `sources` and `destinations`, and `expression` can be the only match field of any route.
fn without_limits(mut shape: Shape) -> Shape {
    shape
        .fields
        .retain(|(name, _)| !matches!(*name, "sources" | "destinations"));
    let checks = shape.checks.into_iter();
    shape.checks = checks.map(expressions::satisfied_by_expression).collect();
    shape
}

/// Adds `field` to the list of match fields of which a route must set at least one.
fn satisfied_by(field: &'static str, mut shape: Shape) -> Shape {
    for check in &mut shape.checks {
        if let Check::ConditionalAtLeastOneOf(branches) = check {
            for branch in branches {
                branch.then_at_least_one_of.push(field);
            }
        }
    }
    shape
}

fn fields() -> Vec<(&'static str, Field)> {
    vec![
        ("id", typedef::id()),
        ("created_at", typedef::created_at()),
        ("updated_at", typedef::updated_at()),
        ("name", typedef::unique_name().describe("Name of the route.")),
        ("protocols", protocols().protects_when(vec!["https"])),
        (
            "https_redirect_port",
            Field::integer()
                .between(1, 65535)
                .default(443)
                .unlisted()
                .describe("Port to use in redirects to HTTPS."),
        ),
        (
            "https_redirect_status_code",
            Field::integer()
                .one_of([426, 301, 302, 307, 308])
                .required()
                .default(426)
                .describe(
                    "Status for plain HTTP requests to a route that accepts only TLS. With 426 (Upgrade \
                     Required), the request is refused. With any other status, the client is redirected to \
                     HTTPS.",
                ),
        ),
        (
            "strip_path",
            Field::boolean()
                .required()
                .default(true)
                .describe("Whether the part of the path that `paths` matched is removed before the request is forwarded."),
        ),
        (
            "preserve_host",
            Field::boolean()
                .required()
                .default(false)
                .describe("Whether the request is forwarded with the client's `Host` header."),
        ),
        ("preserve_port", preserve_port()),
        ("preserve_path", preserve_path()),
        ("allow_ambiguous_paths", allow_ambiguous_paths()),
        ("ingress_nginx", ingress_nginx()),
        (
            "request_buffering",
            Field::boolean()
                .required()
                .default(true)
                .describe("Whether the gateway receives the whole request body before forwarding it, if the \
                           client is [slow](limits.md#buffering) or sends no `Content-Length`. Requests to a \
                           service that uses HTTP/2 are never buffered."),
        ),
        ("full_request_buffering", full_request_buffering()),
        (
            "response_buffering",
            Field::boolean()
                .required()
                .default(true)
                .describe("Whether the gateway buffers a response when the client reads more slowly than the \
                           service sends. Buffering never delays data that the client is ready to read."),
        ),
        ("tags", typedef::tags()),
        (
            "service",
            Field::foreign("services")
.risks(&[Risk::Backend, Risk::Rules])
                .describe("Service that the requests are forwarded to. It can be null, for example if the \
                           route has `backends` or a plugin generates the responses."),
        ),
        (
            "snis",
            Field::set(typedef::wildcard_host()).hazard(Hazard::MatchedList)
                .describe("The route matches only if the client requests one of these server names (SNI) \
                           in the TLS handshake. If null, any name matches. This field requires that \
                           `protocols` contains a protocol with TLS."),
        ),
        ("alpn", alpn()),
        ("listeners", listeners()),
        ("sources", sources()),
        ("destinations", destinations()),
        ("methods", methods()),
        ("hosts", hosts()),
        ("paths", paths()),
        ("headers", headers()),
        (
            "regex_priority",
            Field::integer().default(0).hazard(Hazard::MatchedValue).describe(
                "Priority among routes with a regular expression in `paths`; the highest priority is \
                 tried first.",
            ),
        ),
        (
            "path_handling",
            Field::string().one_of(["v0", "v1"]).default("v0").describe(
                "How the service's path is joined with the request's path. `v0` puts a slash between them, \
                 and `v1` does not. `v1` takes effect only with the setting `router_flavor = traditional`.",
            ),
        ),
    ]
}

fn protocols() -> Field {
    typedef::protocols_with_websocket()
        .hazard(Hazard::MatchedList)
        .len_min(1)
        .required()
        .default(json!(["http", "https"]))
        .exclusive_subsets(vec![
            vec!["http", "https"],
            vec!["tcp", "tls", "udp"],
            vec!["tls_passthrough"],
            vec!["grpc", "grpcs"],
        ])
        .describe(
            "Protocols that the route accepts. `ws` and `wss` act like `http` and `https` and can be \
             combined with them, but match only WebSocket handshakes.",
        )
}

fn preserve_port() -> Field {
    Field::boolean().default(false).unlisted().describe(
        "Whether `X-Forwarded-Host` and `X-Forwarded-Port` have the port from the client's `Host` header; \
         null means false.",
    )
}

fn preserve_path() -> Field {
    Field::boolean().default(false).unlisted().describe(
        "Whether the path is forwarded exactly as the client sent it, including double slashes and \
         percent-encoding. A path with a `..` segment is then rejected with 400. Null means false.",
    )
}

fn ingress_nginx() -> Field {
    Field::boolean().default(false).unlisted().since(10).describe(
        "Whether the route reads paths, expands variables and adds headers as ingress-nginx does. The \
         Kubernetes controller sets it for an Ingress that was written for ingress-nginx. Null means false.",
    )
}

fn allow_ambiguous_paths() -> Field {
    Field::boolean()
        .default(false)
        .unlisted()
        .since(10)
        .describe(
            "Whether the route forwards [ambiguous paths](router.md#ambiguous-paths), such as `/a/..%2Fb`. \
         Set it only if the service reads paths literally. Null means false.",
        )
        .protects_when(false)
}

fn full_request_buffering() -> Field {
    Field::boolean().default(false).unlisted().describe(
        "Whether the gateway always receives the whole request body before forwarding it, however fast the client is and \
         whatever `request_buffering` says. A body that finds no room is [refused](limits.md#buffering). Null means false.",
    )
}

fn exempt_from() -> Field {
    let names = Field::set(Field::string()).rule(Rule::LenMax(EXEMPTIONS_MAX));
    let risks = [
        Risk::Unknown,
        Risk::Credentials,
        Risk::Rules,
        Risk::Load,
        Risk::Request,
        Risk::Response,
    ];
    names.unlisted().risks(&risks).describe(
        "Names of the plugins from which the route is [exempt](../concepts/plugins.md#exempt-a-route). Such a plugin runs only \
         if it is configured on the route itself.",
    )
}

fn access_log() -> Field {
    Field::string().one_of(["all", "failures", "off"]).default("all").unlisted().risks(&[]).describe(
        "Which requests or sessions of the route get a line in the access log. A failure has a status of 400 or higher, or \
         a response that broke off. Null means `all`.",
    )
}

fn alpn() -> Field {
    // The TLS handshake encodes the length of an ALPN name in one byte.
    let name = Field::string().matches("^[!-~]{1,255}$");
    typedef::short_list(name, ALPN_NAMES_MAX).unlisted().describe(
        "Application protocols (ALPN) that a `tls` route negotiates, in order of preference. If null, no \
         protocol is negotiated.",
    )
}

fn alpn_needs_tls(route: &Record) -> Result<(), String> {
    let list = |field| {
        route
            .get(field)
            .and_then(Value::as_array)
            .map_or(&[][..], Vec::as_slice)
    };
    if list("alpn").is_empty() || list("protocols").contains(&json!("tls")) {
        return Ok(());
    }
    Err("'alpn' can only be set when 'protocols' has 'tls'".to_owned())
}

fn listeners() -> Field {
    Field::set(typedef::utf8_name()).len_min(1).unlisted().hazard(Hazard::MatchedValue).describe(
        "Names of the listeners on which the route is served. If null, the route is served on the ports of \
         `proxy_listen` and `stream_listen`.",
    )
}

fn sources() -> Field {
    endpoints().describe(
        "The route matches only connections from one of these addresses and ports. If null, any source \
         matches.",
    )
}

fn destinations() -> Field {
    endpoints().describe(
        "The route matches only connections to one of these addresses and ports. If null, any destination \
         matches.",
    )
}

fn endpoints() -> Field {
    let ip =
        typedef::ip_or_cidr().describe("IP address or CIDR range to match. If null, any address matches.");
    let port = typedef::port().describe("Port to match. If null, any port matches.");
    let end = Shape::new(vec![("ip", ip), ("port", port)]);
    let end = end.check(Check::AtLeastOneOf(vec!["ip", "port"]));
    Field::set(Field::record_of(end)).hazard(Hazard::MatchedList)
}

fn methods() -> Field {
    Field::set(typedef::http_method())
        .hazard(Hazard::MatchedList)
        .describe("HTTP methods to match. If null, any method matches.")
}

fn hosts() -> Field {
    Field::array(typedef::route_host())
        .hazard(Hazard::MatchedList)
        .describe(
            "Host names to match. A name may start or end with the wildcard `*`. If null, any host matches.",
        )
}

fn paths() -> Field {
    Field::array(typedef::router_path())
        .hazard(Hazard::MatchedList)
        .describe(
            "Path prefixes to match. A path that starts with `~` is a regular expression. If null, \
         any path matches.",
        )
}

fn headers() -> Field {
    typedef::headers(typedef::header_name_except_host())
        .masked(Masking::Condition)
        .hazard(Hazard::MatchedValue)
        .describe(
            "Headers that the request must have, each with one of the listed values. A value that starts \
             with `~*` is a regular expression. With `router_flavor = traditional`, a regular expression \
             works only as the single value of a header.",
        )
}

fn snis_need_tls() -> Check {
    let plain = Rule::NotOneOf(
        ["grpcs", "https", "tls", "tls_passthrough"]
            .map(Value::from)
            .to_vec(),
    );
    Check::conditional(
        "protocols",
        Match::elements(plain),
        "snis",
        Match::rule(Rule::LenEq(0)),
    )
    .with_error("'snis' can only be set when 'protocols' is 'grpcs', 'https', 'tls' or 'tls_passthrough'")
}

/// Rejects a header condition with an empty list of values. Kong: such a list produces an empty router expression, so
/// the message is the error of Kong's expression compiler. The check is not used in the `traditional` flavor, which
/// compiles no expressions.
fn every_header_has_a_value(route: &Record) -> Result<(), String> {
    let headers = route.get("headers").and_then(Value::as_object);
    let empty = headers
        .into_iter()
        .flat_map(Record::values)
        .any(|values| values.as_array().is_some_and(Vec::is_empty));
    if empty {
        let compiler = " --> 1:2\n  |\n1 | ()\n  |  ^---\n  |\n  = expected term";
        return Err(format!("Router Expression failed validation: {compiler}"));
    }
    Ok(())
}

fn branch(if_match: Match, fields: &[&'static str], err: &'static str) -> Branch {
    Branch {
        if_field: "protocols",
        if_match,
        then_at_least_one_of: fields.to_vec(),
        then_err: err,
    }
}

fn http() -> Shape {
    let err = "cannot set 'sources' when 'protocols' is 'http' or 'https'";
    let err_destinations = "cannot set 'destinations' when 'protocols' is 'http' or 'https'";
    Shape::new(vec![
        ("sources", typedef::must_be_null(sources(), err)),
        (
            "destinations",
            typedef::must_be_null(destinations(), err_destinations),
        ),
    ])
    .check(Check::ConditionalAtLeastOneOf(vec![
        branch(
            Match::contains("https"),
            &["methods", "hosts", "headers", "paths", "snis"],
            "must set one of 'methods', 'hosts', 'headers', 'paths', 'snis' when 'protocols' is 'https'",
        ),
        branch(
            Match::contains("http"),
            &["methods", "hosts", "headers", "paths"],
            "must set one of 'methods', 'hosts', 'headers', 'paths' when 'protocols' is 'http'",
        ),
    ]))
}

fn stream() -> Shape {
    let ending = "when 'protocols' is 'tcp', 'tls', 'tls_passthrough' or 'udp'";
    let forbidden = [
        (
            "methods",
            methods(),
            "cannot set 'methods' when 'protocols' is 'tcp', 'tls', 'tls_passthrough' or 'udp'",
        ),
        (
            "hosts",
            hosts(),
            "cannot set 'hosts' when 'protocols' is 'tcp', 'tls', 'tls_passthrough' or 'udp'",
        ),
        (
            "paths",
            paths(),
            "cannot set 'paths' when 'protocols' is 'tcp', 'tls', 'tls_passthrough' or 'udp'",
        ),
        (
            "headers",
            headers(),
            "cannot set 'headers' when 'protocols' is 'tcp', 'tls', 'tls_passthrough' or 'udp'",
        ),
    ];
    debug_assert!(forbidden.iter().all(|(_, _, err)| err.ends_with(ending)));
    let fields = forbidden
        .into_iter()
        .map(|(name, field, err)| (name, typedef::must_be_null(field, err)))
        .collect();
    let plain = Rule::OneOf(["tcp", "tls", "udp"].map(Value::from).to_vec());
    let passthrough = Rule::OneOf(vec!["tls_passthrough".into()]);
    Shape::new(fields).check(Check::ConditionalAtLeastOneOf(vec![
        branch(
            Match::elements(plain),
            &["sources", "destinations", "snis"],
            "must set one of 'sources', 'destinations', 'snis' when 'protocols' is 'tcp', 'tls' or 'udp'",
        ),
        branch(
            Match::elements(passthrough),
            &["snis"],
            "must set snis when 'protocols' is 'tls_passthrough'",
        ),
    ]))
}

fn grpc() -> Shape {
    let strip_path = Field::boolean()
        .required()
        .default(false)
        .ne(true)
        .err("cannot set 'strip_path' when 'protocols' is 'grpc' or 'grpcs'")
        .describe("Always false: the path of a gRPC call is its method.");
    let err_methods = "cannot set 'methods' when 'protocols' is 'grpc' or 'grpcs'";
    let err_sources = "cannot set 'sources' when 'protocols' is 'grpc' or 'grpcs'";
    let err_destinations = "cannot set 'destinations' when 'protocols' is 'grpc' or 'grpcs'";
    Shape::new(vec![
        ("strip_path", strip_path),
        ("methods", typedef::must_be_null(methods(), err_methods)),
        ("sources", typedef::must_be_null(sources(), err_sources)),
        (
            "destinations",
            typedef::must_be_null(destinations(), err_destinations),
        ),
    ])
    .check(Check::ConditionalAtLeastOneOf(vec![
        branch(
            Match::contains("grpcs"),
            &["hosts", "headers", "paths", "snis"],
            "must set one of 'hosts', 'headers', 'paths', 'snis' when 'protocols' is 'grpcs'",
        ),
        branch(
            Match::contains("grpc"),
            &["hosts", "headers", "paths"],
            "must set one of 'hosts', 'headers', 'paths' when 'protocols' is 'grpc'",
        ),
    ]))
}
