//! Limits and a maintenance page on a busy route: the preview says how many requests they would hit, and whose.

use super::{
    callers::Call, changes::Change, comparison::success, configuration::Configuration, gateway::Gateway,
    schemas::items, servers::Servers,
};
use serde_json::{Value, json};
use std::ops::RangeInclusive;

const HARMFUL_EXIT_CODE: i32 = 8;

/// Runs a check against a route on which anna has sent 75 slow requests from 127.0.0.3, and bert 15 from 127.0.0.2.
fn with_busy_route(plugins: &[Value], check: impl FnOnce(&Gateway<'_>)) {
    let servers = Servers::start();
    let mut configuration = Configuration::default();
    let url = format!("http://{}", servers.shop.address());
    let service = configuration.add("services", json!({"name": "shop", "url": url}));
    configuration.add(
        "routes",
        json!({"name": "public", "paths": ["/api"], "service": service}),
    );
    for name in ["anna", "bert"] {
        let consumer = configuration.add("consumers", json!({"username": name}));
        configuration.add(
            "keyauth_credentials",
            json!({"consumer": consumer, "key": format!("key-of-{name}")}),
        );
    }
    for plugin in plugins.iter().chain([&json!({"name": "key-auth"})]) {
        configuration.add("plugins", plugin.clone());
    }
    let gateway = Gateway::start(&configuration, &servers);
    let calls = [
        Call::new(Some("anna"), 3, "/api/slow", None).copies(25),
        Call::new(Some("bert"), 2, "/api/slow", None).copies(5),
    ];
    let outcomes = gateway.send_recent_traffic(&calls);
    assert!(outcomes.iter().all(|outcome| success(outcome).is_some()));
    gateway.wait_until_counted(&outcomes);
    check(&gateway);
}

fn impact_of(gateway: &Gateway<'_>, method: &'static str, path: &str, body: Value) -> Value {
    let change = Change::new(method, path, body, "plugins");
    gateway.preview(&change).expect("the change is valid").impact
}

/// Asserts that a harmful finding has such a share, and returns its message.
#[track_caller]
fn harm(impact: &Value, share: RangeInclusive<f64>) -> &str {
    assert_eq!(impact["verdict"], "harmful", "{impact:#}");
    let mut harmful = items(&impact["findings"]).filter(|finding| finding["harmful"] == true);
    let found = harmful.find(|finding| {
        finding["share"]
            .as_f64()
            .is_some_and(|found| share.contains(&found))
    });
    let message = found.and_then(|finding| finding["message"].as_str());
    message.unwrap_or_else(|| panic!("no harmful finding has a share in {share:?}: {impact:#}"))
}

#[track_caller]
fn assert_exit_code(gateway: &Gateway<'_>, command: &str, code: i32) {
    let arguments = Vec::from_iter(command.split(' ').chain(["--fail-on-impact"]));
    gateway.node.run_command(&arguments).expecting(code);
}

#[test]
fn a_rate_limit_below_the_traffic_is_harmful_and_names_the_callers() {
    with_busy_route(&[], |gateway| {
        let limit = |hour| {
            let plugin = json!({"name": "rate-limiting", "config": {"hour": hour}});
            impact_of(gateway, "POST", "/routes/public/plugins", plugin)
        };
        let impact = limit(1);
        assert!(harm(&impact, 0.9..=1.0).contains("anna"), "{impact:#}");
        // Only anna exceeds this limit. It refuses 55 of the 90 requests, or 35 if an hour began in between.
        let impact = limit(20);
        let message = harm(&impact, 0.35..=0.7);
        assert!(
            message.contains("anna") && !message.contains("bert"),
            "{impact:#}"
        );
        assert_exit_code(
            gateway,
            "plugin enable rate-limiting --route public hour=1",
            HARMFUL_EXIT_CODE,
        );
        assert_exit_code(
            gateway,
            "plugin enable rate-limiting --route public hour=1000000",
            0,
        );
    });
}

#[test]
fn a_timeout_below_the_response_times_is_harmful_and_names_the_callers() {
    with_busy_route(&[], |gateway| {
        let impact = impact_of(gateway, "PATCH", "/services/shop", json!({"read_timeout": 1}));
        assert!(harm(&impact, 0.9..=1.0).contains("anna"), "{impact:#}");
        assert_exit_code(gateway, "service set shop read_timeout=1", HARMFUL_EXIT_CODE);
        assert_exit_code(gateway, "service set shop read_timeout=50000", 0);
    });
}

#[test]
fn a_concurrency_limit_below_the_traffic_is_harmful_and_names_the_callers() {
    with_busy_route(&[], |gateway| {
        let impact = impact_of(
            gateway,
            "PATCH",
            "/services/shop",
            json!({"max_concurrent_requests": 1}),
        );
        assert!(harm(&impact, 0.5..=1.0).contains("anna"), "{impact:#}");
        assert_exit_code(
            gateway,
            "service set shop max_concurrent_requests=1",
            HARMFUL_EXIT_CODE,
        );
        assert_exit_code(gateway, "service set shop max_concurrent_requests=1000", 0);
    });
}

#[test]
fn a_lowered_limit_is_harmful_and_a_raised_limit_is_harmless() {
    let plugin = json!({"name": "rate-limiting", "instance_name": "limit", "config": {"minute": 1000}});
    with_busy_route(&[plugin], |gateway| {
        let limit = |minute| {
            impact_of(
                gateway,
                "PATCH",
                "/plugins/limit",
                json!({"config": {"minute": minute}}),
            )
        };
        let lowered = limit(1);
        assert!(harm(&lowered, 0.9..=1.0).contains("anna"), "{lowered:#}");
        assert_eq!(lowered["access"], "not_wider", "{lowered:#}");
        assert!(
            items(&lowered["findings"]).all(|finding| finding["kind"] != "wider_access"),
            "{lowered:#}"
        );
        let raised = limit(2000);
        assert_eq!(raised["verdict"], "harmless", "{raised:#}");
    });
}

#[test]
fn a_maintenance_page_is_harmful_also_with_excepted_addresses() {
    with_busy_route(&[], |gateway| {
        let command =
            "plugin enable request-termination --route public content_type=text/html body=<h1>Closed</h1>";
        assert_exit_code(gateway, command, HARMFUL_EXIT_CODE);
        // The exception spares bert, who sends a sixth of the requests. A preview need not know that.
        let plugin = json!({"name": "request-termination", "config": {"except_addresses": ["127.0.0.2"]}});
        harm(
            &impact_of(gateway, "POST", "/routes/public/plugins", plugin),
            0.8..=1.0,
        );
        assert_exit_code(
            gateway,
            &format!("{command} except_addresses=127.0.0.2"),
            HARMFUL_EXIT_CODE,
        );
    });
}

#[test]
fn a_new_path_in_an_existing_plugin_is_not_harmless() {
    let plugin = json!({"name": "request-transformer", "instance_name": "edit"});
    with_busy_route(&[plugin], |gateway| {
        let impact = impact_of(
            gateway,
            "PATCH",
            "/plugins/edit",
            json!({"config": {"replace": {"uri": "/v2"}}}),
        );
        assert_eq!(impact["verdict"], "unknown", "{impact:#}");
    });
}
