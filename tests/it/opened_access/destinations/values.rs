//! Generated entities and values of their fields. They come from short lists, so that they collide.
//!
//! Every address is that of a server of the test. No route has the tag `troop-public`, which declares an opening as intended.

use super::{
    callers::{ADMIN_ADDRESS, ALTERNATIVE, CANARY, HOSTS, OFFICE_ADDRESS},
    configuration::{Configuration, Kind},
    urls::{BASES, PLAIN, Pattern, REGEXES, SPELLINGS},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};
use troop_tests::admin::merged;

pub const SERVICE_NAMES: [&str; 5] = ["shop", "billing", "blog", "search", "files"];
/// An upstream with the name `localhost` takes over the services that have this host.
pub const UPSTREAM_NAMES: [&str; 3] = ["blue", "green", "localhost"];
pub const PROTECTIONS: [&str; 8] = [
    "key-auth",
    "key-auth",
    "key-auth",
    "basic-auth",
    "ip-restriction",
    "ip-restriction",
    "request-termination",
    "request-termination",
];
pub const REROUTERS: [&str; 4] = [
    "canary",
    "route-by-header",
    "route-transformer-advanced",
    "request-transformer",
];
/// Both plugins that check addresses refuse with this message, so that the oracle sees them as one kind of check.
const WRONG_ADDRESS: &str = "wrong address";

pub struct Values {
    pub random: StdRng,
    pub seed: u64,
    /// The paths that the routes of this round match on.
    pub patterns: Vec<Pattern>,
    pub ports: [u16; 3],
    ids: u64,
}

impl Values {
    pub fn new(seed: u64, ports: [u16; 3]) -> Values {
        let mut random = StdRng::seed_from_u64(seed);
        let mut patterns = Vec::from_iter(PLAIN.sample(&mut random, 4).copied());
        if random.random_bool(0.3) {
            patterns[0] = *REGEXES.choose(&mut random).expect("a pattern");
        }
        Values {
            random,
            seed,
            patterns,
            ports,
            ids: 0,
        }
    }

    pub fn chance(&mut self, probability: f64) -> bool {
        self.random.random_bool(probability)
    }

    pub fn pick<T: Clone>(&mut self, values: &[T]) -> T {
        values.choose(&mut self.random).expect("a value").clone()
    }

    pub fn any(&mut self, configuration: &Configuration, kind: Kind) -> Option<Value> {
        let entities = Vec::from_iter(configuration.all(kind));
        entities.choose(&mut self.random).copied().cloned()
    }

    /// Returns a new id. Its first digit is random, because the greater id wins a tie between routes.
    pub fn id(&mut self) -> String {
        self.ids += 1;
        let first = self.random.random_range(1..10);
        format!("{first}0000000-0000-4000-8000-{:012}", self.ids)
    }

    pub fn service(&mut self, configuration: &Configuration, name: &str) -> Value {
        let path = self.chance(0.3).then(|| self.service_path());
        json!({"id": self.id(), "name": name, "host": self.host(configuration), "port": self.port(), "path": path})
    }

    pub fn target(&mut self, upstream: &Value) -> Value {
        let weight = self.pick(&[0, 100, 100, 100]);
        json!({"id": self.id(), "upstream": {"id": upstream["id"]}, "target": self.address(), "weight": weight})
    }

    pub fn route(&mut self, configuration: &Configuration) -> Value {
        let id = self.id();
        // With the flavor `traditional`, the older route wins a tie, so both nodes need the same time of creation.
        let route =
            json!({"id": id, "name": format!("route-{}", self.ids), "created_at": 1_700_000_000 + self.ids});
        let parts = [
            self.conditions(),
            self.hosts(),
            self.destination(configuration),
            self.path_handling(),
            self.filters(0.12),
        ];
        parts.into_iter().fold(route, merged)
    }

