//! Warnings about valid documents.

use troop_declarative::{Dialect, Document, Format, Loader, Outside};
use troop_schema::{
    Category, Code, Descriptor, Effect, Field, InstanceLint, Meaning, PluginSchema, Property, Registry,
    WriteContext,
};

fn load(text: &str, outside: Outside<'_>) -> Document {
    let of = |effect| Descriptor::new(Category::Security, effect);
    let plugin = |name: &'static str, field: &'static str, descriptor: Descriptor| {
        let fields = vec![
            (field, Field::array(Field::string())),
            ("anonymous", Field::string()),
        ];
        PluginSchema::new(name, fields).described(descriptor)
    };
    let plugins = vec![
        plugin(
            "cors",
            "origins",
            of(Effect::Transforms).fields(&[("origins", Meaning::Origins)]),
        ),
        plugin(
            "guard",
            "deny",
            of(Effect::Authorizes).fields(&[("deny", Meaning::UncheckedPattern)]),
        ),
        plugin(
            "acl",
            "allow",
            of(Effect::Authorizes).properties(&[Property::NeedsCaller]),
        ),
        PluginSchema::new("session", vec![("secret", Field::string())]).described(
            Descriptor::default().lint(|_| InstanceLint {
                needs_anonymous: true,
                ..InstanceLint::default()
            }),
        ),
        plugin("key-auth", "key_names", of(Effect::Authenticates)),
    ];
    let registry = Registry::new(plugins).expect("valid schemas");
    let mut counter = 0_u128;
    let mut random = || {
        counter += 1;
        counter.to_be_bytes()
    };
    let loader = Loader::new(&registry)
        .dialect(Dialect::Deck)
        .outside(outside)
        .lint(&troop_lint::of_document);
    let text = format!("_format_version: '3.0'\n{text}");
    let loaded = loader.load_text(
        &text,
        Format::Either,
        &mut WriteContext::new(1_700_000_000_000, &mut random),
    );
    loaded.expect("a valid document")
}

#[track_caller]
fn check(text: &str, expected: &[&str]) {
    check_with(Outside::Unknown, text, expected);
}

#[track_caller]
fn check_with(outside: Outside<'_>, text: &str, expected: &[&str]) {
    let document = load(text, outside);
    let warnings: Vec<_> = document.warnings().iter().map(ToString::to_string).collect();
    assert_eq!(warnings.len(), expected.len(), "{warnings:?}");
    for (warning, expected) in warnings.iter().zip(expected) {
        assert!(warning.contains(expected), "{warning}");
    }
}

#[test]
fn a_literal_path_that_looks_like_a_regular_expression_is_a_warning() {
    check(
        "routes:\n- paths: [/plain, '/users/\\d+', '~/users/\\d+', /a:b@c]\n",
        &["routes[0].paths[1]: looks like a regular expression"],
    );
    check("routes:\n- paths: ['/users/{id}']\n", &["routes[0].paths[0]"]);
    check(
        "routes:\n- paths: ['/map?layer=roads']\n",
        &["routes[0].paths[0]: matches no request, because the query"],
    );
}

#[test]
fn a_path_handling_without_effect_is_one_warning() {
    check(
        "routes:\n- {paths: [/a]}\n- {paths: [/b], path_handling: v1}\n- {paths: [/c], path_handling: v1}\n",
        &["routes[1].path_handling: has no effect"],
    );
}

#[test]
fn cors_that_helps_no_browser_is_a_warning() {
    check(
        "plugins:\n- name: cors\n  config: {origins: ['https://a.test', b.test, '.*\\.c\\.test', '*', 'null']}\n",
        &["plugins[0].config.origins[1]: is the origin of no page"],
    );
    let route = |methods: &str| format!("routes:\n- paths: [/a]\n{methods}  plugins: [{{name: cors}}]\n");
    check(
        &route("  methods: [GET, POST]\n"),
        &["routes[0].plugins[0]: does not get the preflight requests"],
    );
    check(&route("  methods: [GET, OPTIONS]\n"), &[]);
    check(&route(""), &[]);
}

