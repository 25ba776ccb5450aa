//! One line of the access log, written by a [`LineFormat`] from an [`AccessLine`] into the caller's buffer.
//!
//! Target, `Referer` and `User-Agent` come from clients: quotes and control bytes are written as `\xHH`, as
//! nginx does, so that a client cannot forge lines. Credentials are not written: neither the headers that
//! carry them nor the arguments that a plugin read them from.

mod format;
mod json;
mod line;
mod session;
mod target;
mod template;
mod values;
mod variables;

pub use format::LineFormat;
pub use line::AccessLine;
pub use session::{SessionFormat, SessionLine, session_variables};
pub use target::{holds_url, masked_target};
pub use template::FormatError;
pub use variables::request_variables;

#[cfg(test)]
mod tests {
    use super::*;
    use troop_stdx::ClientAddr;

    fn header(name: &str) -> Option<&'static [u8]> {
        match name {
            "user-agent" => Some(b"curl/8.0"),
            "x-team" => Some(b"blue"),
            _ => None,
        }
    }

    fn line() -> AccessLine<'static> {
        AccessLine {
            remote: ClientAddr::Ip([10, 1, 2, 3].into()),
            user: Some("anna"),
            at_ms: 1_763_778_600_042,
            method: "GET",
            target: b"/a?b=c",
            hidden: &[],
            version: "HTTP/1.1",
            scheme: "https",
            host: b"a.test",
            port: 8443,
            header: &header,
            status: 200,
            body_bytes: 128,
            request_body_bytes: 5,
            request_id: b"0123abcd",
            request_ms: 1_012,
            upstream_ms: Some(9),
            proxy_ms: Some(3),
            upstream: "10.9.9.9:80".parse().ok(),
            upstream_status: Some(201),
            route: Some("r"),
            service: Some("s"),
            trace_id: None,
            country: None,
            cause: None,
            plugin: None,
            reason: None,
            outcome: "complete",
        }
    }

    fn bare() -> AccessLine<'static> {
        AccessLine {
            user: None,
            header: &|_| None,
            upstream_ms: None,
            proxy_ms: None,
            upstream: None,
            upstream_status: None,
            route: None,
            service: None,
            ..line()
        }
    }

    #[track_caller]
    fn check(format: &str, line: AccessLine<'_>, expected: &str) {
        let mut out = Vec::new();
        format.parse::<LineFormat>().unwrap().write(&line, &mut out);
        assert_eq!(String::from_utf8(out).unwrap(), format!("{expected}\n"));
    }

    #[test]
    fn the_standard_format_is_the_combined_format_with_times() {
        check(
            "standard",
            line(),
            "10.1.2.3 - anna [22/Nov/2025:02:30:00 +0000] \"GET /a?b=c HTTP/1.1\" 200 128 \"-\" \"curl/8.0\" \
             kong_request_id: \"0123abcd\" request_ms=1012 upstream_ms=9 proxy_ms=3 peer=10.9.9.9:80",
        );
        check(
            "combined",
            line(),
            "10.1.2.3 - anna [22/Nov/2025:02:30:00 +0000] \"GET /a?b=c HTTP/1.1\" 200 128 \"-\" \"curl/8.0\"",
        );
        assert_eq!(LineFormat::default().to_string(), "standard");
    }

    #[test]
    fn unknown_values_are_a_dash_in_a_pattern_and_left_out_of_json() {
        check(
            "standard",
            bare(),
            "10.1.2.3 - - [22/Nov/2025:02:30:00 +0000] \"GET /a?b=c HTTP/1.1\" 200 128 \"-\" \"-\" \
             kong_request_id: \"0123abcd\" request_ms=1012 upstream_ms=- proxy_ms=- peer=-",
        );
        check(
            "json",
            bare(),
            "{\"time\":\"2025-11-22T02:30:00.042+00:00\",\"request_id\":\"0123abcd\",\"remote_addr\":\"10.1.2.3\",\
             \"scheme\":\"https\",\"host\":\"a.test\",\"method\":\"GET\",\"target\":\"/a?b=c\",\"protocol\":\"HTTP/1.1\",\
             \"outcome\":\"complete\",\"status\":200,\"body_bytes\":128,\"request_body_bytes\":5,\"request_ms\":1012}",
        );
    }

    #[test]
    fn a_custom_pattern_is_filled() {
        check(
            "$request_method ${uri}x $args|$status $request_time $upstream_response_time $msec",
            line(),
            "GET /ax b=c|200 1.012 0.009 1763778600.042",
        );
        check(
            "$scheme://$host:$server_port$request_uri $route $service $consumer $http_x_team $upstream_status $trace_id",
            line(),
            "https://a.test:8443/a?b=c r s anna blue 201 -",
        );
    }

    #[test]
    fn variables_of_nginx_without_a_value_are_a_dash() {
        check("$status $request_length $sent_http_x_a", line(), "200 - -");
        check(
            "$status $upstream_cache_status $ssl_client_s_dn $realip_remote_addr $upstream_uri",
            line(),
            "200 - - - -",
        );
    }

    #[test]
    fn values_in_a_pattern_for_json_are_escaped_as_in_json() {
        let line = AccessLine {
            target: b"/\"\r\n\xc3\xbc",
            header: &|_| Some(b"\xff\\\""),
            ..line()
        };
        let format = r#"escape=json {"target":"$request_uri","agent":"$http_user_agent","status":$status}"#;
        let mut out = Vec::new();
        format.parse::<LineFormat>().unwrap().write(&line, &mut out);
        let object: serde_json::Value = serde_json::from_slice(&out).unwrap();
        let expected = serde_json::json!({"target": "/\"\r\nü", "agent": "\u{fffd}\\\"", "status": 200});
        assert_eq!(object, expected);
    }

    #[test]
    fn unknown_values_in_a_pattern_for_json_are_empty() {
        check(
            r#"escape=json {"took":"$upstream_response_time","cipher":"$ssl_cipher","agent":"$http_user_agent"}"#,
            bare(),
            r#"{"took":"","cipher":"","agent":""}"#,
        );
    }

    #[test]
    fn patterns_with_unknown_or_secret_variables_are_refused() {
        let refused = |text: &str| text.parse::<LineFormat>().unwrap_err();
        assert_eq!(
            refused("compact"),
            FormatError::NoPattern("standard, combined, json".into())
        );
        assert_eq!(refused("$status $sttaus"), FormatError::Unknown("sttaus".into()));
        assert_eq!(refused("costs $ 5"), FormatError::Unknown(String::new()));
        assert_eq!(
            refused("$http_authorization"),
            FormatError::Secret("http_authorization".into())
        );
        assert_eq!(refused("$http_cookie"), FormatError::Secret("http_cookie".into()));
        assert_eq!(refused("$cookie_sid"), FormatError::Secret("cookie_sid".into()));
        assert_eq!(refused("$status\n$status"), FormatError::Control);
        assert_eq!(refused(&"$status ".repeat(1_000)), FormatError::TooLong);
    }

    #[test]
    fn credentials_read_by_a_plugin_are_not_written() {
        let hidden = vec!["x-team".to_owned(), "b".to_owned()].leak();
        let line = AccessLine { hidden, ..line() };
        check("$request_uri $args $http_x_team", line, "/a?b=*** b=*** -");
        let mut out = Vec::new();
        "json".parse::<LineFormat>().unwrap().write(&line, &mut out);
        let text = String::from_utf8(out).unwrap();
        assert!(text.contains("\"target\":\"/a?b=***\""), "{text}");
    }

    #[test]
    fn a_client_cannot_forge_a_line() {
        let forged = AccessLine {
            target: b"/\"\r\n1.1.1.1",
            header: &|_| Some(b"\xff\\"),
            ..line()
        };
        for format in [
            "standard",
            "combined",
            "json",
            "$request_uri \"$http_user_agent\"",
        ] {
            let mut out = Vec::new();
            format.parse::<LineFormat>().unwrap().write(&forged, &mut out);
            let text = String::from_utf8(out).unwrap();
            assert_eq!(text.lines().count(), 1, "{text}");
            if format == "json" {
                let object: serde_json::Value = serde_json::from_str(&text).unwrap();
                assert_eq!(object["target"], "/\"\r\n1.1.1.1");
            } else {
                assert!(text.contains("/\\x22\\x0D\\x0A1.1.1.1"), "{text}");
                assert!(text.contains("\"\\xFF\\x5C\""), "{text}");
            }
        }
    }
}
