//! Routes with `match`: what their rules match, and in which order.

use serde_json::{Value, json};
use std::sync::Arc;
use troop_entities::MatchFields;
use troop_expression::Flavor;
use troop_router::{
    ConnectionInfo, PartialHeaders, PartialRequest, Protocols, RequestHead, RouteFields, RouteSpec, Router,
    StreamFields, StreamRouter, StreamSpec, Tls, UNSPECIFIED_ADDRESS,
};
use uuid::Uuid;

const FLAVORS: [Flavor; 3] = [
    Flavor::Traditional,
    Flavor::TraditionalCompatible,
    Flavor::Expressions,
];

/// A name, hosts separated by spaces, and the field `match`.
type Route = (&'static str, &'static str, Value);

fn rule(rule: Value) -> Value {
    json!({"rules": [rule]})
}

fn prefix(path: &str) -> Value {
    rule(json!({"path": {"prefix": path}}))
}

fn spec(id: u128, hosts: &str, matching: &Value, flavor: Flavor) -> RouteSpec {
    let hosts: Vec<String> = hosts.split_whitespace().map(str::to_owned).collect();
    let fields = RouteFields {
        id: Uuid::from_u128(1000 + id),
        hosts: &hosts,
        flavor,
        ..RouteFields::default()
    };
    let matching: MatchFields = serde_json::from_value(matching.clone()).expect("the fields are valid");
    RouteSpec::of_rules(fields, &matching).expect("the rules are valid")
}

fn head<'a, H: ?Sized>(
    method: &'a str,
    host: &'a str,
    target: &'a str,
    headers: &'a H,
) -> RequestHead<'a, H> {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    RequestHead {
        method,
        host,
        port: 80,
        path,
        query,
        headers,
        tls: Tls::Plain,
        source: UNSPECIFIED_ADDRESS,
        destination: UNSPECIFIED_ADDRESS,
    }
}

/// A request is `METHOD HOST TARGET NAME:VALUE..`, and the expected route empty for none. Neither the flavor nor the ids
/// matter, and `explain` agrees.
#[track_caller]
fn check(routes: &[Route], rows: &[(&str, &str)]) {
    for (flavor, is_reversed) in FLAVORS
        .into_iter()
        .flat_map(|flavor| [(flavor, false), (flavor, true)])
    {
        let install = |(at, (name, hosts, matching)): (usize, &Route)| {
            let id = if is_reversed { routes.len() - at } else { at };
            (spec(id as u128, hosts, matching, flavor), Arc::new(*name))
        };
        let router: Router<&str> = routes.iter().enumerate().map(install).collect();
        for (request, expected) in rows {
            let words: Vec<&str> = request.split(' ').collect();
            let headers: Vec<_> = words[3..]
                .iter()
                .filter_map(|line| line.split_once(':'))
                .collect();
            let head = head(words[0], words[1], words[2], &headers[..]);
            let found = router.find(&head).map_or("", |found| **found.payload);
            let explained = router.explain(&head, 1);
            let explained = explained.first().filter(|first| first.misses.is_empty());
            let explained = explained.map_or("", |first| **first.payload);
            assert_eq!((found, explained), (*expected, *expected), "{request} {flavor:?}");
        }
    }
}

#[test]
fn a_prefix_has_whole_segments_and_an_exact_path_nothing_more() {
    let routes = [
        ("prefix", "", prefix("/a/")),
        ("exact", "", rule(json!({"path": {"exact": "/b"}}))),
        ("start", "", rule(json!({"path": {"starts_with": "/c"}}))),
        ("escaped", "", prefix("/%7Ed")),
        ("regex", "", rule(json!({"path": {"regex": "/e$|/f$"}}))),
    ];
    check(
        &routes,
        &[
            ("GET h /a", "prefix"),
            ("GET h /a/", "prefix"),
            ("GET h /a/b", "prefix"),
            ("GET h /ab", ""),
            ("GET h /A", ""),
            ("GET h /b?x", "exact"),
            ("GET h /b/", ""),
            ("GET h /cd", "start"),
            ("GET h /~d", "escaped"),
            ("GET h /f", "regex"),
            ("GET h /x/f", ""),
        ],
    );
}

