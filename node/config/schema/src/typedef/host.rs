//! Validates hosts, with the wildcards and ports that each field allows. Kong: the error message for the same mistake
//! differs between fields.

use super::address::{BAD_PORT, looks_like_ip, parse_address};
use crate::field_errors::FieldError;
use serde_json::Value;

const NO_PORT: &str = "must not have a port";

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn host(value: &Value) -> Result<(), FieldError> {
    let text = text(value);
    match parse_address(text) {
        Ok(address) if address.port().is_none() => Ok(()),
        Err(err) if err != BAD_PORT => Err(format!("invalid value: {text}").into()),
        _ => Err(NO_PORT.into()),
    }
}

pub(super) fn host_with_optional_port(value: &Value) -> Result<(), FieldError> {
    parse_address(text(value)).map(drop).map_err(FieldError::from)
}

/// Validates an entry of a route's `hosts`. Kong: it must be a valid host once the wildcard is replaced by letters.
pub(super) fn route_host(value: &Value) -> Result<(), FieldError> {
    parse_address(&text(value).replace('*', "abc"))
        .map(drop)
        .map_err(FieldError::from)
}

pub(super) fn sni(value: &Value) -> Result<(), FieldError> {
    name_without_port(text(value))
}

pub(super) fn wildcard_host(value: &Value) -> Result<(), FieldError> {
    let text = text(value);
    match text.find('*') {
        None => name_without_port(text),
        Some(at) if at != 0 && at != text.len() - 1 => {
            Err("wildcard must be leftmost or rightmost character".into())
        }
        Some(_) if text.matches('*').count() > 1 => Err("only one wildcard must be specified".into()),
        Some(_) => name_without_port(&text.replace('*', "wildcard")),
    }
}

fn name_without_port(text: &str) -> Result<(), FieldError> {
    match parse_address(text) {
        Ok(address) if address.is_ip() => Err("must not be an IP".into()),
        Ok(address) if address.port().is_none() => Ok(()),
        Err(err) if err != BAD_PORT => Err(format!("invalid value: {text}").into()),
        _ => Err(NO_PORT.into()),
    }
}

/// Returns the reason why `text` is not a valid upstream name, as the second half of the error message.
pub fn host_error(text: &str) -> Option<&'static str> {
    match parse_address(text) {
        Ok(address) if address.is_ip() => Some("no ip addresses allowed"),
        Ok(address) if address.port().is_some() => Some("no port allowed"),
        Ok(_) => None,
        Err(err) if err == BAD_PORT && !looks_like_ip(text) => Some("no port allowed"),
        Err(_) => Some("must be a valid hostname"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(validate: fn(&Value) -> Result<(), FieldError>, text: &str, wanted: Option<&'static str>) {
        let got = validate(&text.into()).err();
        assert_eq!(got, wanted.map(FieldError::from), "{text:?}");
    }

    #[test]
    fn a_host_has_no_port_and_no_wildcard() {
        for good in [
            "localhost",
            "10.0.0.1",
            "::1",
            "a_b.example.com",
            "EXAMPLE.com",
            "-x",
        ] {
            check(host, good, None);
        }
        check(host, "example.com:80", Some("must not have a port"));
        check(host, "example.com:99999", Some("must not have a port"));
        check(host, "x..y", Some("invalid value: x..y"));
        check(host, "*.example.com", Some("invalid value: *.example.com"));
    }

    #[test]
    fn wildcards_of_route_hosts_are_replaced_before_validation() {
        for good in ["*.a.test", "a.*", "*.a.test:443", "[::1]", "*."] {
            check(route_host, good, None);
        }
        check(
            route_host,
            "http://a.test",
            Some("invalid hostname: http://a.test"),
        );
        check(route_host, "a.test:99999", Some("invalid port number"));
    }

    #[test]
    fn an_sni_is_a_name() {
        for good in ["a.test", "*.a.test", "a.*", "*"] {
            check(wildcard_host, good, None);
        }
        check(wildcard_host, "10.0.0.1", Some("must not be an IP"));
        check(wildcard_host, "a.test:443", Some("must not have a port"));
        check(wildcard_host, "a b", Some("invalid value: a b"));
        check(
            wildcard_host,
            "a*b",
            Some("wildcard must be leftmost or rightmost character"),
        );
        check(wildcard_host, "*.*", Some("only one wildcard must be specified"));
        check(sni, "*.a.test", Some("invalid value: *.a.test"));
    }
}
