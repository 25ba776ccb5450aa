//! Orders by DNS-01 in zones of many layouts, with BIND. The authority and the nodes share a caching resolver.

use super::{
    Authority, api_certificate,
    bind::{Dns, Server, TSIG_ALGORITHMS, TSIG_SECRET, Zone},
    orders_at_authority, plugin, serial, single,
};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};
use serde_json::{Value, json};
use std::{
    env,
    sync::{Arc, Mutex, mpsc},
};
use troop_tests::{
    admin::merged,
    cluster::with_cluster_and,
    deadline::{DEADLINE, eventually},
    http_server::{HttpServer, response},
    node::Node,
};

const CASES: u64 = 60;
const HOST_TYPES: [&str; 2] = ["A", "AAAA"];

/// A webhook that replaces or deletes all values of a name. `after_adding` gets the name while the record is there.
fn webhook(dns: &Arc<Dns>, after_adding: impl Fn(&str) + Send + Sync + 'static) -> HttpServer {
    let dns = Arc::downgrade(dns);
    HttpServer::start(move |request| {
        let dns = dns.upgrade().expect("BIND runs");
        let body = request.json();
        let [name, value] = ["fqdn", "value"].map(|field| body[field].as_str().unwrap_or_default());
        if request.path() == "/present" {
            dns.set_texts(name, &[format!("\"{value}\"")]);
            after_adding(name);
        } else {
            dns.set_texts(name, &[]);
        }
        response(200, "")
    })
}

fn by_webhook(dns: &Dns, webhook: &HttpServer) -> Value {
    json!({"provider": "httpreq", "endpoint": format!("http://{}", webhook.address()), "resolvers": dns.resolvers()})
}

fn order(node: &Node, name: &str) -> Result<(), String> {
    let response = node.admin().post("/acme", &json!({"host": name}));
    (response.status == 201).then_some(()).ok_or(response.text())
}

#[derive(Debug)]
struct Case {
    zones: Vec<Zone>,
    /// The name that is proved, and the name of its certificate.
    domain: String,
    certificate: String,
    /// The domain, and names above, beside and below it.
    hosts: Vec<String>,
}

fn case(seed: u64) -> Case {
    let (random, apex) = (&mut SmallRng::seed_from_u64(seed), format!("z{seed}.test"));
    let mut one_of = |all: &[&str]| (*all.choose(random).expect("a choice")).to_owned();
    let domain = one_of(&["", "app.", "app.", "a.b."]) + &apex;
    let (challenge, address) = (
        format!("_acme-challenge.{domain}"),
        ["A 127.0.0.1", "AAAA ::1", "CNAME lb.test."],
    );
    let mut zones = vec![Zone::new(&apex, "")];
    let of_apex = one_of(&[&address[..], &address[..], &[""]].concat());
    zones[0].records = if of_apex.is_empty() {
        of_apex
    } else {
        format!("* {of_apex}\n")
    };
    let own_server = one_of(&["", "", "", "", "", "first", "second"]);
    let server = |name: &str| {
        if name == "second" {
            Server::Second
        } else {
            Server::First
        }
    };
    if domain != apex && !own_server.is_empty() {
        zones.push(Zone {
            server: server(&own_server),
            ..Zone::new(&domain, "")
        });
    }
    let is_apex = zones.iter().any(|zone| zone.name == domain);
    let mut records = String::new();
    for (owner, may_be_there, kinds) in [
        (domain.clone(), true, &address[..if is_apex { 2 } else { 3 }]),
        (format!("*.{domain}"), domain != apex, &address[..]),
    ] {
        let record = one_of(&[kinds, &[""; 7]].concat());
        if may_be_there && !record.is_empty() {
            records += &format!("{owner}. {record}\n");
        }
    }
    // The zone of the delegated challenges has a wildcard CNAME too.
    let (layout, other) = (
        one_of(&[
            "", "", "", "", "", "near", "far", "chain", "same", "first", "second",
        ]),
        format!("acme{seed}.test"),
    );
    records += &match &*layout {
        "near" => format!("{challenge}. CNAME _proof.{domain}.\n"),
        "far" => format!("{challenge}. CNAME proof.{other}.\n"),
        "chain" => format!("{challenge}. CNAME _step.{domain}.\n_step.{domain}. CNAME {other}.\n"),
        "same" => format!("{challenge}. CNAME lb.test.\n"),
        _ => String::new(),
    };
    zones.last_mut().expect("a zone").records += &records;
    zones.push(Zone {
        server: Server::Second,
        ..Zone::new(&other, "* CNAME lb.test.")
    });
    if matches!(&*layout, "first" | "second") {
        zones.push(Zone {
            server: server(&layout),
            ..Zone::new(&challenge, "")
        });
    }
    Case {
        certificate: if random.random() {
            format!("*.{domain}")
        } else {
            domain.clone()
        },
        hosts: vec![
            format!("www.{domain}"),
            format!("b.{apex}"),
            format!("www.b.{apex}"),
            format!("other.{apex}"),
            domain.clone(),
        ],
        zones,
        domain,
    }
}

