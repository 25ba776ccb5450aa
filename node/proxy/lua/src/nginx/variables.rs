//! `ngx.var`: those nginx variables that have an equivalent in troop. Unknown variables are `nil`.

use super::{
    body::current_body,
    client_certificate,
    request::{self, first_header},
    upstream,
};
use crate::{
    headers::{
        each_request_header, each_request_header_like, each_response_header, normalized, request_head,
        request_properties, size, status,
    },
    pem::pem,
    phase::Phase,
    stage::{Stage, exchange, on_exchange, on_record, within},
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use http::HeaderName;
use mlua::{Error, Lua, LuaString, Result, Value};
use std::net::IpAddr;
use troop_router::normalize_path;
use troop_stdx::clock::now_us;
use troop_web::{cookie, query};

pub(super) fn get(lua: &Lua, name: Value) -> Result<Option<LuaString>> {
    let Value::String(name) = name else {
        // In nginx, numeric keys are the captures of a location's regex. troop has no locations, so they are nil.
        return Ok(None);
    };
    let value = within(Phase::REQUEST, |stage| value(stage, &name.to_string_lossy()))?;
    value.map(|value| lua.create_string(value)).transpose()
}

fn value(stage: &mut dyn Stage, name: &str) -> Result<Option<Vec<u8>>> {
    if let Some(header) = name.strip_prefix("http_") {
        return joined(|visit| each_request_header_like(stage, &normalized(header.as_bytes()), visit));
    }
    if let Some(header) = name.strip_prefix("sent_http_") {
        return joined(|visit| each_response_header(stage, &normalized(header.as_bytes()), visit));
    }
    if let Some(header) = name.strip_prefix("upstream_http_") {
        return joined(|visit| each_response_header(stage, &normalized(header.as_bytes()), visit));
    }
    if let Some(name) = name.strip_prefix("cookie_") {
        return Ok(
            first_header(stage, b"cookie")?.and_then(|header| first_named(cookie::pairs(&header), name))
        );
    }
    if let Some(argument) = name.strip_prefix("arg_") {
        let text = request::query(stage)?;
        let with_values = query::pairs(text.as_bytes()).filter_map(|(name, value)| Some((name, value?)));
        return Ok(first_named(with_values, argument));
    }
    if let Some(header) = forwarded_header(name) {
        return forwarded(stage, &header);
    }
    if let Some(value) = of_upstream(stage, name)? {
        return Ok(Some(value.into_bytes()));
    }
    if let Some(value) = of_connection(stage, name)? {
        return Ok(Some(value.into_bytes()));
    }
    if let Some(field) = name.strip_prefix("ssl_client_") {
        let facts = request_properties(stage)?;
        let certificate = facts.tls.as_ref().and_then(|tls| tls.certificates.first());
        let text = certificate.and_then(|der| client_certificate::field(der, field));
        return Ok(text.map(String::into_bytes));
    }
    Ok(match name {
        "content_type" => first_header(stage, b"content-type")?,
        "content_length" => first_header(stage, b"content-length")?,
        "request_method" => Some(request::method(stage)?.into_bytes()),
        "request_uri" => Some(request_head(stage, |head| Ok(head.target().to_owned()))?.into_bytes()),
        "uri" | "document_uri" => {
            let target = request_head(stage, |head| Ok(head.target().to_owned()))?;
            let path = target.split('?').next().unwrap_or_default();
            let normal = normalize_path(path).map_or_else(|_| path.to_owned(), |path| path.into_owned());
            Some(percent_encoding::percent_decode_str(&normal).collect())
        }
        "args" | "query_string" => Some(request::query(stage)?.into_bytes()).filter(|args| !args.is_empty()),
        "is_args" => Some(
            if request::query(stage)?.is_empty() {
                ""
            } else {
                "?"
            }
            .into(),
        ),
        "request" => {
            let version = request::version(request_properties(stage)?.version);
            let line = request_head(stage, |head| {
                Ok(format!("{} {} HTTP/{version:.1}", head.method(), head.target()))
            })?;
            Some(line.into_bytes())
        }
        "request_body" => current_body(stage)?.and_then(|body| Some(body.ok()?.to_vec())),
        "binary_remote_addr" => request_properties(stage)?
            .client
            .ip()
            .map(|address| match address {
                IpAddr::V4(address) => address.octets().to_vec(),
                IpAddr::V6(address) => address.octets().to_vec(),
            }),
        "remote_user" => first_header(stage, b"authorization")?.and_then(|header| basic_user(&header)),
        _ => None,
    })
}

/// Extracts the user name from a Basic `Authorization` header. As in nginx, the password is not verified.
fn basic_user(authorization: &[u8]) -> Option<Vec<u8>> {
    let (scheme, encoded) = authorization.split_at_checked("Basic ".len())?;
    let mut decoded = BASE64_STANDARD.decode(encoded.trim_ascii()).ok()?;
    decoded.truncate(decoded.iter().position(|byte| *byte == b':')?);
    (scheme.eq_ignore_ascii_case(b"Basic ") && !decoded.is_empty()).then_some(decoded)
}

/// Joins all values of a header with commas, as nginx does.
fn joined(each: impl FnOnce(&mut dyn FnMut(&[u8])) -> Result<()>) -> Result<Option<Vec<u8>>> {
    let mut all: Option<Vec<u8>> = None;
    each(&mut |value| match &mut all {
        None => all = Some(value.to_vec()),
        Some(all) => all.extend([b", ", value].concat()),
    })?;
    Ok(all)
}

/// Returns the value of the first cookie or query argument called `name`. As in nginx, names are compared
/// case-insensitively, and nothing is decoded.
fn first_named<'a>(mut pairs: impl Iterator<Item = (&'a [u8], &'a [u8])>, name: &str) -> Option<Vec<u8>> {
    let (_, value) = pairs.find(|(candidate, _)| candidate.eq_ignore_ascii_case(name.as_bytes()))?;
    Some(value.to_vec())
}