    /// Returns a route's `paths`, `methods` and `headers`, or the same conditions as a rule.
    pub fn conditions(&mut self) -> Value {
        let methods = self.chance(0.2).then(|| [self.pick(&["GET", "POST"])]);
        let has_header = self.chance(0.12);
        let (header, value) = ALTERNATIVE;
        let path = self.path();
        if self.chance(0.8) {
            let mut paths = vec![path];
            paths.extend(
                self.chance(0.15)
                    .then(|| self.path())
                    .filter(|other| *other != path),
            );
            let headers = has_header.then(|| json!({header: [value]}));
            return json!({"paths": paths, "methods": methods, "headers": headers, "match": null});
        }
        let path = match path.strip_prefix('~') {
            Some(regex) => json!({"regex": regex}),
            None => json!({self.pick(&["prefix", "prefix", "exact", "starts_with"]): path}),
        };
        let headers = has_header.then(|| json!([{"name": header, "value": value}]));
        let rule = json!({"path": path, "methods": methods, "headers": headers});
        json!({"paths": null, "methods": null, "headers": null, "match": {"rules": [rule]}})
    }

    pub fn path(&mut self) -> &'static str {
        self.patterns.choose(&mut self.random).expect("a pattern").text
    }

    pub fn hosts(&mut self) -> Value {
        let lists: [&[&str]; 5] = [&HOSTS[..1], &HOSTS[..1], &HOSTS[1..], &HOSTS, &["*.test"]];
        json!({"hosts": self.chance(0.2).then(|| self.pick(&lists))})
    }

    /// Returns a route's `service`, or its two `backends`. A backend may name a service that does not exist yet.
    pub fn destination(&mut self, configuration: &Configuration) -> Value {
        let service = self.any(configuration, Kind::Service).expect("a service");
        if self.chance(0.88) {
            return json!({"service": {"id": service["id"]}, "backends": null});
        }
        let first = merged(
            json!({"service": service["name"], "weight": 1}),
            self.rewrite(0.2),
        );
        let second = json!({"service": self.pick(&SERVICE_NAMES[..4]), "weight": self.pick(&[0, 1])});
        json!({"service": null, "backends": [first, second]})
    }

    pub fn path_handling(&mut self) -> Value {
        json!({"strip_path": self.chance(0.5), "path_handling": self.pick(&["v0", "v0", "v1"])})
    }

    /// Returns a route's `filters`, which rewrite the path with the given probability, and sometimes redirect.
    pub fn filters(&mut self, probability: f64) -> Value {
        if self.chance(probability / 5.0) {
            return json!({"filters": {"redirect": {"scheme": "https"}}});
        }
        self.rewrite(probability)
    }

    fn rewrite(&mut self, probability: f64) -> Value {
        let base = self.base();
        let template = format!("{}/$1", base.trim_end_matches('/'));
        let path = self.pick(&[
            json!({"prefix": base}),
            json!({"prefix": base}),
            json!({"full": base}),
            json!({"template": template}),
        ]);
        json!({"filters": self.chance(probability).then(|| json!({"rewrite": {"path": path}}))})
    }

    /// Returns a plugin's `route` and `service`. Both are null for a global plugin.
    pub fn scope(&mut self, configuration: &Configuration) -> Value {
        let mut reference = |kind| {
            self.any(configuration, kind)
                .map(|parent| json!({"id": parent["id"]}))
        };
        let (route, service) = (reference(Kind::Route), reference(Kind::Service));
        match self.random.random_range(0..12) {
            0 => json!({"route": null, "service": null}),
            1..5 => json!({"route": null, "service": service}),
            _ => json!({"route": route, "service": null}),
        }
    }

    pub fn plugin(&mut self, configuration: &Configuration, name: &str, scope: &Value) -> Value {
        let plugin = json!({"id": self.id(), "name": name, "config": self.config(configuration, name)});
        merged(plugin, scope.clone())
    }

    pub fn config(&mut self, configuration: &Configuration, plugin: &str) -> Value {
        match plugin {
            "acl" => {
                let lists: [&[&str]; 4] = [
                    &["admins"],
                    &["admins", "staff"],
                    &["admins", "guests"],
                    &["admins", "staff", "guests"],
                ];
                json!({"allow": self.pick(&lists)})
            }
            "ip-restriction" => json!({"allow": self.addresses(), "message": WRONG_ADDRESS}),
            "request-termination" => self.termination(),
            "canary" => self.canary(configuration),
            "route-by-header" => {
                let (header, value) = ALTERNATIVE;
                let rule = |upstream: Value| json!({"upstream_name": upstream["name"], "condition": {header: value}});
                json!({"rules": Vec::from_iter(self.any(configuration, Kind::Upstream).map(rule))})
            }
            "route-transformer-advanced" => match self.random.random_range(0..4) {
                0 => json!({"host": self.host(configuration)}),
                1 => json!({"path": self.base()}),
                2 => json!({"port": self.port().to_string()}),
                _ => json!({"host": self.host(configuration), "port": self.port().to_string()}),
            },
            "request-transformer" => json!({"replace": {"uri": self.base()}}),
            _ => json!({"hide_credentials": self.chance(0.5)}),
        }
    }

    fn termination(&mut self) -> Value {
        json!({
            "status_code": self.pick(&[403, 403, 403, 503]),
            "message": WRONG_ADDRESS,
            "except_addresses": self.chance(0.8).then(|| self.addresses()),
            "trigger": self.chance(0.15).then_some(ALTERNATIVE.0),
        })
    }

    /// The canary never selects by a hash of the caller, because that would look like a privilege.
    fn canary(&mut self, configuration: &Configuration) -> Value {
        let destination = match self.random.random_range(0..3) {
            0 => json!({"upstream_host": self.host(configuration)}),
            1 => json!({"upstream_port": self.port()}),
            _ => json!({"upstream_uri": self.base()}),
        };
        let share = match self.random.random_range(0..4) {
            0 => json!({"percentage": 0}),
            1 => json!({"percentage": 0, "canary_by_header_name": CANARY.0}),
            2 => json!({"percentage": 100}),
            // A canary that alternates between two paths of one upstream would always give each path the same target.
            _ => {
                json!({"percentage": 50, "steps": 2, "upstream_host": "127.0.0.1", "upstream_port": self.port()})
            }
        };
        [destination, share]
            .into_iter()
            .fold(json!({"hash": "none"}), merged)
    }

    fn addresses(&mut self) -> Value {
        match self.random.random_range(0..10) {
            0 => json!([ADMIN_ADDRESS, "0.0.0.0/0"]),
            1..5 => json!([ADMIN_ADDRESS, OFFICE_ADDRESS]),
            _ => json!([ADMIN_ADDRESS]),
        }
    }

    pub fn host(&mut self, configuration: &Configuration) -> Value {
        let upstream = self.any(configuration, Kind::Upstream);
        match upstream.filter(|_| self.chance(0.3)) {
            Some(upstream) => upstream["name"].clone(),
            None => json!(self.machine()),
        }
    }

    pub fn address(&mut self) -> String {
        format!("{}:{}", self.machine(), self.port())
    }

    fn machine(&mut self) -> &'static str {
        self.pick(&["127.0.0.1", "127.0.0.1", "127.0.0.1", "localhost"])
    }

    pub fn port(&mut self) -> u16 {
        let ports = self.ports;
        self.pick(&ports)
    }

    pub fn base(&mut self) -> &'static str {
        self.pick(&BASES)
    }

    /// Returns a base, sometimes in another spelling. Unlike some plugins, a service accepts dot segments.
    pub fn service_path(&mut self) -> &'static str {
        match self.chance(0.15) {
            true => self.pick(&SPELLINGS).0,
            false => self.base(),
        }
    }
}
