//! Generates a route with plugins, and requests for some pages of it. Each request differs from an earlier one in one
//! respect, because a cache goes wrong where it takes two nearly equal requests for the same.

use super::{
    plugins::{Login, PluginChoices},
    service::{MARKS, Page, VARIABLE},
};
use crate::plugin_pairs::logins::{SECOND_LOGIN, USERS};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use troop_tests::wire::Request;

const PAGES: usize = 4;
const RANDOM_REQUESTS_PER_PAGE: usize = 9;

const HOSTS: [&str; 5] = [
    "shop.test",
    "shop.test:666",
    "shop.test:80",
    "SHOP.test",
    "b.test",
];

/// The queries of one group are easily taken for each other.
const QUERIES: [&[&str]; 5] = [
    &["?a=1,2", "?a=1%2C2", "?a=1%2c2"],
    &["?a=1+2", "?a=1%202", "?%61=1+2"],
    &["?a=1&b=2", "?b=2&a=1", "?a=1&&b=2", "?a=1%26b=2"],
    &["?a", "?a=", "?a=&a"],
    &["", "?", "?&"],
];

/// Headers that pages and plugins read.
const CONTENT_HEADERS: [(&str, [&str; 2]); 11] = [
    ("cookie", ["user=a", "user=b"]),
    ("accept-language", ["de", ""]),
    ("x-user", ["a", "b"]),
    ("x_user", ["a", "b"]),
    ("name", ["a", "b"]),
    ("origin", ["http://a.test", "http://b.test"]),
    ("canary", ["always", "never"]),
    ("x-forwarded-host", ["a.test", "a.test:666"]),
    ("x-real-ip", ["192.0.2.1", "192.0.2.2"]),
    ("x-forwarded-for", ["192.0.2.1", "192.0.2.2"]),
    ("x-original-forwarded-for", ["192.0.2.1", "192.0.2.2"]),
];

/// Headers that change how a request is handled.
const CONTROL_HEADERS: [(&str, [&str; 2]); 6] = [
    ("connection", ["x-user, cookie", "authorization"]),
    ("cache-control", ["no-cache", "min-fresh=900"]),
    ("if-none-match", ["*", "\"other\""]),
    ("if-match", ["*", "\"other\""]),
    ("range", ["bytes=2-", "bytes=2-9999"]),
    ("upgrade", ["websocket", "h2c"]),
];

/// The logins that leave `Authorization` to the service.
const WITHOUT_AUTHORIZATION: [&str; 5] = ["forward-auth", "key-auth", "mtls-auth", "opa", "session"];

pub struct Scenario {
    pub name: String,
    pub route: Value,
    pub plugins: BTreeMap<String, Value>,
    pub cache: Value,
    /// How many requests are sent at the same time.
    pub concurrency: usize,
    pub pages: Vec<(Page, Vec<Step>)>,
}

#[derive(Clone, Debug)]
pub struct Step {
    pub listener: usize,
    pub credentials: Credentials,
    method: &'static str,
    host: &'static str,
    query: &'static str,
    headers: BTreeMap<&'static str, &'static str>,
    body: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials {
    /// For each plugin that checks a credential, the user whose credential is sent.
    users: BTreeMap<String, Option<&'static str>>,
    /// An `Authorization` that no plugin checks.
    unchecked: Option<&'static str>,
}

impl Scenario {
    pub fn generate(seed: u64, choices: &PluginChoices) -> Self {
        let (random, name) = (&mut StdRng::seed_from_u64(seed), format!("r{seed}"));
        let mut plugins = logins(random, choices);
        let logins: Vec<_> = plugins.keys().cloned().collect();
        for _ in 0..random.random_range(0..=3) {
            let (plugin, configs) = pick(random, &choices.others);
            plugins.insert(plugin, pick(random, &configs));
        }
        // Kong: after a script has authenticated the client, a login with `anonymous` checks no credential.
        if plugins
            .values()
            .any(|config| config.to_string().contains("authenticate("))
        {
            for config in plugins.values_mut().filter_map(Value::as_object_mut) {
                config.remove("anonymous");
            }
        }
        let page = |_| {
            let page = page(random);
            let steps = steps(random, &page, &logins);
            (page, steps)
        };
        Scenario {
            pages: (0..PAGES).map(page).collect(),
            route: route(random, &name),
            cache: cache(random),
            concurrency: pick(random, &[1, 1, 4]),
            plugins,
            name,
        }
    }

