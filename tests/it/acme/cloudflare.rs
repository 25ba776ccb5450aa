//! The provider `cloudflare`, with a mock of the four operations that it uses. The mock has the parameters, limits and
//! envelopes of Cloudflare's OpenAPI document, and publishes its records with BIND.

use super::{
    Authority, api_certificate,
    bind::{Dns, Zone},
    plugin, single, stored,
};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, Weak},
};
use troop_tests::{http_server::HttpServer, received::Received};

const TOKEN: &str = "token-of-the-test";
const NAME: &str = "_acme-challenge.eu.shop.test";
/// The id, the name and the status of each zone. `eu.shop.test` is not delegated in DNS.
const ZONES: [[&str; 3]; 3] = [
    ["aa", "shop.test", "pending"],
    ["bb", "eu.shop.test", "active"],
    ["cc", "shop.test", "active"],
];

struct Mock {
    dns: Weak<Dns>,
    /// The records of the zone `cc`.
    records: Vec<Value>,
    calls: usize,
    has_lost_a_response: bool,
}

type Refusal = (u16, u32, &'static str);

impl Mock {
    fn start(dns: &Arc<Dns>, records: Vec<Value>) -> (HttpServer, Arc<Mutex<Mock>>) {
        let mock = Arc::new(Mutex::new(Mock {
            dns: Arc::downgrade(dns),
            records,
            calls: 0,
            has_lost_a_response: false,
        }));
        let shared = Arc::clone(&mock);
        let server = HttpServer::start(move |request| {
            match shared.lock().expect("a mock").respond(request) {
                Ok(body) => (200, Vec::new(), body.to_string()),
                Err((status, code, message)) => {
                    let body = json!({"success": false, "errors": [{"code": code, "message": message}], "messages": [], "result": null});
                    (
                        status,
                        Vec::from_iter((status == 429).then(|| ("Retry-After", "1".to_owned()))),
                        body.to_string(),
                    )
                }
            }
        });
        (server, mock)
    }

    /// The second call is throttled, and the response to the first new record is lost.
    fn respond(&mut self, request: &Received) -> Result<Value, Refusal> {
        self.calls += 1;
        if request.header("Authorization") != Some(&format!("Bearer {TOKEN}")) {
            return Err((403, 9109, "Invalid access token"));
        } else if self.calls == 2 {
            return Err((429, 971, "Please wait"));
        }
        let path = request
            .path()
            .strip_prefix("/client/v4/zones")
            .unwrap_or("unknown");
        let result = match (&*request.method, path.rsplit_once("/dns_records")) {
            ("GET", None) if path.is_empty() => {
                let zones = ZONES.map(|[id, name, status]| json!({"id": id, "name": name, "status": status}));
                return page(request, &zones, &["name", "status"], 50);
            }
            ("GET", Some(("/cc", ""))) => {
                return page(request, &self.records, &["type", "name.exact"], 50_000);
            }
            ("POST", Some(("/cc", ""))) => self.create(request.json())?,
            ("DELETE", Some(("/cc", id))) => {
                let at = self.records.iter().position(|record| record["id"] == id[1..]);
                let record = self
                    .records
                    .remove(at.ok_or((404, 81_044, "Record does not exist."))?);
                self.publish();
                return Ok(json!({"result": {"id": record["id"]}}));
            }
            _ => return Err((404, 7003, "No route for that URI")),
        };
        if !std::mem::replace(&mut self.has_lost_a_response, true) {
            return Err((502, 0, "Bad gateway"));
        }
        Ok(json!({"success": true, "errors": [], "messages": [], "result": result}))
    }

    fn create(&mut self, mut record: Value) -> Result<Value, Refusal> {
        let is_quoted = record["content"]
            .as_str()
            .is_some_and(|text| text.starts_with('"') && text.ends_with('"'));
        let has_ttl = matches!(record["ttl"].as_u64(), Some(1 | 60..=86_400));
        if record["type"] != "TXT" || record["name"] != NAME || !is_quoted || !has_ttl {
            return Err((400, 1004, "DNS Validation Error"));
        } else if self.records.iter().any(|own| own["content"] == record["content"]) {
            return Err((400, 81_058, "An identical record already exists."));
        }
        record["id"] = json!(format!("new{}", self.calls));
        self.records.push(record.clone());
        self.publish();
        Ok(record)
    }

    /// The authority asks only over UDP, which has no room for all records.
    fn publish(&self) {
        let values = self
            .records
            .iter()
            .rev()
            .take(3)
            .filter_map(|record| record["content"].as_str());
        let dns = self.dns.upgrade().expect("BIND runs");
        dns.set_texts(NAME, &Vec::from_iter(values.map(str::to_owned)));
    }
}

fn page(request: &Received, all: &[Value], filters: &[&str], per_page_max: usize) -> Result<Value, Refusal> {
    let query = request.target.split_once('?').unwrap_or_default().1;
    let mut query: BTreeMap<_, _> = query.split('&').filter_map(|pair| pair.split_once('=')).collect();
    let [page, per_page] = [("page", 1), ("per_page", 20)]
        .map(|(name, usual)| query.remove(name).map_or(usual, |text| text.parse().unwrap_or(0)));
    if page == 0
        || !(5..=per_page_max).contains(&per_page)
        || query.keys().any(|name| !filters.contains(name))
    {
        return Err((400, 1001, "Invalid parameter"));
    }
    let is_wanted = |item: &&Value| {
        query
            .iter()
            .all(|(name, value)| item[name.trim_end_matches(".exact")] == *value)
    };
    let found = all.iter().filter(is_wanted);
    let items = Vec::from_iter(found.clone().skip((page - 1) * per_page).take(per_page));
    let info =
        json!({"page": page, "per_page": per_page, "count": items.len(), "total_count": found.count()});
    Ok(json!({"success": true, "errors": [], "messages": [], "result": items, "result_info": info}))
}

#[test]
#[ignore = "needs pebble and BIND"]
fn cloudflare_gets_the_record_in_the_right_zone_and_keeps_those_of_others() {
    let (dns, api) = (
        Arc::new(Dns::start(vec![Zone::new("shop.test", "")])),
        api_certificate(),
    );
    // They fill the first page of the list.
    let foreign = (0..50).map(
        |at| json!({"id": format!("old{at}"), "type": "TXT", "name": NAME, "content": format!("\"{at}\"")}),
    );
    let foreign = Vec::from_iter(foreign);
    let (server, mock) = Mock::start(&dns, foreign.clone());
    let authority = Authority::start_by_dns("pebble", &api, dns.resolver);
    for (token, status, words) in [
        (TOKEN, 201, "certificate"),
        ("revoked-token", 500, "Invalid access token"),
    ] {
        let (mut node, _) = single(&api);
        assert_eq!(node.stop(), Some(0));
        node.start_with_env(&[("DNS_TOKEN", token)]);
        node.wait_healthy();
        let fields = json!({
            "provider": "cloudflare", "api_token": "{vault://env/dns-token}", "resolvers": dns.resolvers(),
            "endpoint": format!("http://{}/client/v4", server.address()),
        });
        let config = json!({"domains": ["*.eu.shop.test"], "cert_type": "ecc", "dns_01": fields});
        node.admin().create("/plugins", &plugin(&authority, config));
        let text = node
            .admin()
            .post("/acme", &json!({"host": "*.eu.shop.test"}))
            .expecting(status)
            .text();
        assert!(
            text.contains(words) && !(text.clone() + &node.log()).contains(token),
            "{text}"
        );
        assert_eq!(mock.lock().expect("a mock").records, foreign);
        assert_eq!(stored(&node, "troop:dns-record").len(), 0);
    }
}
