//! Derives an example request path that a route matches, so that users can test the route.

use percent_encoding::utf8_percent_encode;
use troop_entities::RouteRecord;
use troop_web::target::NOT_IN_PATH;

/// Returns a path that the route matches, or `None` if the route has only regular expressions or uses an `expression`.
pub(crate) fn path(route: &RouteRecord) -> Option<String> {
    let plain = match (&route.expression, route.rules(), route.paths()) {
        (Some(_), ..) => None,
        (None, [], []) => Some("/"),
        (None, [], paths) => paths
            .iter()
            .map(String::as_str)
            .find(|path| path.starts_with('/')),
        (None, rules, _) => rules.iter().find_map(|rule| match &rule.path {
            None => Some("/"),
            Some(path) => path.plain().map(|(_, text)| text),
        }),
    };
    Some(utf8_percent_encode(plain?, NOT_IN_PATH).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_route_is_tried_with_a_path_that_browsers_can_send() {
        let path = |route: &serde_json::Value| path(&RouteRecord::shown(route));
        let of = |paths: &[&str]| path(&json!({ "paths": paths }));
        assert_eq!(of(&["~/a/\\d+", "/b"]).as_deref(), Some("/b"));
        assert_eq!(of(&["/größe/a b"]).as_deref(), Some("/gr%C3%B6%C3%9Fe/a%20b"));
        assert_eq!(of(&["/a%2Fb"]).as_deref(), Some("/a%2Fb"));
        assert_eq!(of(&["~/a/\\d+"]), None);
        assert_eq!(path(&json!({ "paths": null })).as_deref(), Some("/"));
        assert_eq!(path(&json!({ "expression": "http.path == \"/a\"" })), None);
    }
}
