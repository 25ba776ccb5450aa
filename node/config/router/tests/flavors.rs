//! The same routes in the flavors `traditional_compatible` and `traditional`.

use std::sync::Arc;

use troop_expression::Flavor;
use troop_router::{NoHeaders, RequestHead, RouteFields, RouteSpec, Router, Tls, UNSPECIFIED_ADDRESS};
use uuid::Uuid;

/// `number` is the id and what the table expects.
#[derive(Clone, Copy, Default)]
struct Route {
    number: u128,
    methods: &'static [&'static str],
    hosts: &'static [&'static str],
    paths: &'static [&'static str],
    regex_priority: i64,
    created_at: u64,
}

fn strings(list: &[&str]) -> Vec<String> {
    list.iter().map(|text| (*text).to_string()).collect()
}

fn router(routes: &[Route], flavor: Flavor) -> Router<u128> {
    let install = |route: &Route| {
        let spec = RouteSpec::parse(RouteFields {
            id: Uuid::from_u128(route.number),
            methods: &strings(route.methods),
            hosts: &strings(route.hosts),
            paths: &strings(route.paths),
            regex_priority: route.regex_priority,
            created_at: route.created_at,
            flavor,
            ..Default::default()
        });
        (
            spec.expect("routes of this test are valid"),
            Arc::new(route.number),
        )
    };
    routes.iter().map(install).collect()
}

/// Each row: a request for `host path`, and the matching route in `traditional_compatible` and in
/// `traditional` (0: none). `explain` must agree.
fn check(routes: &[Route], rows: &[(&str, u128, u128)]) {
    for (request, compatible, traditional) in rows {
        let (host, path) = request.split_once(' ').expect("a row has two words");
        let head = RequestHead {
            method: "GET",
            host,
            port: 8000,
            path,
            headers: &NoHeaders,
            tls: Tls::Plain,
            source: UNSPECIFIED_ADDRESS,
            destination: UNSPECIFIED_ADDRESS,
            query: "",
        };
        for (flavor, expected) in [
            (Flavor::TraditionalCompatible, compatible),
            (Flavor::Traditional, traditional),
        ] {
            let router = router(routes, flavor);
            let found = router.find(&head).map_or(0, |found| **found.payload);
            assert_eq!(found, *expected, "{request} in {flavor:?}");
            let explained = router.explain(&head, 1).pop().filter(|one| one.misses.is_empty());
            assert_eq!(
                explained.map_or(0, |one| **one.payload),
                found,
                "{request} in {flavor:?}"
            );
        }
    }
}

#[test]
fn in_traditional_more_fields_beat_an_exact_host() {
    let none = Route::default();
    check(
        &[
            Route {
                number: 1,
                hosts: &["a.test"],
                ..none
            },
            Route {
                number: 2,
                methods: &["GET"],
                paths: &["/a"],
                ..none
            },
            Route {
                number: 3,
                hosts: &["*.test"],
                paths: &["/a/b"],
                ..none
            },
        ],
        &[
            ("a.test /", 1, 1),
            ("a.test /a", 1, 2),
            ("a.test /a/b", 1, 3),
            ("b.test /a/b", 3, 3),
        ],
    );
}

#[test]
fn in_traditional_the_kind_of_fields_beats_a_regex() {
    let none = Route::default();
    check(
        &[
            Route {
                number: 1,
                hosts: &["*.test"],
                methods: &["GET"],
                ..none
            },
            Route {
                number: 2,
                paths: &["~/a"],
                methods: &["GET"],
                ..none
            },
        ],
        &[("a.test /a", 2, 1), ("a.org /a", 2, 2), ("a.test /b", 1, 1)],
    );
}

#[test]
fn in_traditional_a_wildcard_with_a_port_beats_an_exact_host() {
    let none = Route::default();
    check(
        &[
            Route {
                number: 1,
                hosts: &["a.test"],
                ..none
            },
            Route {
                number: 2,
                hosts: &["*.test:81"],
                ..none
            },
            Route {
                number: 3,
                hosts: &["*.test:80", "b.test:8000"],
                ..none
            },
        ],
        &[
            ("a.test:81 /", 1, 2),
            ("b.test:81 /", 2, 2),
            // Without a port in the Host header: the listener's port in one flavor, the scheme's default in
            // the other.
            ("a.test /", 1, 3),
            ("c.test /", 0, 3),
            ("b.test /", 3, 3),
            ("b.test:8000 /", 3, 3),
            ("a.test:82 /", 1, 1),
        ],
    );
}

#[test]
fn in_traditional_the_older_route_wins_and_not_the_greater_id() {
    let equal = Route {
        paths: &["/a"],
        ..Route::default()
    };
    check(
        &[
            Route {
                number: 1,
                created_at: 5,
                ..equal
            },
            Route {
                number: 2,
                created_at: 6,
                ..equal
            },
            Route {
                number: 3,
                created_at: 6,
                paths: &["/a", "/a/b"],
                ..equal
            },
        ],
        // In the other flavor the parts of the third route have their own ids.
        &[("a.test /a", 3, 1), ("a.test /a/b", 3, 3)],
    );
}

#[test]
fn in_traditional_regex_priority_only_orders_regexes() {
    let none = Route::default();
    check(
        &[
            Route {
                number: 1,
                paths: &["~/a"],
                regex_priority: 4096,
                ..none
            },
            Route {
                number: 2,
                paths: &["~/a/b"],
                regex_priority: 1,
                ..none
            },
            Route {
                number: 3,
                hosts: &["a.test"],
                paths: &["/a"],
                ..none
            },
        ],
        &[("a.test /a/b", 1, 3), ("b.test /a/b", 1, 1)],
    );
}

#[test]
fn in_traditional_every_regex_alternative_is_anchored() {
    let route = Route {
        number: 1,
        paths: &["~/a|/b"],
        ..Route::default()
    };
    check(
        &[route],
        &[("a.test /a", 1, 1), ("a.test /b/x", 1, 1), ("a.test /x/b", 1, 0)],
    );
}