    /// Whether the service's `Cache-Control` decides what is stored. An operator's plugin may replace it.
    pub fn obeys_the_service(&self) -> bool {
        let replaces = |config: &Value| config.to_string().contains("Cache-Control");
        self.cache["cache_control"] == true && !self.plugins.values().any(replaces)
    }

    pub fn describe(&self) -> String {
        json!({"route": self.route, "plugins": self.plugins, "proxy-cache": self.cache}).to_string()
    }
}

impl Step {
    /// It lacks the credentials that plugins check.
    pub fn request(&self, path: &str) -> Request {
        let mut request = Request::new(self.method, &format!("{path}{}", self.query));
        let unchecked = self.credentials.unchecked.map(|value| ("authorization", value));
        let upgrade = self.headers.get("upgrade").map(|_| ("connection", "upgrade"));
        let headers = self.headers.clone().into_iter();
        for (name, value) in headers.chain(unchecked).chain(upgrade) {
            request = request.header(name, value);
        }
        request.header("host", self.host).body(self.body)
    }

    /// HTTP/3 forbids headers about the connection.
    pub fn fits_http3(&self) -> bool {
        !self.headers.contains_key("connection") && !self.headers.contains_key("upgrade")
    }

    /// Changes one thing, or by chance nothing.
    fn vary(&mut self, random: &mut StdRng, page: &Page, queries: &[&'static str]) {
        match random.random_range(0..20) {
            0..=4 => self.credentials.vary(random),
            5..=6 => self.host = pick(random, &HOSTS),
            7..=8 => self.query = pick(random, queries),
            9 => self.listener = 1 - self.listener,
            10 => self.method = pick(random, &["GET", "HEAD", "POST", "PUT"]),
            11 => self.body = pick(random, &["", "a", "b"]),
            12..=14 if !page.vary.is_empty() => {
                // `x-user` also comes from `x_user` and `name`, and `x-original-forwarded-for` from `x-forwarded-for`.
                let varying = pick(random, &page.vary);
                let is_source = |(name, _): &(&str, _)| {
                    name.ends_with(&varying[varying.len() - 3..]) || (*name, varying) == ("name", "x-user")
                };
                let sources: Vec<_> = CONTENT_HEADERS.into_iter().filter(is_source).collect();
                self.vary_header(random, &sources);
            }
            12..=16 => self.vary_header(random, &CONTENT_HEADERS),
            17..=18 => self.vary_header(random, &CONTROL_HEADERS),
            _ => {}
        }
        // The authorizers take the user from this header.
        if ["forward-auth", "opa"]
            .iter()
            .any(|login| self.credentials.users.contains_key(*login))
        {
            self.headers.remove("name");
        }
    }

    fn vary_header(&mut self, random: &mut StdRng, headers: &[(&'static str, [&'static str; 2])]) {
        if let Some((name, values)) = headers.choose(random) {
            let value = pick(random, values);
            if self.headers.insert(name, value) == Some(value) {
                self.headers.remove(name);
            }
        }
    }
}

impl Credentials {
    /// Each plugin with the user whose credential it gets.
    pub fn users(&self) -> impl Iterator<Item = (&str, &'static str)> {
        let users = self.users.iter();
        users.filter_map(|(plugin, user)| Some((plugin.as_str(), (*user)?)))
    }