/// An order changes the address of no host, and it fails only if its record would have done so. `SEED` chooses other zones.
#[test]
#[ignore = "needs pebble and BIND"]
fn an_order_succeeds_unless_its_record_would_take_a_host_out_of_dns() {
    let first = env::var("SEED").map_or(0, |seed| seed.parse().expect("a number"));
    let cases = Arc::new(Vec::from_iter((first..first + CASES).map(case)));
    let dns = Arc::new(Dns::start(
        cases.iter().flat_map(|case| case.zones.clone()).collect(),
    ));
    let before = Vec::from_iter(cases.iter().map(|case| dns.answers(&case.hosts, &HOST_TYPES)));
    let during = Arc::new(Mutex::new(Vec::new()));
    let (all, asked, seen) = (Arc::clone(&cases), Arc::downgrade(&dns), Arc::clone(&during));
    let hook = webhook(&dns, move |name| {
        let asked = asked.upgrade().expect("BIND runs");
        for (at, case) in all
            .iter()
            .enumerate()
            .filter(|(_, case)| name.ends_with(&format!(".{}.", case.zones[0].name)))
        {
            let answers = asked.answers(&case.hosts, &HOST_TYPES);
            seen.lock().expect("a list").push((at, answers));
        }
    });
    let api = api_certificate();
    let (authority, (node, _)) = (
        Authority::start_by_dns("pebble", &api, dns.resolver),
        single(&api),
    );
    let domains = Vec::from_iter(cases.iter().map(|case| &case.certificate));
    let config = json!({"domains": domains, "cert_type": "ecc", "dns_01": by_webhook(&dns, &hook)});
    node.admin().create("/plugins", &plugin(&authority, config));
    let mut refused = 0;
    for (case, before) in cases.iter().zip(&before) {
        if let Err(reason) = order(&node, &case.certificate) {
            dns.set_texts(&format!("_acme-challenge.{}", case.domain), &["trial".to_owned()]);
            let would_harm = dns.answers(&case.hosts, &HOST_TYPES) != *before;
            assert!(
                would_harm && reason.contains("from a DNS wildcard"),
                "{reason}\n{case:#?}"
            );
            refused += 1;
        }
    }
    let during = during.lock().expect("a list");
    for (at, answers) in &*during {
        assert_eq!(*answers, before[*at], "{:#?}", cases[*at]);
    }
    assert!(
        refused >= 3 && during.len() >= 20,
        "{refused} were refused, and {} watched",
        during.len()
    );
}

