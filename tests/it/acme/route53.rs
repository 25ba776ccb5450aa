//! The provider `route53`, with moto, which checks signatures and policies. A relay in front of moto throttles once, reports
//! each change as pending at first, and publishes the records with BIND.

use super::{
    Authority, api_certificate,
    bind::{Dns, Zone},
    plugin, single,
};
use crate::moto::{Moto, allowing, between};
use serde_json::json;
use std::sync::{Arc, Mutex, Weak};
use troop_tests::{
    http_server::{HttpServer, response},
    wire::{self, Request},
};

const NAME: &str = "_acme-challenge.shop.test.";
const NAMESPACE: &str = "xmlns=\"https://route53.amazonaws.com/doc/2013-04-01/\"";
/// The manual lists the same actions.
const ACTIONS: [&str; 4] = [
    "route53:ListHostedZonesByName",
    "route53:ListResourceRecordSets",
    "route53:ChangeResourceRecordSets",
    "route53:GetChange",
];

fn post(moto: &Moto, path: &str, root: &str, content: &str) -> String {
    let body = format!("<{root} {NAMESPACE}>{content}</{root}>");
    moto.call(
        "route53",
        Request::new("POST", &format!("/2013-04-01{path}"))
            .header("Content-Type", "application/xml")
            .body(body),
    )
}

/// Returns the path of the zone, which has its id.
fn add_zone(moto: &Moto, name: &str, is_private: bool) -> String {
    let network = if is_private {
        "<VPC><VPCRegion>eu-west-1</VPCRegion><VPCId>vpc-1</VPCId></VPC>"
    } else {
        ""
    };
    let (reference, config) = (
        rand::random::<u64>(),
        format!("<PrivateZone>{is_private}</PrivateZone>"),
    );
    let content = format!(
        "<Name>{name}</Name><CallerReference>{reference}</CallerReference>{network}<HostedZoneConfig>{config}</HostedZoneConfig>"
    );
    between(
        &post(moto, "/hostedzone", "CreateHostedZoneRequest", &content),
        "Id",
    )[0]
    .clone()
}

fn texts(moto: &Moto, zone: &str) -> Vec<String> {
    let sets = between(
        &moto.call("route53", Request::get(&format!("/2013-04-01{zone}/rrset"))),
        "ResourceRecordSet",
    );
    let values = sets
        .iter()
        .filter(|set| set.contains(NAME))
        .flat_map(|set| between(set, "Value"));
    values
        .map(|value| value.replace("&quot;", "\"").replace("&#34;", "\""))
        .collect()
}

/// Gives the record a value of another program, and returns it. The value is a new one each time, because moto refuses to
/// replace a record set by one that it has seen before.
fn set_foreign_value(moto: &Moto, zone: &str) -> String {
    let value = format!("\"of another program {}\"", rand::random::<u32>());
    let records =
        format!("<ResourceRecords><ResourceRecord><Value>{value}</Value></ResourceRecord></ResourceRecords>");
    let set = format!(
        "<ResourceRecordSet><Name>{NAME}</Name><Type>TXT</Type><TTL>300</TTL>{records}</ResourceRecordSet>"
    );
    let batch = format!(
        "<ChangeBatch><Changes><Change><Action>UPSERT</Action>{set}</Change></Changes></ChangeBatch>"
    );
    post(
        moto,
        &format!("{zone}/rrset/"),
        "ChangeResourceRecordSetsRequest",
        &batch,
    );
    value
}

fn relay(moto: Weak<Moto>, dns: Weak<Dns>, zone: String) -> HttpServer {
    let calls = Mutex::new(0);
    HttpServer::start(move |received| {
        // The thread of this server may outlast the test, and must not keep the processes of moto and BIND alive.
        let moto = moto.upgrade().expect("moto runs");
        let dns = dns.upgrade().expect("BIND runs");
        let mut calls = calls.lock().expect("a count");
        *calls += 1;
        if *calls == 2 {
            return response(
                400,
                "<ErrorResponse><Error><Code>Throttling</Code></Error></ErrorResponse>",
            );
        }
        let mut request = Request::new(&received.method, &received.target).body(received.body.clone());
        for name in ["Host", "Content-Type", "X-Amz-Date", "Authorization"] {
            request = request.header(name, received.header(name).expect(name));
        }
        // moto finds the signature of every GET wrong, also that of AWS's own SDK.
        moto.check_rights(received.method == "POST");
        let answer = wire::send(moto.address, &request).expect("a response");
        moto.check_rights(false);
        if received.method == "POST" {
            return response(answer.status, answer.text().replace("INSYNC", "PENDING"));
        } else if received.path().contains("/change/") {
            dns.set_texts(NAME, &texts(&moto, &zone));
        }
        response(answer.status, answer.body)
    })
}

#[test]
#[ignore = "needs pebble, BIND and moto"]
fn route_53_gets_the_record_in_the_public_zone_and_keeps_the_values_of_others() {
    let (dns, api, moto) = (
        Arc::new(Dns::start(vec![Zone::new("shop.test", "")])),
        api_certificate(),
        Arc::new(Moto::start()),
    );
    let [_, zone, _] = [
        ("shop.test", true),
        ("shop.test", false),
        ("workshop.test", false),
    ]
    .map(|(name, is_private)| add_zone(&moto, name, is_private));
    let [id, secret] = moto.add_user(&allowing(&ACTIONS));
    let (relay, authority) = (
        relay(Arc::downgrade(&moto), Arc::downgrade(&dns), zone.clone()),
        Authority::start_by_dns("pebble", &api, dns.resolver),
    );
    let endpoint = format!("http://{}", relay.address());
    let order = |secret: &str, zone_id: Option<&str>, status: u16| {
        let ((mut node, _), foreign) = (single(&api), set_foreign_value(&moto, &zone));
        assert_eq!(node.stop(), Some(0));
        node.start_with_env(&[
            ("AWS_ACCESS_KEY_ID", &id),
            ("AWS_SECRET_ACCESS_KEY", secret),
            ("AWS_ENDPOINT_URL_ROUTE_53", &endpoint),
        ]);
        node.wait_healthy();
        let fields = json!({"provider": "route53", "zone_id": zone_id, "resolvers": dns.resolvers()});
        node.admin().create(
            "/plugins",
            &plugin(
                &authority,
                json!({"domains": ["*.shop.test"], "cert_type": "ecc", "dns_01": fields}),
            ),
        );
        let text = node
            .admin()
            .post("/acme", &json!({"host": "*.shop.test"}))
            .expecting(status)
            .text();
        assert_eq!(texts(&moto, &zone), [foreign]);
        text
    };
    order(&secret, None, 201);
    let refusal = order("wrong", None, 500);
    assert!(
        refusal.contains("refuses to change the record (status 403)"),
        "{refusal}"
    );
    add_zone(&moto, "shop.test", false);
    let refusal = order(&secret, None, 500);
    assert!(refusal.contains("several public zones"), "{refusal}");
    order(&secret, zone.rsplit('/').next(), 201);
}