    fn vary(&mut self, random: &mut StdRng) {
        let is_free = |plugin: &String| WITHOUT_AUTHORIZATION.contains(&plugin.as_str());
        let places = self.users.len() + usize::from(self.users.keys().all(is_free));
        let [first, other] = USERS.map(Some);
        match self.users.values_mut().nth(random.random_range(0..places)) {
            Some(user) => {
                *user = pick(
                    random,
                    &[first, Some(SECOND_LOGIN), Some(SECOND_LOGIN), other, None],
                )
            }
            None => self.unchecked = pick(random, &[None, Some("Bearer a"), Some("Bearer b")]),
        }
    }
}

fn pick<T: Clone>(random: &mut StdRng, values: &[T]) -> T {
    values.choose(random).expect("a value").clone()
}

/// Chooses the authentication plugins of a route: none, any one, or any one together with `key-auth`. A route with two
/// demands both credentials.
fn logins(random: &mut StdRng, choices: &PluginChoices) -> BTreeMap<String, Value> {
    let any = choices.logins.choose(random).expect("a login");
    let key_auth = choices.logins.iter().find(|login| login.name == "key-auth");
    let chosen: Vec<&Login> = match random.random_range(0..6) {
        0..=1 => Vec::new(),
        2..=4 => vec![any],
        _ => vec![any, key_auth.expect("key-auth")],
    };
    let configured = |login: &&Login| {
        let mut config = login.config.clone();
        if login.can_hide_credentials {
            config["hide_credentials"] = random.random_bool(0.7).into();
        }
        if login.has_anonymous && chosen.len() == 1 && random.random_bool(0.3) {
            config["anonymous"] = "everybody".into();
        }
        (login.name.clone(), config)
    };
    chosen.iter().map(configured).collect()
}

fn route(random: &mut StdRng, name: &str) -> Value {
    let line = |name: &str, value: &str| json!([{"name": name, "value": value}]);
    let filters = [
        json!({"request_headers": {"add": line("Accept-Language", "de")}}),
        json!({"request_headers": {"remove": ["Cookie"], "set": line("X-User", "$remote_addr")}}),
        json!({"response_headers": {"set": line("Vary", "Origin")}}),
        json!({"response_headers": {"remove": ["Vary"]}}),
        json!({"response_headers": {"add": line("X-Added", "route")}}),
        json!({"response_headers": {"add": line("X-Mark", "route")}}),
        json!({"response_headers": {"add": line("X-Mark", "service"), "set": line("X-Added", "$request_uri")}}),
        json!({"response_headers": {"remove": ["X-Mark"], "add": line("Access-Control-Allow-Origin", "*")}}),
        json!({"cors": {"origins": ["http://a.test"]}, "response_headers": {"add": line("X-Added", "route")}}),
    ];
    let filters = random.random_bool(0.6).then(|| pick(random, &filters));
    // On such a route, filters can have variables, and the gateway adds the headers of ingress-nginx.
    let ingress_nginx = random.random_bool(0.3);
    json!({
        "name": name, "paths": [format!("/{name}/")], "filters": filters, "ingress_nginx": ingress_nginx,
        "preserve_host": random.random_bool(0.6), "strip_path": random.random_bool(0.5),
    })
}

fn cache(random: &mut StdRng) -> Value {
    let cache_control = random.random_bool(0.75);
    // With these two, an operator declares that the service cannot tell some requests apart. This one can.
    let arguments = [Value::Null, json!([]), json!(["b"])];
    let ignore_uri_case = !cache_control && random.random_bool(0.5);
    json!({
        "strategy": "memory", "cache_control": cache_control, "request_method": ["GET", "HEAD", "POST"],
        "vary_query_params": pick(random, &arguments[..if cache_control { 2 } else { 3 }]),
        "vary_headers": random.random_bool(0.2).then(|| [pick(random, &VARIABLE)]),
        "ignore_uri_case": ignore_uri_case,
    })
}

fn page(random: &mut StdRng) -> Page {
    let (cache_control, audience) = pick(random, &MARKS);
    let count = pick(random, &[0, 0, 1, 1, 2]);
    Page {
        status: pick(random, &[200, 200, 200, 200, 301, 404]),
        cache_control,
        audience,
        vary: VARIABLE.sample(random, count).copied().collect(),
    }
}

fn steps(random: &mut StdRng, page: &Page, logins: &[String]) -> Vec<Step> {
    let queries = pick(random, &QUERIES);
    let mut first = Step {
        listener: 0,
        credentials: Credentials {
            users: logins
                .iter()
                .map(|login| (login.clone(), Some(USERS[0])))
                .collect(),
            unchecked: None,
        },
        method: "GET",
        host: HOSTS[0],
        query: pick(random, queries),
        headers: BTreeMap::new(),
        body: "",
    };
    first.credentials.vary(random);
    first.vary(random, page, queries);
    let mut steps = vec![first];
    while steps.len() < RANDOM_REQUESTS_PER_PAGE {
        let mut next = pick(random, &steps);
        next.vary(random, page, queries);
        steps.push(next);
    }
    // By chance alone, two spellings of a query would seldom meet on a page that is stored.
    let first = steps[0].clone();
    let others = queries.iter().filter(|query| **query != first.query);
    steps.extend(others.map(|query| Step {
        query,
        ..first.clone()
    }));
    steps
}