#[test]
fn the_host_that_matched_counts_before_the_path() {
    let routes = [
        ("exact", "a.b.test *.test", prefix("/a")),
        ("long", "*.b.test", prefix("/a/b")),
        ("short", "*.test", prefix("/a/b/c")),
        ("label", "*.one", json!({"wildcard": "one_label"})),
        ("any", "", prefix("/a/b/c/d")),
    ];
    check(
        &routes,
        &[
            ("GET A.b.test:8080 /a/b/c/d", "exact"),
            ("GET x.y.b.test /a/b/c/d", "long"),
            ("GET b.test /a/b/c/d", "short"),
            ("GET b.test /a/b", "exact"),
            ("GET x.b.test /a", "exact"),
            ("GET test /a/b/c/d", "any"),
            ("GET x.one:80 /a/b/c/d", "label"),
            ("GET x.y.one /a/b/c/d", "any"),
            ("GET one /", ""),
        ],
    );
}

#[test]
fn each_criterion_only_breaks_the_ties_of_those_before_it() {
    let (path, one) = (json!({"prefix": "/a"}), json!([{"name": "x"}]));
    let two = json!([{"name": "x"}, {"name": "y"}]);
    let falling = [
        ("priority", "", rule(json!({"priority": 1}))),
        ("exact", "", rule(json!({"path": {"exact": "/a/b"}}))),
        ("long regex", "", rule(json!({"path": {"regex": "/[a-z]"}}))),
        ("regex", "", rule(json!({"path": {"regex": "/a"}}))),
        ("long", "", prefix("/a/b")),
        ("method", "", rule(json!({"path": path, "methods": ["GET"]}))),
        ("two headers", "", rule(json!({"path": path, "headers": two}))),
        ("header", "", rule(json!({"path": path, "headers": one}))),
        ("two parameters", "", rule(json!({"path": path, "query": two}))),
        ("parameter", "", rule(json!({"path": path, "query": one}))),
        ("old", "", json!({"rules": [{"path": path}], "order": "1 z"})),
        ("young", "", json!({"rules": [{"path": path}], "order": "2 a"})),
        ("all", "", json!({})),
        (
            "negative",
            "",
            rule(json!({"path": {"exact": "/a/b"}, "priority": -8_000_000})),
        ),
    ];
    for first in 0..falling.len() {
        check(&falling[first..], &[("GET h /a/b?x&y x:1 y:1", falling[first].0)]);
    }
}

#[test]
fn values_are_compared_with_their_case() {
    let cookie = json!({"name": "Cookie", "regex": "(^|;)c=1(;|$)"});
    let routes = [
        (
            "header",
            "",
            rule(json!({"headers": [{"name": "X-V", "value": "~*Two"}]})),
        ),
        ("cookie", "", rule(json!({"headers": [cookie]}))),
        (
            "host",
            "",
            rule(json!({"headers": [{"name": "Host", "value": "h:81"}]})),
        ),
        (
            "query",
            "",
            rule(json!({"query": [{"name": "q", "value": "a b"}]})),
        ),
    ];
    check(
        &routes,
        &[
            ("GET h / x-v:one x-v:~*Two", "header"),
            ("GET h / x-v:~*two", ""),
            ("GET h / x-v:Two", ""),
            ("GET h / cookie:a=2;c=1", "cookie"),
            ("GET h / cookie:ac=1", ""),
            ("GET h:81 /", "host"),
            ("GET h /?x&q=a%20b&q=c", "query"),
            ("GET h /?q=c&q=a+b", ""),
            ("GET h /?Q=a+b", ""),
        ],
    );
}

