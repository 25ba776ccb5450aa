//! Variables of the access log of requests, with nginx's names where nginx has them.

use super::{
    line::AccessLine,
    target,
    template::FormatError,
    values::{client, escaped, number, safe, seconds, socket, text},
};
use crate::calendar;

/// Headers that carry credentials.
const SECRET_HEADERS: [&str; 7] = [
    "authorization",
    "proxy_authorization",
    "cookie",
    "set_cookie",
    "apikey",
    "api_key",
    "x_api_key",
];

/// Variables of nginx and of Kong's nginx configuration for which troop has no value. They are accepted so that
/// existing log formats keep working.
const UNAVAILABLE: [&str; 54] = [
    "binary_remote_addr",
    "bytes_sent",
    "connection",
    "connection_requests",
    "connection_time",
    "content_length",
    "content_type",
    "document_root",
    "document_uri",
    "gzip_ratio",
    "hostname",
    "https",
    "is_args",
    "limit_conn_status",
    "limit_rate",
    "limit_req_status",
    "nginx_version",
    "pid",
    "pipe",
    "proxy_add_x_forwarded_for",
    "proxy_host",
    "proxy_port",
    "proxy_protocol_addr",
    "proxy_protocol_port",
    "realip_remote_addr",
    "realip_remote_port",
    "realpath_root",
    "remote_port",
    "request_completion",
    "request_filename",
    "request_length",
    "server_addr",
    "server_name",
    "ssl_cipher",
    "ssl_ciphers",
    "ssl_curve",
    "ssl_early_data",
    "ssl_protocol",
    "ssl_server_name",
    "ssl_session_id",
    "ssl_session_reused",
    "tcpinfo_rcv_space",
    "tcpinfo_rtt",
    "tcpinfo_rttvar",
    "tcpinfo_snd_cwnd",
    "upstream_bytes_received",
    "upstream_bytes_sent",
    "upstream_cache_status",
    "upstream_connect_time",
    "upstream_header_time",
    "upstream_host",
    "upstream_response_length",
    "upstream_scheme",
    "upstream_uri",
];

/// The prefixes of nginx's variables per header, query argument or certificate property. troop accepts them but has no
/// values for them.
const UNAVAILABLE_PREFIXES: [&str; 7] = [
    "arg_",
    "sent_http_",
    "sent_trailer_",
    "ssl_client_",
    "upstream_http_",
    "upstream_trailer_",
    "upstream_x_forwarded_",
];

/// The prefixes of nginx's variables per cookie. They are rejected, because cookies carry secrets.
const SECRET_PREFIXES: [&str; 2] = ["cookie_", "upstream_cookie_"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Variable {
    /// An nginx variable for which troop has no value. It is always logged as a dash.
    Unavailable,
    Address,
    User,
    TimeLocal,
    TimeIso,
    TimeUnix,
    Request,
    Method,
    Target,
    Path,
    Query,
    Protocol,
    Status,
    BodySent,
    BodyReceived,
    Host,
    Scheme,
    Port,
    RequestId,
    RequestSeconds,
    RequestMs,
    UpstreamSeconds,
    UpstreamMs,
    GatewayMs,
    Upstream,
    UpstreamStatus,
    Route,
    Service,
    TraceId,
    Country,
    Cause,
    Plugin,
    Reason,
    Outcome,
    Header(String),
}

/// Each variable with its names, and with the description of its value for the manual.
#[rustfmt::skip]
const NAMES: &[(&[&str], Variable, &str)] = &[
    (&["remote_addr"], Variable::Address, "The client's address."),
    (&["remote_user", "consumer"], Variable::User, "The consumer's name."),
    (&["time_local"], Variable::TimeLocal, "The start of the request, in the Common Log Format."),
    (&["time_iso8601"], Variable::TimeIso, "The start of the request, in ISO 8601."),
    (&["msec"], Variable::TimeUnix, "The start of the request, in seconds since 1970."),
    (&["request"], Variable::Request, "The request line."),
    (&["request_method"], Variable::Method, "The method."),
    (&["request_uri"], Variable::Target, "The path with the query."),
    (&["uri"], Variable::Path, "The path."),
    (&["args", "query_string"], Variable::Query, "The query."),
    (&["server_protocol"], Variable::Protocol, "The HTTP version."),
    (&["status"], Variable::Status, "The status of the response."),
    (&["body_bytes_sent"], Variable::BodySent, "The size of the response body."),
    (&["request_body_bytes"], Variable::BodyReceived, "The size of the request body."),
    (&["host"], Variable::Host, "The requested host."),
    (&["scheme"], Variable::Scheme, "`http` or `https`."),
    (&["server_port"], Variable::Port, "The port that received the request."),
    (&["kong_request_id", "request_id"], Variable::RequestId, "The id of the request."),
    (&["request_time"], Variable::RequestSeconds, "The duration of the request, in seconds."),
    (&["request_ms"], Variable::RequestMs, "The duration of the request, in milliseconds."),
    (&["upstream_response_time"], Variable::UpstreamSeconds, "The time spent waiting for the target, in seconds."),
    (&["upstream_ms"], Variable::UpstreamMs, "The time spent waiting for the target, in milliseconds."),
    (&["proxy_ms"], Variable::GatewayMs, "The time spent in troop itself, in milliseconds."),
    (&["upstream_addr"], Variable::Upstream, "The address of the last target that was tried."),
    (&["upstream_status"], Variable::UpstreamStatus, "The status from the last target that was tried. It is 502 or 504 if the target did not respond."),
    (&["route"], Variable::Route, "The name of the route, or its id if it has no name."),
    (&["service"], Variable::Service, "The name of the service, or its id if it has no name."),
    (&["trace_id"], Variable::TraceId, "The id of the request's trace."),
    (&["country"], Variable::Country, "The code of the client's country, if the plugin `country-restriction` has run."),
    (&["cause"], Variable::Cause, "The [cause](causes.md) of an error, or of a response that troop made itself."),
    (&["plugin"], Variable::Plugin, "The plugin that responded or failed."),
    (&["reason"], Variable::Reason, "The [reason](causes.md#reasons) for which the plugin refused the request."),
    (&["outcome"], Variable::Outcome, "How the exchange ended: `complete`, `client_left`, or the cause of a [late error](causes.md#late-errors)."),
];

/// Returns the names and the description of each variable in the log of HTTP requests.
pub fn request_variables() -> impl Iterator<Item = (&'static [&'static str], &'static str)> {
    NAMES.iter().map(|(names, _, description)| (*names, *description))
}

