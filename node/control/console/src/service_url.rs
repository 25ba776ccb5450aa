//! The address of a service as a single `url`, which the Admin API accepts in place of protocol, host, port and path.

use crate::schema::{Field, Shape};
use troop_entities::ServiceRecord;

/// Returns the definition of the `url` input that service forms get.
pub(crate) fn field() -> Field {
    Field {
        description: "Address of the service, such as `http://10.0.0.7:8080`. It stands for `protocol`, `host`, `port` and `path`.".to_owned(),
        ..Field::new("url", Shape::Text)
    }
}

pub(crate) fn of(service: &ServiceRecord) -> Option<String> {
    let host = Some(&service.host).filter(|host| !host.is_empty())?;
    let (protocol, path) = (&service.protocol, service.path.as_deref().unwrap_or_default());
    // An IPv6 address is stored without brackets.
    let host = if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]")
    } else {
        host.to_owned()
    };
    Some(format!("{protocol}://{host}:{}{path}", service.port))
}

/// Prepends `http://` to a URL that the user typed without a scheme.
pub(crate) fn completed(typed: &str) -> String {
    // A `://` may also come from another URL in the query, so the text before it must look like a scheme.
    let scheme = typed.split_once("://").map(|(scheme, _)| scheme);
    if typed.is_empty() || scheme.is_some_and(|scheme| !scheme.contains(['/', '?', '.', ':'])) {
        typed.to_owned()
    } else {
        format!("http://{typed}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn an_address_has_the_parts_of_the_service() {
        let of = |service: &Value| of(&ServiceRecord::shown(service));
        let service = json!({"protocol": "http", "host": "a.test", "port": 81, "path": "/x"});
        assert_eq!(of(&service).as_deref(), Some("http://a.test:81/x"));
        assert_eq!(of(&Value::Null), None);
        let service = json!({"protocol": "http", "host": "::1", "port": 81, "path": null});
        assert_eq!(of(&service).as_deref(), Some("http://[::1]:81"));
        assert_eq!(completed("localhost:3000"), "http://localhost:3000");
        assert_eq!(
            completed("a.test/login?next=http://b.test"),
            "http://a.test/login?next=http://b.test"
        );
        assert_eq!(
            (completed("grpc://a"), completed("")),
            ("grpc://a".to_owned(), String::new())
        );
    }
}