#[test]
fn a_route_without_match_comes_first() {
    for flavor in FLAVORS {
        let paths = ["/".to_owned()];
        let other = RouteSpec::parse(RouteFields {
            paths: &paths,
            created_at: 2_000_000_000,
            flavor,
            ..RouteFields::default()
        });
        let specific = rule(json!({"path": {"exact": "/a"}, "priority": 8_000_000}));
        let routes = [
            (spec(1, "h", &specific, flavor), "match"),
            (other.unwrap(), "other"),
        ];
        let router: Router<_> = routes
            .into_iter()
            .map(|(spec, name)| (spec, Arc::new(name)))
            .collect();
        let none: [(&str, &str); 0] = [];
        let found = router.find(&head("GET", "h", "/a", &none[..]));
        assert_eq!(found.map(|found| **found.payload), Some("other"));
    }
}

#[test]
fn many_rules_with_one_prefix_are_found_and_removed() {
    let rules = |number: u128| {
        let header = json!({"headers": [{"name": "x-tenant", "value": format!("T{number}")}]});
        json!({"rules": [header, {"path": {"regex": format!("(?i)/n{number}$")}}]})
    };
    let install = |number: u128| {
        (
            spec(number, "h *.h", &rules(number), Flavor::default()),
            Arc::new(number),
        )
    };
    let mut router: Router<u128> = (0..50).map(install).collect();
    let find = |router: &Router<u128>, path: &str, tenant: &str| {
        let headers = [("x-tenant", tenant)];
        router
            .find(&head("GET", "x.h", path, &headers[..]))
            .map(|found| **found.payload)
    };
    assert_eq!(
        (find(&router, "/", "T7"), find(&router, "/", "t7")),
        (Some(7), None)
    );
    assert_eq!(find(&router, "/N31", "T7"), Some(31));
    router.remove(Uuid::from_u128(1031));
    assert_eq!(
        (find(&router, "/N31", "T7"), find(&router, "/", "T31")),
        (Some(7), None)
    );
}

#[test]
fn a_rule_on_values_that_are_not_sampled_is_possible_and_not_certain() {
    let rules = json!({"rules": [{"headers": [{"name": "x", "value": "1"}]}, {"query": [{"name": "q"}]}]});
    let either = json!({"rules": [{"path": {"prefix": "/b"}, "headers": [{"name": "x"}]}, {"path": {"prefix": "/b"}}]});
    let routes = [(0, rules), (1, either)];
    let install = |(id, matching): &(u128, Value)| (spec(*id, "", matching, Flavor::default()), Arc::new(()));
    let router: Router<()> = routes.iter().map(install).collect();
    for (path, names, has_query, expected) in [
        ("/", "", false, &[][..]),
        ("/", "x", false, &[(1000, false)]),
        ("/", "x", true, &[(1000, false)]),
        ("/b", "", true, &[(1001, true)]),
        ("/b", "x", false, &[(1001, false), (1001, true)]),
    ] {
        let headers = PartialHeaders {
            names: Some(names),
            values: &[],
        };
        let head = head("GET", "h", path, &headers);
        let possible = router.possible_routes(&PartialRequest { head, has_query });
        let possible: Vec<_> = possible
            .iter()
            .map(|one| (one.route.as_u128(), one.is_certain))
            .collect();
        assert_eq!(possible, expected, "{path} {names} {has_query}");
    }
}

/// Enough routes for an index. The payload is the number in the query.
fn by_query() -> Vec<(RouteSpec, Arc<u128>)> {
    let route = |number: u128| {
        let matching = rule(json!({"query": [{"name": "t", "value": number.to_string()}]}));
        (
            spec(number, "a.test *.b.test", &matching, Flavor::default()),
            Arc::new(number),
        )
    };
    (0..20).map(route).collect()
}

