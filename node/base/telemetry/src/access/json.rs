//! An access log line as a JSON object. Unknown values are left out. Bytes that are not UTF-8 become the
//! replacement character.

use super::{line::AccessLine, target};
use crate::calendar;
use std::io::Write;

/// Appends the JSON object for one request, without a line break.
pub(super) fn write(line: &AccessLine<'_>, out: &mut Vec<u8>) {
    out.extend_from_slice(b"{\"time\":\"");
    calendar::write_iso(line.at_ms, out);
    out.push(b'"');
    let remote = line.remote.to_string();
    let upstream = line.upstream.map(|address| address.to_string());
    let target = target::shown(line.target, line.hidden);
    for (name, value) in [
        ("request_id", Some(line.request_id)),
        ("remote_addr", Some(remote.as_bytes())),
        ("consumer", line.user.map(str::as_bytes)),
        ("scheme", Some(line.scheme.as_bytes())),
        ("host", Some(line.host)),
        ("method", Some(line.method.as_bytes())),
        ("target", Some(&*target)),
        ("protocol", Some(line.version.as_bytes())),
        ("referer", line.shown_header("referer").as_deref()),
        ("user_agent", line.shown_header("user-agent").as_deref()),
        ("route", line.route.map(str::as_bytes)),
        ("service", line.service.map(str::as_bytes)),
        ("peer", upstream.as_deref().map(str::as_bytes)),
        ("trace_id", line.trace_id.map(str::as_bytes)),
        ("country", line.country.map(str::as_bytes)),
        ("cause", line.cause.map(str::as_bytes)),
        ("plugin", line.plugin.map(str::as_bytes)),
        ("reason", line.reason.map(str::as_bytes)),
        ("outcome", Some(line.outcome.as_bytes())),
    ] {
        if let Some(value) = value {
            put(name, &String::from_utf8_lossy(value), out);
        }
    }
    for (name, value) in [
        ("status", Some(u64::from(line.status))),
        ("peer_status", line.upstream_status.map(u64::from)),
        ("body_bytes", Some(line.body_bytes)),
        ("request_body_bytes", Some(line.request_body_bytes)),
        ("request_ms", Some(u64::from(line.request_ms))),
        ("upstream_ms", line.upstream_ms.map(u64::from)),
        ("proxy_ms", line.proxy_ms.map(u64::from)),
    ] {
        if let Some(value) = value {
            put(name, &value, out);
        }
    }
    out.push(b'}');
}

/// Appends a member with a leading comma.
pub(super) fn put(name: &str, value: &(impl serde::Serialize + ?Sized), out: &mut Vec<u8>) {
    write!(out, ",\"{name}\":").expect("invariant: writing to a Vec cannot fail");
    let start = out.len();
    serde_json::to_writer(&mut *out, value).expect("invariant: texts and numbers are JSON");
    // JSON allows DEL, C1 controls and bidirectional overrides unescaped. Escape them anyway, because people read logs
    // on terminals.
    if out[start..].iter().any(|byte| *byte >= 0x7f) {
        let json = out.split_off(start);
        out.extend_from_slice(troop_stdx::escaped(&String::from_utf8_lossy(&json)).as_bytes());
    }
}