#[test]
fn a_vault_reference_in_an_unsupported_field_is_a_warning() {
    let reference = "'{vault://env/x}'";
    check(
        &format!("consumers:\n- username: {reference}\n"),
        &["consumers[0].username: is not looked up in a vault"],
    );
    check(
        "plugins:\n- name: key-auth\n  config: {key_names: ['x-{vault://env/x}']}\n",
        &["plugins[0].config.key_names[0]"],
    );
    // This field accepts a reference.
    check(&format!("keys:\n- {{kid: k, jwk: {reference}}}\n"), &[]);
}

#[test]
fn a_hash_that_would_be_hashed_again_is_a_warning() {
    let hash = "d9831041b9af733dcb0d418cd0cd77e6b7c0c6c6";
    let consumer = |header: &str| {
        format!(
            "{header}consumers:\n- username: c\n  basicauth_credentials:\n  - {{username: u, password: {hash}}}\n"
        )
    };
    check(
        &consumer(""),
        &["consumers[0].basicauth_credentials[0]: looks like a hash"],
    );
    check(&consumer("_transform: false\n"), &[]);
}

#[test]
fn a_wildcard_in_an_origin_is_a_warning() {
    check(
        "plugins:\n- name: cors\n  config: {origins: ['https://[^.]+[.]a[.]test', 'https://*.a.test']}\n",
        &["plugins[0].config.origins[1]: is a regular expression"],
    );
}

#[test]
fn a_route_is_hidden_only_if_another_takes_all_its_requests() {
    let pair = |a: &str, b: &str, expected: &[&str]| check(&format!("routes: [{{{a}}}, {{{b}}}]"), expected);
    pair(
        "paths: [/]",
        "match: {rules: [{path: {prefix: /admin}}]}, plugins: [{name: key-auth}]",
        &["[hidden-protection]"],
    );
    pair(
        "paths: [/]",
        "match: {rules: [{path: {prefix: /admin}}]}",
        &["routes[1]: gets no request"],
    );
    pair("paths: [/]", "paths: [/admin]", &[]);
    pair("paths: [/a]", "paths: [/a]", &["[duplicate-route]"]);
    pair("paths: [/a], methods: [GET]", "paths: [/a], methods: [PUT]", &[]);
    pair("paths: [/a], methods: [GET]", "paths: [/a]", &[]);
    pair("paths: [/a], hosts: [a.test]", "paths: [/a]", &[]);
    pair(
        "paths: [/a], headers: {x: [a]}",
        "paths: [/a], headers: {x: [b]}",
        &[],
    );
    pair("paths: [/a], protocols: [ws]", "paths: [/a]", &[]);
    pair(
        "paths: ['~/a/.*']",
        "paths: [/a/b]",
        &["routes[1]: gets no request"],
    );
    pair("paths: ['~/a$']", "paths: [/a]", &[]);
    pair(
        "paths: ['~/a']",
        "paths: [/b, /ab]",
        &["routes[1].paths[1]: gets no"],
    );
    pair(
        "paths: ['~/a/[0-9]+']",
        "paths: ['~/a/[0-9]+']",
        &["[duplicate-route]"],
    );
    pair(
        "hosts: ['*.a.test']",
        "hosts: [x.a.test], match: {rules: [{path: {exact: /a}}]}",
        &["routes[1]: gets no request"],
    );
    pair(
        "hosts: ['a.test:81']",
        "hosts: [a.test], match: {rules: [{path: {exact: /a}}]}",
        &[],
    );
    pair(
        "match: {rules: [{path: {prefix: /a}}]}",
        "match: {rules: [{path: {exact: /a}}]}",
        &[],
    );
    pair(
        "match: {rules: [{path: {prefix: /a}}]}",
        "match: {rules: [{path: {prefix: /a/}}]}",
        &["[duplicate-route]"],
    );
    pair("paths: [/a/]", "match: {rules: [{path: {prefix: /a}}]}", &[]);
}