#[test]
#[ignore = "needs pebble and BIND"]
fn one_command_gets_a_wildcard_certificate_and_a_host_below_it_needs_no_order() {
    let zones = TSIG_ALGORITHMS.map(|name| Zone::new(&format!("{name}.test"), "* A 127.0.0.1"));
    let (dns, api) = (Dns::start(zones.into()), api_certificate());
    let (authority, (node, tls)) = (
        Authority::start_by_dns("pebble", &api, dns.resolver),
        single(&api),
    );
    let add = |name: &str, host: &str, more: &str| {
        let line = format!(
            "route add {name} --host {host} --url http://127.0.0.1:1 --https --acme-url {}{more}",
            authority.directory
        );
        node.run_command(&Vec::from_iter(line.split(' '))).expecting(0)
    };
    for (done, algorithm) in TSIG_ALGORITHMS.into_iter().enumerate() {
        let fields = format!(
            " --accept-tos --email you@shop.test --dns provider=rfc2136 --dns nameserver={} --dns tsig_key={algorithm} \
             --dns tsig_algorithm={algorithm} --dns tsig_secret={TSIG_SECRET} --dns resolvers:={}",
            dns.primary,
            dns.resolvers()
        );
        let output = add(algorithm, &format!("*.{algorithm}.test"), &fields);
        assert!(!(output.stdout + &output.stderr).contains(TSIG_SECRET));
        let host = format!("app.{algorithm}.test");
        add(&host, &host, "");
        authority
            .fetch(&host, tls)
            .expect("the certificate is valid for the host");
        assert_eq!(orders_at_authority(&api), done + 1);
    }
}

#[test]
#[ignore = "needs pebble and BIND"]
fn a_name_and_its_wildcard_take_turns_at_their_record_while_the_leader_changes() {
    let (dns, api) = (
        Arc::new(Dns::start(vec![Zone::new("shop.test", "")])),
        api_certificate(),
    );
    let (authority, trusted) = (
        Authority::start_by_dns("pebble", &api, dns.resolver),
        api.path("authorities.pem"),
    );
    let ((has_added, added), (may_go_on, goes_on)) = (mpsc::channel(), mpsc::channel::<()>());
    let goes_on = Mutex::new(goes_on);
    let hook = webhook(&dns, move |_| {
        _ = has_added.send(());
        _ = goes_on.lock().expect("a receiver").recv();
    });
    with_cluster_and(
        3,
        &[("trusted_certificates", &trusted.display().to_string())],
        |cluster| {
            let names = ["shop.test", "*.shop.test"];
            let config = json!({"domains": names, "cert_type": "ecc", "dns_01": by_webhook(&dns, &hook)});
            cluster
                .node(1)
                .admin()
                .create("/plugins?wait=all", &plugin(&authority, config));
            added.recv_timeout(DEADLINE).expect("a record");
            eventually(DEADLINE, "both names are ordered", || {
                match orders_at_authority(&api) {
                    2 => Ok(()),
                    count => Err(count),
                }
            });
            let leader = cluster.leader();
            cluster.make_leader(cluster.others(leader)[0]);
            drop(may_go_on);
            for (number, name) in [(1, names[0]), (2, names[1]), (3, names[0])] {
                eventually(DEADLINE, "each name has a certificate", || {
                    serial(cluster.node(number), name)
                });
            }
        },
    );
    let calls = Vec::from_iter(hook.requests().iter().map(|call| call.path().to_owned()));
    assert_eq!(calls, ["/present", "/cleanup", "/present", "/cleanup"]);
}

#[test]
#[ignore = "needs pebble and BIND"]
fn an_order_works_if_the_node_reaches_only_its_resolver() {
    // Without the two fields, the node waits until the resolver has forgotten that the record was missing.
    let rows = [
        ("patient.test", 8, json!({"propagation_timeout": 3})),
        (
            "quick.test",
            600,
            json!({"follow_cnames": false, "propagation_delay": 0}),
        ),
    ];
    let zone = |(name, ttl, _): &(&str, u32, Value)| Zone {
        server: Server::Hidden,
        negative_ttl_s: *ttl,
        ..Zone::new(name, "")
    };
    let (dns, api) = (
        Arc::new(Dns::start(rows.iter().map(zone).collect())),
        api_certificate(),
    );
    let (authority, hook) = (
        Authority::start_by_dns("pebble", &api, dns.resolver),
        webhook(&dns, |_| {}),
    );
    for (name, _, fields) in rows {
        let (node, _) = single(&api);
        let fields = merged(
            merged(by_webhook(&dns, &hook), json!({"resolvers": [dns.resolver]})),
            fields,
        );
        let config = json!({"domains": [format!("*.{name}")], "cert_type": "ecc", "dns_01": fields});
        node.admin().create("/plugins", &plugin(&authority, config));
        assert_eq!(order(&node, &format!("*.{name}")), Ok(()));
    }
}