impl Variable {
    /// Looks up a variable by its name, without the `$`.
    pub fn named(name: &str) -> Result<Self, FormatError> {
        if let Some((_, variable, _)) = NAMES.iter().find(|(names, ..)| names.contains(&name)) {
            return Ok(variable.clone());
        }
        let is_unavailable =
            UNAVAILABLE.contains(&name) || UNAVAILABLE_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
        if is_unavailable {
            return Ok(Variable::Unavailable);
        }
        if SECRET_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
            return Err(FormatError::Secret(name.to_owned()));
        }
        match name.strip_prefix("http_") {
            Some(header) if SECRET_HEADERS.contains(&header) => Err(FormatError::Secret(name.to_owned())),
            Some(header) if !header.is_empty() => Ok(Variable::Header(header.replace('_', "-"))),
            _ => Err(FormatError::Unknown(name.to_owned())),
        }
    }

    /// Appends the value for this line.
    pub fn fill(&self, line: &AccessLine<'_>, out: &mut Vec<u8>) {
        match self {
            Variable::Unavailable => text(None, out),
            Variable::Address => client(line.remote, out),
            Variable::User => text(line.user, out),
            Variable::TimeLocal => calendar::write_time_local(line.at_ms, out),
            Variable::TimeIso => calendar::write_iso(line.at_ms, out),
            Variable::TimeUnix => calendar::write_unix(line.at_ms, out),
            Variable::Request => {
                safe(line.method, out);
                out.push(b' ');
                target::write(line.target, line.hidden, out);
                out.push(b' ');
                safe(line.version, out);
            }
            Variable::Method => safe(line.method, out),
            Variable::Target => target::write(line.target, line.hidden, out),
            Variable::Path => escaped(Some(target::path(line.target)), out),
            Variable::Query => target::write_query(line.target, line.hidden, out),
            Variable::Protocol => safe(line.version, out),
            Variable::Status => number(Some(line.status), out),
            Variable::BodySent => number(Some(line.body_bytes), out),
            Variable::BodyReceived => number(Some(line.request_body_bytes), out),
            Variable::Host => escaped(Some(line.host).filter(|host| !host.is_empty()), out),
            Variable::Scheme => safe(line.scheme, out),
            Variable::Port => number(Some(line.port), out),
            Variable::RequestId => out.extend_from_slice(line.request_id),
            Variable::RequestSeconds => seconds(Some(line.request_ms), out),
            Variable::RequestMs => number(Some(line.request_ms), out),
            Variable::UpstreamSeconds => seconds(line.upstream_ms, out),
            Variable::UpstreamMs => number(line.upstream_ms, out),
            Variable::GatewayMs => number(line.proxy_ms, out),
            Variable::Upstream => socket(line.upstream, out),
            Variable::UpstreamStatus => number(line.upstream_status, out),
            Variable::Route => text(line.route, out),
            Variable::Service => text(line.service, out),
            Variable::TraceId => text(line.trace_id, out),
            Variable::Country => text(line.country, out),
            Variable::Cause => text(line.cause, out),
            Variable::Plugin => text(line.plugin, out),
            Variable::Reason => text(line.reason, out),
            Variable::Outcome => text(Some(line.outcome), out),
            Variable::Header(name) => escaped(line.shown_header(name).as_deref(), out),
        }
    }
}