/// Maps an `upstream_x_forwarded_*` variable to the `X-Forwarded-*` header that carries its value upstream.
fn forwarded_header(variable: &str) -> Option<HeaderName> {
    Some(HeaderName::from_static(match variable {
        "upstream_x_forwarded_for" => "x-forwarded-for",
        "upstream_x_forwarded_proto" => "x-forwarded-proto",
        "upstream_x_forwarded_host" => "x-forwarded-host",
        "upstream_x_forwarded_port" => "x-forwarded-port",
        "upstream_x_forwarded_path" => "x-forwarded-path",
        "upstream_x_forwarded_prefix" => "x-forwarded-prefix",
        _ => return None,
    }))
}

/// Returns the value of an `X-Forwarded-*` header for the upstream: the one that a script set, or else the one that the
/// gateway computes.
fn forwarded(stage: &mut dyn Stage, header: &HeaderName) -> Result<Option<Vec<u8>>> {
    if stage.phase().is_in(Phase::EARLY) {
        let edited = on_exchange(stage, |exchange| {
            let edits = exchange.request.edits().upstream.as_ref();
            let edited =
                edits.and_then(|edits| edits.forwarded.iter().find(|(forwarded, _)| forwarded == header));
            Ok(edited.map(|(_, value)| value.as_bytes().to_vec()))
        })?;
        if edited.is_some() {
            return Ok(edited);
        }
    }
    let facts = request_properties(stage)?;
    let received = joined(|visit| each_request_header(stage, header.as_str(), visit))?;
    let own = match header.as_str() {
        "x-forwarded-for" => {
            let last = facts.peer.address.to_string();
            let continued = received.map(|list| [&*list, b", ", last.as_bytes()].concat());
            return Ok(continued.or_else(|| Some(facts.client.to_string().into_bytes())));
        }
        "x-forwarded-proto" => facts.scheme.as_str().to_owned(),
        "x-forwarded-host" => facts.host.clone(),
        "x-forwarded-port" => facts.published_port.to_string(),
        "x-forwarded-prefix" => facts.stripped_prefix.clone(),
        _ => request_head(stage, |head| Ok(head.target().to_owned()))?
            .split('?')
            .next()
            .unwrap_or_default()
            .to_owned(),
    };
    let trusted = received.filter(|_| facts.peer.is_trusted);
    Ok(trusted.or_else(|| Some(own.into_bytes())))
}

/// Returns the value of a variable that describes the response or the upstream request.
fn of_upstream(stage: &mut dyn Stage, name: &str) -> Result<Option<String>> {
    let phase = stage.phase();
    Ok(match name {
        "upstream_uri" if phase.is_in(Phase::EARLY) => Some(on_exchange(stage, |exchange| {
            let target = match &exchange.request.edits().path {
                Some(path) => path.clone(),
                None => (exchange.info.upstream_target)(),
            };
            Ok(target.split('?').next().unwrap_or_default().to_owned())
        })?),
        "upstream_host" if phase.is_in(Phase::EARLY) => on_exchange(stage, |exchange| {
            let host = exchange.request.edits().host.as_ref();
            Ok(host.and_then(|host| host.to_str().ok()).map(str::to_owned))
        })?,
        "upstream_uri" if phase == Phase::LOG => {
            on_record(stage, |record| Ok(record.upstream_target.map(str::to_owned)))?
        }
        "upstream_response_time" if phase == Phase::LOG => on_record(stage, |record| {
            let took = record
                .timing
                .upstream_ms
                .map(|head| head.saturating_add(record.timing.receive_ms));
            Ok(took.map(|took| format!("{:.3}", f64::from(took) / 1_000.0)))
        })?,
        "body_bytes_sent" if phase == Phase::LOG => {
            on_record(stage, |record| Ok(Some(record.response_body_bytes.to_string())))?
        }
        "bytes_sent" if phase == Phase::LOG => on_record(stage, |record| {
            let bytes = record.response_body_bytes + size(record.response);
            Ok(Some(bytes.to_string()))
        })?,
        "request_length" if phase == Phase::LOG => on_record(stage, |record| {
            let bytes = record.request_body_bytes + size(record.request);
            Ok(Some(bytes.to_string()))
        })?,
        "status" => Some(status(stage)?)
            .filter(|status| *status != 0)
            .map(|status| status.to_string()),
        _ if phase.is_in(Phase::LATE) => upstream::variable(stage, name)?,
        _ => None,
    })
}