#[test]
fn common_mistakes_are_named_and_their_corrections_are_not() {
    check(
        "upstreams: [{name: u, healthchecks: {active: {http_path: /health, healthy: {interval: 1}, unhealthy: {interval: 1}}}}]",
        &["[never-unhealthy]"],
    );
    check(
        "upstreams: [{name: u, healthchecks: {active: {http_path: /health}}}]",
        &["[never-unhealthy]"],
    );
    check(
        "upstreams: [{name: u, healthchecks: {active: {healthy: {interval: 1}, unhealthy: {interval: 1, tcp_failures: 1}}}}]",
        &["[never-healthy]"],
    );
    check(
        "upstreams: [{name: u, healthchecks: {active: {healthy: {interval: 1, successes: 1}, unhealthy: {interval: 1, tcp_failures: 1}}}}]",
        &[],
    );
    check("upstreams: [{name: u}]", &[]);
    check("routes: [{paths: ['/api/*']}]", &["[literal-path]"]);
    check("routes: [{paths: ['/u/:id']}]", &["[literal-path]"]);
    check("routes: [{paths: ['/$metadata', '/c++']}]", &[]);
    check(
        "routes: [{paths: ['~/a'], regex_priority: -1}]",
        &["[regex-priority]"],
    );
    check(
        "routes: [{paths: [/], backends: [{service: typo}]}]",
        &["routes[0].backends[0].service: names 'typo'"],
    );
    check(
        "_info: {select_tags: [a]}\nroutes: [{paths: [/], backends: [{service: theirs}]}]",
        &[],
    );
    check(
        "plugins: [{name: key-auth, config: {anonymous: guest}}]",
        &["[missing-entity]"],
    );
    check(
        "routes: [{paths: [/], plugins: [{name: acl, config: {allow: [a]}}]}]",
        &["[no-authentication]"],
    );
    check(
        "plugins: [{name: key-auth}]\nroutes: [{paths: [/], plugins: [{name: acl, config: {allow: [a]}}]}]",
        &[],
    );
    check(
        "plugins: [{name: guard, config: {deny: ['a(?!b)', '[a']}}]",
        &["config.deny[1]: is not a regular expression"],
    );
}

#[test]
fn routes_of_the_cluster_count_if_they_stay() {
    let stored = "routes: [{id: 00000001-1111-4111-8111-111111111111, name: old, match: {rules: [{path: {prefix: /a}}]}}]";
    let records = load(stored, Outside::Nothing).into_records();
    let cluster = |keeps_others| Outside::Cluster {
        records: &records,
        keeps_others,
    };
    let new = "routes: [{name: new, paths: [/]}]";
    check_with(
        cluster(true),
        new,
        &["routes[0]: in the cluster, routes old: gets no request"],
    );
    check_with(cluster(false), new, &[]);
    check_with(cluster(true), &new.replace("new", "old"), &[]);
}

#[test]
fn a_protection_that_some_methods_or_hosts_skip_is_a_warning() {
    let beside = |other: &str, expected: &[&str]| {
        check(
            &format!("routes: [{{paths: [/admin], plugins: [{{name: key-auth}}]}}, {{{other}}}]"),
            expected,
        );
    };
    beside("paths: [/], methods: [GET]", &["[partial-protection]"]);
    beside("paths: [/], hosts: [a.test]", &["[partial-protection]"]);
    beside("paths: [/]", &[]);
    beside("paths: [/], methods: [OPTIONS]", &[]);
    beside("paths: [/admin], methods: [GET]", &[]);
    beside("paths: [/], methods: [GET], plugins: [{name: key-auth}]", &[]);
    beside(
        "paths: [/], methods: [GET]}, {paths: [/admin], methods: [GET]",
        &[],
    );
}