#[test]
fn an_unknown_query_may_lead_to_every_route_that_is_indexed_by_it() {
    let router = Router::from_iter(by_query());
    let headers = PartialHeaders {
        names: None,
        values: &[],
    };
    for (has_query, count) in [(true, 20), (false, 0)] {
        let head = head("GET", "a.test", "/", &headers);
        assert_eq!(
            router.possible_routes(&PartialRequest { head, has_query }).len(),
            count
        );
    }
}

#[test]
fn a_new_payload_replaces_the_old_one_in_every_list() {
    let alike = (20..40).map(|number| {
        (
            spec(number, "a.test a.test:80", &prefix("/"), Flavor::default()),
            Arc::new(number),
        )
    });
    let routes: Vec<_> = by_query().into_iter().chain(alike).collect();
    let mut router = Router::from_iter(routes.clone());
    for (spec, old) in routes {
        let (new, uses) = (Arc::new(0), Arc::strong_count(&old));
        router.insert_or_set_payload(spec, Arc::clone(&new));
        assert_eq!((Arc::strong_count(&old), Arc::strong_count(&new)), (1, uses));
    }
}

#[test]
fn a_stream_goes_to_the_most_specific_name_and_then_to_the_first_in_order() {
    let protocols = Protocols {
        tls_passthrough: true,
        ..Protocols::default()
    };
    let routes = [
        ("", "1"),
        ("", "0"),
        ("*.test", "2"),
        ("*.b.test", "3"),
        ("a.b.test *.test", "4"),
    ];
    for flavor in FLAVORS {
        let install = |(snis, order): (&str, &'static str)| {
            let snis: Vec<String> = snis.split_whitespace().map(str::to_owned).collect();
            let fields = StreamFields {
                protocols,
                snis: &snis,
                flavor,
                ..StreamFields::default()
            };
            (StreamSpec::ordered(fields, order), order)
        };
        let router = StreamRouter::new(routes.map(install).into());
        for (sni, expected) in [
            ("a.b.test", "4"),
            ("x.y.b.test", "3"),
            ("b.test", "2"),
            ("other", "0"),
        ] {
            let connection = ConnectionInfo {
                source: UNSPECIFIED_ADDRESS,
                destination: UNSPECIFIED_ADDRESS,
                sni: Some(sni),
                protocols,
            };
            assert_eq!(
                router.find(&connection).map(|(_, order)| *order),
                Some(expected),
                "{sni}"
            );
        }
    }
}

#[test]
fn an_ingress_with_a_host_passes_a_catch_all_and_nothing_else() {
    let (root, longer, get) = (["/".to_owned()], ["/a".to_owned()], ["GET".to_owned()]);
    for flavor in FLAVORS {
        let plain = |paths: &[String], methods: &[String]| {
            RouteSpec::parse(RouteFields {
                paths,
                methods,
                flavor,
                ..RouteFields::default()
            })
            .unwrap()
        };
        for (host, other, expected) in [
            ("h.test", plain(&root, &[]), "ingress"),
            ("*.test", plain(&root, &[]), "ingress"),
            ("", plain(&root, &[]), "other"),
            ("h.test", plain(&longer, &[]), "other"),
            ("h.test", plain(&[], &get), "other"),
            ("h.test", plain(&root, &get), "other"),
            ("h.test", spec(2, "h.test", &prefix("/a"), flavor), "other"),
        ] {
            let ingress = spec(1, host, &json!({"is_ingress": true}), flavor);
            let router = Router::from_iter([(ingress, Arc::new("ingress")), (other, Arc::new("other"))]);
            let none: [(&str, &str); 0] = [];
            let head = head("GET", "h.test", "/a", &none[..]);
            assert_eq!(
                **router.find(&head).unwrap().payload,
                expected,
                "{flavor:?} {host}"
            );
            assert_eq!(
                **router.explain(&head, 1)[0].payload,
                expected,
                "{flavor:?} {host}"
            );
        }
    }
}
