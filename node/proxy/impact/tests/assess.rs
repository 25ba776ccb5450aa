//! Findings and verdicts for changes of a small configuration.

use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Arc};
use troop_access::{Reader, Revoked, StoredEntities};
use troop_api_types::impact::{Finding, FindingKind, Impact, Verdict};
use troop_catalog::Catalog;
use troop_impact::{
    Change, ClusterLoad, ClusterSample, Forwarding, Observations, Preview, ProposedChange, Routing,
    SampledRequest,
};
use troop_model::Snapshot;
use troop_router::{PartialRequest, PossibleRoute, RouteFields, RouteSpec, Router};
use troop_schema::{
    Access, Category, Descriptor, Descriptors, Effect, Field, Meaning, PluginSchema, Registry, TrafficEffect,
};
use troop_store::{Key, MemoryStore, Op, RequestId, Txn, read};
use uuid::Uuid;

/// Entity, number and record; null deletes it.
type Write = (&'static str, u128, Value);

fn id(number: u128) -> Value {
    json!({"id": Uuid::from_u128(number)})
}

fn service(number: u128, name: &str, host: &str) -> Write {
    let record = json!({"name": name, "protocol": "http", "host": host, "port": 80, "enabled": true});
    ("services", number, record)
}

fn route(number: u128, name: &str, path: &str, service: u128) -> Write {
    let record = json!({"name": name, "protocols": ["http"], "paths": [path], "service": id(service)});
    ("routes", number, record)
}

fn plugin(number: u128, name: &str, more: Value) -> Write {
    with(
        (
            "plugins",
            number,
            json!({"name": name, "enabled": true, "config": {}}),
        ),
        more,
    )
}

fn with(mut write: Write, more: Value) -> Write {
    for (name, value) in more.as_object().into_iter().flatten() {
        write.2[name] = value.clone();
    }
    write
}

fn tier(write: Write, value: &str) -> Write {
    with(write, json!({"headers": {"x-tier": [value]}}))
}

fn deleted(entity: &'static str, number: u128) -> Write {
    (entity, number, Value::Null)
}

fn descriptors() -> Descriptors {
    let of = |effect| Descriptor::new(Category::Others, effect);
    let canary = of(Effect::Reroutes).fields(&[
        ("host", Meaning::Upstream),
        ("path", Meaning::Path),
        ("percentage", Meaning::Share),
    ]);
    let fields = || {
        let names = Field::array(Field::string())
            .access(Access::Accepts)
            .default(json!(["apikey"]));
        vec![
            ("anonymous", Field::string().access(Access::Anonymous)),
            ("key_names", names),
            ("secret", Field::string().secret()),
        ]
    };
    let schema = |(name, descriptor): (&'static str, Descriptor)| {
        let fields = if descriptor.effect == Effect::Authenticates {
            fields()
        } else {
            Vec::new()
        };
        PluginSchema::new(name, fields).described(descriptor)
    };
    Descriptors::of(
        [
            ("acl", of(Effect::Authorizes)),
            ("canary", canary),
            (
                "acme",
                of(Effect::Transforms).fields(&[("domains", Meaning::ServerName)]),
            ),
            (
                "cors",
                of(Effect::Transforms)
                    .on_traffic(TrafficEffect::AffectsCrossOrigin)
                    .fields(&[("origins", Meaning::Origins)]),
            ),
            ("key-auth", of(Effect::Authenticates)),
            (
                "request-termination",
                of(Effect::Terminates)
                    .fields(&[("trigger", Meaning::Trigger), ("except", Meaning::Exception)]),
            ),
        ]
        .map(schema),
    )
}

fn shop() -> Vec<Write> {
    vec![
        service(1, "shop", "pool"),
        service(2, "bank", "bank.test"),
        route(11, "orders", "/orders", 1),
        route(12, "billing", "/billing", 2),
        route(13, "idle", "/idle", 2),
        tier(route(14, "gold", "/orders", 2), "gold"),
        plugin(21, "key-auth", json!({"service": id(2)})),
        ("upstreams", 31, json!({"name": "pool"})),
        (
            "targets",
            41,
            json!({"upstream": id(31), "target": "a:80", "weight": 1}),
        ),
        ("consumers", 51, json!({})),
    ]
}

/// 100 requests, after the configuration was written.
fn traffic() -> ClusterSample {
    let requests = [
        ("/orders/1", "", Some(11), 50),
        ("/orders/2", "x-tier", Some(11), 20),
        ("/orders/3", "x-tier", Some(14), 15),
        ("/billing", "", Some(12), 12),
        ("/new", "", None, 3),
    ];
    let entry = |(path, names, route, weight): (&str, &str, Option<u128>, u64)| {
        let request = SampledRequest {
            method: "GET".to_owned(),
            host: "shop.test".to_owned(),
            path: path.to_owned(),
            header_names: Some(names.to_owned()),
            route: route.map(Uuid::from_u128),
            revision: 1,
            ..SampledRequest::default()
        };
        (Arc::new(request), weight)
    };
    ClusterSample {
        requests: requests.map(entry).into(),
        nodes: 3,
        ..ClusterSample::default()
    }
}

struct TestRouting(Router<()>);

impl TestRouting {
    fn of(writes: &[Write]) -> Self {
        let mut router = Router::new();
        for (_, number, record) in writes.iter().filter(|(entity, ..)| *entity == "routes") {
            let id = Uuid::from_u128(*number);
            router.remove(id);
            let Some(path) = record["paths"][0].as_str() else {
                continue;
            };
            let headers: BTreeMap<String, Vec<String>> =
                serde_json::from_value(record["headers"].clone()).unwrap_or_default();
            let spec = RouteSpec::parse(RouteFields {
                id,
                paths: &[path.to_owned()],
                headers: &Vec::from_iter(headers),
                ..RouteFields::default()
            });
            router.insert(spec.expect("the route is valid"), Arc::new(()));
        }
        TestRouting(router)
    }
}

impl Routing for TestRouting {
    fn possible_routes(&self, request: &PartialRequest<'_>) -> Vec<PossibleRoute> {
        self.0.possible_routes(request)
    }

    fn forwarding(&self, _: &PossibleRoute, _: &SampledRequest) -> Forwarding {
        Forwarding {
            accepts_protocol: true,
            path: None,
        }
    }
}

fn store(writes: &[Write]) -> MemoryStore {
    let put = |(entity, number, record): &Write| Op::Put {
        key: Key::record(entity, Uuid::from_u128(*number).as_bytes()),
        value: record.to_string().into(),
    };
    let store = MemoryStore::new();
    let txn = Txn {
        request: RequestId {
            client: 1,
            sequence: 1,
        },
        guards: Vec::new(),
        ops: writes.iter().map(put).collect(),
        ensures: Vec::new(),
        stamped_at_ms: 0,
        actor: String::new(),
    };
    store.apply(&txn).expect("the records are stored");
    store
}

/// A role sees the records with these numbers, and no secrets.
fn impact_for(role: Option<&[u128]>, writes: &[Write], sample: ClusterSample) -> Impact {
    impact_on(&shop(), role, writes, sample)
}

fn impact_on(stored: &[Write], role: Option<&[u128]>, writes: &[Write], sample: ClusterSample) -> Impact {
    impact_with(stored, role, writes, sample, &Observations::default())
}

fn impact_with(
    stored: &[Write],
    role: Option<&[u128]>,
    writes: &[Write],
    sample: ClusterSample,
    observed: &Observations,
) -> Impact {
    let change = |(entity, number, record): &Write| Change {
        entity: (*entity).to_owned(),
        id: Uuid::from_u128(*number),
        after: (!record.is_null()).then(|| record.to_string().into()),
    };
    let is_hidden = |_: &str, id: Uuid| {
        let exists = stored.iter().any(|(_, number, _)| *number == id.as_u128());
        exists && role.is_some_and(|numbers| !numbers.contains(&id.as_u128()))
    };
    let catalog = Catalog::new(Arc::new(Registry::new(Vec::new()).expect("a registry")));
    read(&store(stored), |view| {
        let proposed = ProposedChange {
            registry: catalog.registry(),
            entities: &StoredEntities::new(&catalog, view, 0),
            reader: Reader {
                is_hidden: &is_hidden,
                sees_secrets: role.is_none(),
            },
            is_limited_to_role: role.is_some(),
            may_write: true,
            model: &Snapshot::of(view, 0, None, &descriptors())
                .expect("the records can be read")
                .model,
            changes: &writes.iter().map(change).collect::<Vec<_>>(),
            now_ms: 0,
        };
        let routers = [
            TestRouting::of(stored),
            TestRouting::of(&[stored, writes].concat()),
        ];
        Preview::new(
            &proposed,
            &Revoked::default(),
            sample,
            Some([&routers[0], &routers[1]]),
        )
        .conclude(&proposed, observed)
    })
}

/// Returns the messages of the findings, except those that only list who gets in by name.
fn messages(impact: &Impact) -> Vec<&str> {
    let findings = impact.findings.iter().filter(|finding| !is_listing(finding));
    findings.map(|finding| finding.message.as_str()).collect()
}

fn listed(impact: &Impact) -> Vec<&str> {
    let findings = impact.findings.iter().filter(|finding| is_listing(finding));
    findings.map(|finding| finding.message.as_str()).collect()
}

fn is_listing(finding: &Finding) -> bool {
    finding.kind == FindingKind::WiderAccess
}

#[track_caller]
fn check(writes: &[Write], verdict: Verdict, expected: &[&str]) -> Impact {
    let impact = impact_for(None, writes, traffic());
    assert_eq!((impact.verdict, &messages(&impact)[..]), (verdict, expected));
    impact
}

#[test]
fn requests_that_lose_their_route_are_counted_by_weight() {
    let lost = "70 % of the requests would get 404 (now route orders)";
    let impact = check(&[deleted("routes", 11)], Verdict::Harmful, &[lost]);
    assert_eq!(
        impact.findings[0].examples,
        ["GET shop.test/orders/1", "GET shop.test/orders/2"]
    );
    assert_eq!((impact.findings[0].share, impact.sample.requests), (0.7, 100));
    check(&[deleted("routes", 13)], Verdict::Harmless, &[]);
    let found = "3 % of the requests would go to route new instead of getting 404";
    let impact = check(&[route(15, "new", "/new", 1)], Verdict::Harmless, &[found]);
    assert_eq!(listed(&impact), ["route new would be new, and admit everybody"]);
}

#[test]
fn a_protection_can_be_lost_in_many_ways() {
    let lost = "routes gold, billing and idle would lose key-auth (27 % of the requests)";
    let key_auth = |more| with(plugin(21, "key-auth", json!({"service": id(2)})), more);
    for write in [
        deleted("plugins", 21),
        key_auth(json!({"enabled": false})),
        key_auth(json!({"protocols": ["tcp"]})),
        key_auth(json!({"consumer": id(51)})),
    ] {
        check(&[write], Verdict::Harmful, &[lost]);
    }
    let anonymous = impact_for(
        None,
        &[key_auth(json!({"config": {"anonymous": "guest"}}))],
        traffic(),
    );
    assert!(anonymous.verdict == Verdict::Harmful && messages(&anonymous)[0].contains("anonymous"));
    let idle = "route idle would lose key-auth (no requests in the sample)";
    check(&[route(13, "idle", "/idle", 1)], Verdict::Harmful, &[idle]);
    let moved = [
        "12 % of the requests would lose key-auth by going to route open (now route billing)",
        "12 % of the requests would go to another service, shop (now route billing)",
    ];
    check(&[route(15, "open", "~/billing", 1)], Verdict::Harmful, &moved);
}

#[test]
fn a_plugin_that_moves_to_the_routes_changes_nothing() {
    let mut writes = vec![deleted("plugins", 21)];
    writes.extend([12, 13, 14].map(|route| plugin(100 + route, "key-auth", json!({"route": id(route)}))));
    check(&writes, Verdict::Harmless, &[]);
}

#[test]
fn the_loss_of_cors_is_named_also_without_requests_unless_a_filter_takes_its_place() {
    let stored = [shop(), vec![plugin(22, "cors", json!({"route": id(13)}))]].concat();
    let impact = impact_on(&stored, None, &[deleted("plugins", 22)], traffic());
    let lost = "route idle would lose cors, which pages of other origins need (no requests in the sample)";
    assert_eq!(
        (impact.verdict, messages(&impact)),
        (Verdict::Harmful, vec![lost])
    );
    let filtered = with(route(13, "idle", "/idle", 2), json!({"filters": {"cors": {}}}));
    let impact = impact_on(&stored, None, &[deleted("plugins", 22), filtered], traffic());
    assert_eq!(impact.verdict, Verdict::Harmless);
}

#[test]
fn new_plugins_are_harmful_if_they_refuse_or_terminate() {
    let on_orders = |name| [plugin(22, name, json!({"route": id(11)}))];
    let refused = "70 % of the requests would have to pass acl (now route orders)";
    check(&on_orders("acl"), Verdict::Harmful, &[refused]);
    let passed = "70 % of the requests would also go through cors (now route orders)";
    check(&on_orders("cors"), Verdict::Harmless, &[passed]);
    let all = "routes orders, gold, billing and 1 more would be answered by request-termination (97 % of the requests)";
    check(
        &[plugin(22, "request-termination", json!({}))],
        Verdict::Harmful,
        &[all],
    );
    let triggered = plugin(22, "request-termination", json!({"config": {"trigger": "x"}}));
    assert_eq!(
        impact_for(None, &[triggered], traffic()).verdict,
        Verdict::Harmless
    );
    let triggered = plugin(
        22,
        "request-termination",
        json!({"config": {"trigger": "X-Tier"}}),
    );
    let answered =
        "35 % of the requests would be answered by request-termination (now routes orders and gold)";
    check(&[triggered], Verdict::Harmful, &[answered]);
    let excepting = plugin(
        22,
        "request-termination",
        json!({"config": {"except": ["10.0.0.1"]}}),
    );
    check(&[excepting], Verdict::Harmful, &[all]);
    let changed = plugin(
        21,
        "key-auth",
        json!({"service": id(2), "config": {"key_names": ["k"]}}),
    );
    assert_eq!(impact_for(None, &[changed], traffic()).verdict, Verdict::Unknown);
}

#[test]
fn backends_are_followed_to_the_targets() {
    let empty = "70 % of the requests would get 503, because upstream pool has no targets (now route orders)";
    check(&[deleted("targets", 41)], Verdict::Harmful, &[empty]);
    let gone = impact_for(
        None,
        &[deleted("targets", 41), deleted("upstreams", 31)],
        traffic(),
    );
    assert!(gone.verdict == Verdict::Harmful && messages(&gone)[0].contains("DNS"));
    let moved = [
        "70 % of the requests would go to c.test:80, which no recent request of their service has tried (now route orders)",
        "70 % of the requests would be balanced over other targets or weights of upstream pool (now route orders)",
    ];
    let added = (
        "targets",
        42,
        json!({"upstream": id(31), "target": "c.test:80", "weight": 1}),
    );
    let impact = check(&[added], Verdict::Unknown, &moved);
    assert_eq!(
        impact.summary,
        "the impact is unknown: the address c.test:80 could not be shown to be harmless"
    );
    assert_eq!(
        impact.caveats,
        ["a roll-out (--rollout) would try the change on a part of the traffic"]
    );
    let impact = impact_for(None, &[service(1, "shop", "b.test")], traffic());
    let moved =
        "70 % of the requests would go to http://b.test:80 instead of http://pool:80 (now route orders)";
    assert!(
        impact.verdict == Verdict::Unknown && messages(&impact).contains(&moved),
        "{impact:?}"
    );
}

#[test]
fn the_route_that_a_request_had_decides_conditions_that_stay() {
    let renewed = [
        deleted("routes", 14),
        tier(route(15, "gold-2", "/orders", 2), "gold"),
    ];
    let moved = "15 % of the requests would go to route gold-2 (now route gold)";
    let impact = check(&renewed, Verdict::Harmless, &[moved]);
    assert_eq!(
        listed(&impact),
        ["route gold-2 would be new, and admit clients with a credential"]
    );
    assert_eq!(
        impact_for(None, &[deleted("routes", 14)], traffic()).findings[0].share,
        0.15
    );
}

#[test]
fn a_new_condition_on_a_header_is_undecided_for_the_requests_that_have_it() {
    let impact = impact_for(
        None,
        &[tier(route(10, "silver", "/orders", 2), "silver")],
        traffic(),
    );
    assert_eq!((impact.verdict, messages(&impact).len()), (Verdict::Unknown, 1));
    assert!(
        messages(&impact)[0].starts_with("20 % of the requests may be harmed"),
        "{impact:?}"
    );
    // No request to this path has the header.
    check(
        &[tier(route(15, "silver", "/billing", 1), "silver")],
        Verdict::Harmless,
        &[],
    );
}

#[test]
fn the_route_that_a_request_had_tells_the_value_of_its_header() {
    // It outranks the route gold, whose requests are known not to be silver.
    let silver = impact_for(
        None,
        &[tier(route(99, "silver", "/orders", 1), "silver")],
        traffic(),
    );
    assert_eq!(
        silver.findings.iter().map(|finding| finding.share).sum::<f64>(),
        0.2
    );
    let renamed = impact_for(
        None,
        &[tier(route(14, "gold", "/orders", 2), "premium")],
        traffic(),
    );
    assert_eq!(
        (renamed.verdict, renamed.findings[0].share),
        (Verdict::Harmful, 0.15)
    );
}

#[test]
fn a_request_from_before_the_last_change_of_a_route_decides_nothing() {
    let mut sample = traffic();
    for (request, _) in &mut sample.requests {
        Arc::make_mut(request).revision = 0;
    }
    assert_eq!(
        impact_for(None, &[deleted("routes", 14)], sample.clone()).verdict,
        Verdict::Unknown
    );
    assert_eq!(
        impact_for(None, &[deleted("routes", 13)], sample).verdict,
        Verdict::Harmless
    );
}

#[test]
fn what_was_not_seen_is_never_harmless() {
    let summary = |write: Write, change: fn(&mut ClusterSample)| {
        let mut sample = traffic();
        change(&mut sample);
        let impact = impact_for(None, &[write], sample);
        assert_eq!(impact.verdict, Verdict::Unknown);
        impact.summary.replace("the impact is unknown: ", "")
    };
    let idle = || deleted("routes", 13);
    assert_eq!(
        summary(idle(), |sample| sample.requests.clear()),
        "no requests were seen in the last ten minutes"
    );
    assert_eq!(
        summary(idle(), |sample| sample.unreached.push("b".into())),
        "no sample came from b"
    );
    assert_eq!(
        summary(idle(), |sample| sample.switched_off.push("b".into())),
        "request_sample is off on b"
    );
    assert_eq!(
        summary(deleted("consumers", 51), |_| {}),
        "the counts may lack requests of the changed consumers"
    );
    let of_consumer = plugin(22, "request-termination", json!({"consumer": id(51)}));
    assert_eq!(
        summary(of_consumer, |_| {}),
        "the counts may lack requests of the changed consumers"
    );
    let attached = with(route(15, "inner", "/inner", 1), json!({"listeners": ["a"]}));
    assert_eq!(
        summary(attached, |_| {}),
        "changes of routes of listeners are not evaluated"
    );
    check(&[("consumers", 52, json!({}))], Verdict::Harmless, &[]);
}

#[test]
fn a_role_learns_nothing_of_other_routes() {
    let bank = Some(&[2, 12, 13, 14, 21][..]);
    let everything = impact_for(bank, &[route(15, "all", "~/", 2)], traffic());
    let gone = impact_for(bank, &[deleted("routes", 14)], traffic());
    for impact in [&everything, &gone] {
        let text = json!(impact).to_string();
        assert!(
            !["route orders", "/orders/1", "/new", ", shop"]
                .iter()
                .any(|own| text.contains(own)),
            "{text}"
        );
        assert_eq!(impact.sample.requests, 27);
    }
    let unseen = "56 % of the requests would go to a service that this role does not see (now route gold)";
    let lost =
        "some requests of route gold would lose key-auth by going to a route that this role does not see";
    assert_eq!((messages(&gone), listed(&gone)), (vec![unseen], vec![lost]));
}

#[test]
fn a_role_learns_that_it_would_harm_the_requests_of_other_routes() {
    let shop = Some(&[1, 11, 31, 41][..]);
    let taking = impact_for(shop, &[route(15, "more", "/billing", 1)], traffic());
    assert_eq!(taking.verdict, Verdict::Harmful);
    assert!(
        messages(&taking).contains(&"the change would harm requests of routes that this role does not see")
    );
    assert!(!json!(taking).to_string().contains("billing"), "{taking:?}");
    let beside = impact_for(shop, &[route(15, "more", "/more", 1)], traffic());
    assert_eq!(beside.verdict, Verdict::Harmless, "{beside:?}");
}

#[test]
fn a_role_without_secrets_cannot_test_a_guess() {
    let guess = |secret| {
        [plugin(
            21,
            "key-auth",
            json!({"service": id(2), "config": {"secret": secret}}),
        )]
    };
    let stored = [shop(), guess("right").into()].concat();
    let impact = |role, secret| impact_on(&stored, role, &guess(secret), traffic());
    assert_eq!(impact(None, "right").verdict, Verdict::Harmless);
    let role = Some(&[2, 12, 21][..]);
    assert_eq!(impact(role, "right").verdict, Verdict::Unknown);
    assert_eq!(json!(impact(role, "right")), json!(impact(role, "wrong")));
}

#[test]
fn each_backend_is_compared_with_those_whose_requests_it_gets() {
    let split = |number, name, path, backends: &[(&str, u32)]| {
        let backends = backends
            .iter()
            .map(|(service, weight)| json!({"service": service, "weight": weight, "status": 500}));
        with(
            route(number, name, path, 1),
            json!({"service": null, "backends": Vec::from_iter(backends)}),
        )
    };
    let billing = |backends| [split(12, "billing", "/billing", backends)];
    check(&billing(&[("bank", 1), ("shop", 0)]), Verdict::Harmless, &[]);
    for (write, part) in [
        (
            billing(&[("bank", 9), ("shop", 1)]),
            "would in part lose key-auth",
        ),
        (billing(&[("bank", 9), ("missing", 1)]), "would in part get 500"),
    ] {
        let impact = impact_for(None, &write, traffic());
        let messages = messages(&impact);
        assert_eq!(impact.verdict, Verdict::Harmful);
        assert!(
            messages.iter().any(|message| message.contains(part)),
            "{messages:?}"
        );
    }
    let canary = [
        service(3, "new", "new.test"),
        split(11, "orders", "/orders", &[("shop", 9), ("new", 1)]),
    ];
    let moved = [
        "70 % of the requests would in part go to another service, new (now route orders)",
        "70 % of the requests would be split differently between services (now route orders)",
    ];
    check(&canary, Verdict::Unknown, &moved);
}

#[test]
fn a_new_redirect_is_harmful_and_other_filters_are_named() {
    let orders = |filters| {
        [with(
            route(11, "orders", "/orders", 1),
            json!({"filters": filters}),
        )]
    };
    let redirected = "70 % of the requests would be redirected (now route orders)";
    check(
        &orders(json!({"redirect": {"status": 302}})),
        Verdict::Harmful,
        &[redirected],
    );
    let other = "70 % of the requests would meet a change of the route's filters.rewrite.host, which was not checked (now route orders)";
    check(
        &orders(json!({"rewrite": {"host": "a"}})),
        Verdict::Unknown,
        &[other],
    );
    let edited = "70 % of the requests would reach their service with edited headers (now route orders)";
    let setting = |name| orders(json!({"request_headers": {"set": [{"name": name, "value": "1"}]}}));
    check(&setting("X-Env"), Verdict::Harmless, &[edited]);
    assert_eq!(
        impact_for(None, &setting("Content-Length"), traffic()).verdict,
        Verdict::Unknown
    );
}

#[test]
fn a_plugin_that_reroutes_is_followed_to_the_targets() {
    for (config, verdict) in [
        (json!({"host": "empty", "percentage": 100}), Verdict::Harmful),
        (json!({"host": "empty"}), Verdict::Harmful),
        (json!({"host": "empty", "percentage": 0}), Verdict::Unknown),
        (json!({"host": "$(headers.a)"}), Verdict::Unknown),
        (json!({"path": "/other"}), Verdict::Unknown),
        (json!({"host": "pool"}), Verdict::Unknown),
    ] {
        let canary = plugin(22, "canary", json!({"route": id(12), "config": config}));
        let writes = [("upstreams", 32, json!({"name": "empty"})), canary];
        assert_eq!(impact_for(None, &writes, traffic()).verdict, verdict, "{config}");
    }
}

#[test]
fn an_unknown_effect_is_never_harmless() {
    for (name, verdict) in [
        ("mine", Verdict::Unknown),
        ("my-rate-limiting", Verdict::Unknown),
        ("my-auth", Verdict::Harmful),
    ] {
        let writes = [plugin(22, name, json!({"route": id(11)}))];
        assert_eq!(impact_for(None, &writes, traffic()).verdict, verdict, "{name}");
    }
}

#[test]
fn a_host_that_loses_the_certificate_of_a_plugin_is_harmed_unless_it_gets_another() {
    let acme = |domains: &[&str]| plugin(29, "acme", json!({"config": {"domains": domains}}));
    let site = with(route(19, "site", "/site", 1), json!({"hosts": ["a.test"]}));
    let stored = [shop(), vec![site, acme(&["a.test", "unused.test"])]].concat();
    let lost = "route site would lose the certificate that acme has for a.test";
    for (writes, expected) in [
        (vec![deleted("plugins", 29)], Some(lost)),
        (
            vec![with(acme(&["a.test"]), json!({"enabled": false}))],
            Some(lost),
        ),
        (
            vec![acme(&["unused.test"])],
            Some("route site would no longer get the certificate for a.test renewed"),
        ),
        (vec![acme(&["*.test"])], None),
        (
            vec![deleted("plugins", 29), ("snis", 39, json!({"name": "a.test"}))],
            None,
        ),
    ] {
        let impact = impact_on(&stored, None, &writes, traffic());
        let harm = impact.findings.iter().find(|finding| finding.harmful);
        assert_eq!(harm.is_some(), expected.is_some(), "{impact:?}");
        assert!(
            harm.zip(expected)
                .is_none_or(|(harm, text)| harm.message.starts_with(text)),
            "{impact:?}"
        );
    }
}

#[test]
fn a_route_is_not_taken_for_idle_if_counts_are_incomplete() {
    for (missing, is_trimmed, verdict) in [
        (vec![], false, Verdict::Harmless),
        (vec!["n2".to_owned()], false, Verdict::Unknown),
        (vec![], true, Verdict::Unknown),
    ] {
        let mut load = ClusterLoad {
            nodes: vec![Default::default()],
            missing,
        };
        load.nodes[0].is_trimmed = is_trimmed;
        let observed = Observations {
            load: Some(load),
            ..Observations::default()
        };
        let impact = impact_with(&shop(), None, &[deleted("routes", 13)], traffic(), &observed);
        assert_eq!(impact.verdict, verdict, "{impact:?}");
    }
}