#[test]
fn a_circle_of_orderings_is_a_warning() {
    let text = "plugins: [{name: cors, ordering: {before: {access: [guard]}}}, {name: guard, ordering: {after: {access: [cors]}}}]";
    check(text, &[]);
    check(&text.replace("after", "before"), &["[ordering-circle]"; 2]);
}

#[test]
fn equal_stream_routes_are_a_warning() {
    let text = "routes: [{protocols: [tcp], destinations: [{port: 1}]}, {protocols: [udp], destinations: [{port: 1}]}]";
    check(text, &[]);
    check(&text.replace("udp", "tcp"), &["[duplicate-route]"]);
}

#[test]
fn a_session_without_a_secret_is_a_warning() {
    check("plugins: [{name: session}]", &[]);
    check("plugins: [{name: session, config: {secret: s}}]", &[]);
}

#[test]
fn a_plugin_of_both_routes_replaces_no_protection() {
    check(
        "plugins: [{name: key-auth}, {name: guard}]\nroutes: [{paths: [/admin], plugins: [{name: acl}]}, {paths: [/], methods: [GET]}]",
        &["skip this route's acl"],
    );
}

#[test]
fn fields_that_do_not_fit_together_are_a_warning() {
    let registry = Registry::new(Vec::new()).unwrap();
    for (entity, record, code) in [
        (
            "routes",
            r#"{"filters": {"cors": {"origins": ["*"], "credentials": true}}}"#,
            Code::AnyOrigin,
        ),
        (
            "services",
            r#"{"tls_verify": false, "ca_certificates": ["00000000-0000-4000-8000-000000000001"]}"#,
            Code::NoEffect,
        ),
        (
            "upstreams",
            r#"{"algorithm": "consistent-hashing", "hash_on": "none"}"#,
            Code::NoEffect,
        ),
        ("upstreams", r#"{"ejection_time": 30}"#, Code::NoEffect),
    ] {
        let record: serde_json::Value = serde_json::from_str(record).unwrap();
        let found = troop_lint::of_record(&registry, (entity, uuid::Uuid::nil()), &record);
        assert_eq!(
            found.iter().map(|one| one.code).collect::<Vec<_>>(),
            [code],
            "{record}"
        );
    }
}

#[test]
fn authentication_on_only_some_backends_is_a_warning() {
    let text = "services: [{name: a, host: a.test, plugins: [{name: key-auth}]}, {name: b, host: b.test}]\nroutes: [{paths: [/], backends: [{service: a}, {service: b, weight: 1}]}]";
    check(text, &["but not those that go to b"]);
    check(&text.replace("weight: 1", "weight: 0"), &[]);
    check(&format!("{text}\nplugins: [{{name: key-auth}}]"), &[]);
}

#[test]
fn a_plugin_or_filter_that_lacks_its_counterpart_is_a_warning() {
    let text = "consumers: [{username: c, plugins: [{name: guard}]}]";
    check(text, &["[no-authentication]"]);
    check(&format!("{text}\nplugins: [{{name: key-auth}}]"), &[]);

    let text =
        "consumers: [{username: c}]\nplugins: [{name: session, config: {secret: s}}, {name: key-auth}]";
    check(text, &["[no-anonymous]"]);
    check(&text.replace("key-auth", "key-auth, config: {anonymous: c}"), &[]);

    let text = "routes: [{methods: [PUT], filters: {cors: {origins: ['https://a.test']}}}]";
    check(text, &["[cors-preflight]"]);
    check(&text.replace("PUT", "PUT, OPTIONS"), &[]);
}

#[test]
fn a_backend_that_only_fails_with_the_default_status_is_a_warning() {
    let text = "routes: [{paths: [/], backends: [{status: 500}]}]";
    check(text, &["routes[0].backends[0].service: is not set"]);
    check(&text.replace("500", "503"), &[]);
    check(
        &text.replace("status: 500", "filters: {redirect: {host: a.test}}"),
        &[],
    );
}