/// Returns the value of a variable that describes the client connection.
fn of_connection(stage: &mut dyn Stage, name: &str) -> Result<Option<String>> {
    const NAMES: [&str; 25] = [
        "connection",
        "connection_requests",
        "host",
        "https",
        "kong_request_id",
        "msec",
        "pid",
        "realip_remote_addr",
        "realip_remote_port",
        "remote_addr",
        "remote_port",
        "request_id",
        "request_time",
        "scheme",
        "server_addr",
        "server_name",
        "server_port",
        "server_protocol",
        "ssl_cipher",
        "ssl_client_cert",
        "ssl_client_escaped_cert",
        "ssl_client_raw_cert",
        "ssl_client_verify",
        "ssl_protocol",
        "ssl_server_name",
    ];
    if !NAMES.contains(&name) {
        return Ok(None);
    }
    let facts = request_properties(stage)?;
    let tls = facts.tls.as_ref();
    let certificate = || {
        tls.and_then(|tls| tls.certificates.first())
            .map(|der| pem("CERTIFICATE", der))
    };
    Ok(match name {
        "host" => Some(request::host(stage)?),
        "server_name" => Some(facts.host.clone()),
        "scheme" => Some(facts.scheme.as_str().to_owned()),
        "https" => Some(
            if facts.scheme.as_str() == "https" {
                "on"
            } else {
                ""
            }
            .to_owned(),
        ),
        "remote_addr" => Some(facts.client.to_string()),
        "remote_port" | "realip_remote_port" => Some(facts.peer.port.to_string()),
        "realip_remote_addr" => Some(facts.peer.address.to_string()),
        "server_addr" => facts.listener.map(|listener| listener.ip().to_string()),
        "server_port" => Some(facts.port.to_string()),
        "server_protocol" => Some(format!("HTTP/{:.1}", request::version(facts.version))),
        "connection" => Some(facts.connection.0.to_string()),
        "connection_requests" => Some(facts.connection.1.to_string()),
        "request_id" | "kong_request_id" => Some(facts.request_id.clone()),
        "request_time" => {
            let took = now_us().saturating_sub(facts.started_at_us);
            Some(format!("{:.3}", took as f64 / 1e6))
        }
        "msec" => Some(format!("{:.3}", (now_us() / 1_000) as f64 / 1_000.0)),
        "pid" => Some(std::process::id().to_string()),
        "ssl_protocol" => tls.map(|tls| tls.protocol.clone()),
        "ssl_cipher" => tls.map(|tls| tls.cipher.clone()),
        "ssl_server_name" => tls.and_then(|tls| tls.sni.clone()),
        "ssl_client_raw_cert" => certificate(),
        // As in nginx, continuation lines start with a tab, so that the value can be used in a header.
        "ssl_client_cert" => certificate().map(|pem| pem.trim_end().replace('\n', "\n\t")),
        "ssl_client_escaped_cert" => certificate().map(|pem| {
            percent_encoding::utf8_percent_encode(&pem, percent_encoding::NON_ALPHANUMERIC).to_string()
        }),
        "ssl_client_verify" => tls.map(|tls| tls.shown().client_verify().to_owned()),
        _ => None,
    })
}

pub(super) fn set(_: &Lua, (name, value): (String, Value)) -> Result<()> {
    let text = match &value {
        Value::Nil => String::new(),
        value => value.to_string()?,
    };
    if let Some(header) = forwarded_header(&name) {
        let value = troop_stdx::header_value(text).map_err(Error::external)?;
        return exchange(Phase::EARLY, |exchange| {
            let forwarded = &mut exchange.request.edits_mut().upstream_mut().forwarded;
            forwarded.retain(|(candidate, _)| *candidate != header);
            forwarded.push((header, value));
            Ok(())
        });
    }
    match &*name {
        "upstream_uri" => {
            let (path, query) = match text.split_once('?') {
                Some((path, query)) => (path, Some(query)),
                None => (&*text, None),
            };
            request::set_path(path.as_bytes())?;
            query.map_or(Ok(()), |query| request::set_query(query.to_owned()))
        }
        "args" | "query_string" => request::set_query(text),
        "upstream_host" => exchange(Phase::EARLY, |exchange| {
            let host = troop_stdx::header_value(text).map_err(Error::external)?;
            exchange.request.set_host(host);
            Ok(())
        }),
        "upstream_scheme" => exchange(Phase::EARLY, |exchange| {
            exchange.request.edits_mut().upstream_mut().tls = Some(text.ends_with('s'));
            Ok(())
        }),
        _ => Err(Error::runtime(format!("variable \"{name}\" cannot be changed"))),
    }
}
