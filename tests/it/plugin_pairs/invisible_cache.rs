//! Two properties of `proxy-cache`, over generated routes, plugins, pages and requests.
//!
//! 1. With `cache_control` and a service that marks its responses correctly, every client gets the same status, body
//!    and headers of the route's filters as from the same route without the cache.
//! 2. With any settings, two credentials never get the same response of the service unless it is `public`.
//!
//! Both hold over HTTP/1.1, also for concurrent requests, and over HTTP/3.
//!
//! `CACHE_SEEDS=1000-2000 ./ci test -p troop-tests invisible_cache` tries other seeds.

mod plugins;
mod scenario;
mod service;

use super::{
    add_plugin, create,
    logins::{Logins, SECOND_LOGIN, USERS},
};
use plugins::PluginChoices;
use scenario::{Scenario, Step};
use service::{Page, SERIAL, Service};
use std::{cell::Cell, collections::HashMap, env, ops::RangeInclusive, thread};
use tokio::runtime::Runtime;
use troop_tests::{
    http3::{self, Http3Client},
    response::Response,
    wire,
};

const SEEDS_IN_CI: RangeInclusive<u64> = 1..=60;
/// The headers that the generated filters of routes change.
const FILTERED: [&str; 3] = ["x-added", "x-mark", "access-control-allow-origin"];

/// How often the cases occurred without which the properties would hold trivially.
#[derive(Debug, Default)]
struct Coverage {
    requests: usize,
    hits: usize,
    revalidations: usize,
    hits_of_other_credentials: usize,
}

struct Rig {
    service: Service,
    logins: Logins,
    coverage: Coverage,
    /// The runtime of the clients, if they use HTTP/3.
    http3: Option<Runtime>,
    served_over_http3: Cell<usize>,
}

#[test]
fn a_route_answers_the_same_with_the_cache_and_keeps_credentials_apart() {
    check(None);
}

#[test]
fn the_same_holds_over_http3() {
    check(Some(Runtime::new().expect("a runtime")));
}

fn check(http3: Option<Runtime>) {
    let service = Service::start();
    let logins = Logins::start_with(service.address(), &[("trusted_ips", "127.0.0.1")]);
    // Sessions begin now, because a login needs a page with the status 200.
    for user in [USERS[0], USERS[1], SECOND_LOGIN] {
        logins.with_credential("session", user, wire::Request::get("/"));
    }
    let choices = PluginChoices::of(&logins, service.address());
    let mut rig = Rig {
        service,
        logins,
        coverage: Coverage::default(),
        http3,
        served_over_http3: Cell::new(0),
    };
    let failures: Vec<_> = seeds()
        .filter_map(|seed| {
            let failure = rig.run(&Scenario::generate(seed, &choices)).err()?;
            Some(format!("CACHE_SEEDS={seed}-{seed} replays this: {failure}"))
        })
        .take(3)
        .collect();
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    let coverage = rig.coverage;
    // A replay of a few seeds may lack a case.
    if seeds().count() >= SEEDS_IN_CI.count() {
        assert!(coverage.hits * 10 > coverage.requests, "{coverage:?}");
        // Each request is sent twice, so this is half of them.
        assert!(
            rig.http3.is_none() || rig.served_over_http3.get() > coverage.requests,
            "{coverage:?}"
        );
        assert!(coverage.revalidations >= 20, "{coverage:?}");
        assert!(coverage.hits_of_other_credentials >= 10, "{coverage:?}");
    }
}

fn seeds() -> RangeInclusive<u64> {
    let Ok(given) = env::var("CACHE_SEEDS") else {
        return SEEDS_IN_CI;
    };
    let (first, last) = given.split_once('-').expect("CACHE_SEEDS is FIRST-LAST");
    first.parse().expect("a number")..=last.parse().expect("a number")
}

impl Rig {
    /// Sends all requests before the route gets the cache, and again afterwards.
    fn run(&mut self, scenario: &Scenario) -> Result<(), String> {
        let (node, name) = (&self.logins.node, &scenario.name);
        let service = serde_json::json!({"name": name, "url": format!("http://{}", self.service.address())});
        create(node, "/services", service);
        create(node, &format!("/services/{name}/routes"), scenario.route.clone());
        for (plugin, config) in &scenario.plugins {
            add_plugin(node, name, plugin, config);
        }
        let uncached = self.send_all(scenario);
        add_plugin(node, name, "proxy-cache", &scenario.cache);
        let cached = self.send_all(scenario);
        for entity in ["routes", "services"] {
            node.admin().delete(&format!("/{entity}/{name}")).expecting(204);
        }
        for ((page, steps), (uncached, cached)) in scenario.pages.iter().zip(uncached.iter().zip(&cached)) {
            self.coverage
                .check(scenario, page, steps, uncached, cached)
                .map_err(|failure| format!("{failure}\n{page:?}\n{}", scenario.describe()))?;
        }
        Ok(())
    }

    /// The responses for each page.
    fn send_all(&self, scenario: &Scenario) -> Vec<Vec<Response>> {
        let connect = |runtime: &Runtime, address| {
            let tls = self.logins.trusting_client().with_no_client_auth();
            let connecting = async { Http3Client::connect(http3::endpoint(tls), address, "node.test").await };
            runtime.block_on(connecting).expect("a handshake")
        };
        let clients = self
            .http3
            .as_ref()
            .map(|runtime| self.logins.tls.map(|address| connect(runtime, address)));
        let visit = |(number, (page, steps)): (usize, &(Page, Vec<Step>))| {
            self.service.serve(page);
            let path = format!("/{}/{number}", scenario.name);
            let groups = steps.chunks(scenario.concurrency);
            groups
                .flat_map(|steps| self.send_together(&path, steps, clients.as_ref()))
                .collect()
        };
        scenario.pages.iter().enumerate().map(visit).collect()
    }

    /// Only the requests over plain HTTP/1.1 are concurrent.
    fn send_together(&self, path: &str, steps: &[Step], clients: Option<&[Http3Client; 2]>) -> Vec<Response> {
        let requests: Vec<_> = steps.iter().map(|step| self.request(path, step)).collect();
        if clients.is_some() || requests.iter().any(|(_, certificate)| certificate.is_some()) {
            let both = steps.iter().zip(requests);
            return both
                .map(|(step, (request, certificate))| self.send(step, &request, certificate, clients))
                .collect();
        }
        thread::scope(|scope| {
            let spawn = |(step, (request, _)): (&Step, (wire::Request, _))| {
                let address = self.logins.plain[step.listener];
                scope.spawn(move || wire::send(address, &request).expect("a response"))
            };
            let clients: Vec<_> = steps.iter().zip(requests).map(spawn).collect();
            clients
                .into_iter()
                .map(|client| client.join().expect("no panic"))
                .collect()
        })
    }

    /// The request with its credentials, and the user whose certificate it is sent with.
    fn request(&self, path: &str, step: &Step) -> (wire::Request, Option<&'static str>) {
        let (mut request, mut certificate) = (step.request(path), None);
        for (plugin, user) in step.credentials.users() {
            request = self.logins.with_credential(plugin, user, request);
            certificate = certificate.or((plugin == "mtls-auth").then_some(user));
        }
        (request, certificate)
    }

    fn send(
        &self,
        step: &Step,
        request: &wire::Request,
        certificate: Option<&str>,
        clients: Option<&[Http3Client; 2]>,
    ) -> Response {
        if let Some((runtime, clients)) = self.http3.as_ref().zip(clients).filter(|_| step.fits_http3()) {
            let response = runtime
                .block_on(clients[step.listener].send(request))
                .expect("a response");
            // Like a browser, the client turns to TCP if the route asks for certificates.
            if response.status != 421 {
                self.served_over_http3.update(|count| count + 1);
                return response;
            }
        }
        match certificate {
            Some(user) => self.logins.send_with_certificate(user, request),
            None => wire::send(self.logins.plain[step.listener], request).expect("a response"),
        }
    }
}

impl Coverage {
    /// A failure names the two requests that suffice for it: the one that stored a response, and the one that got it.
    fn check(
        &mut self,
        scenario: &Scenario,
        page: &Page,
        steps: &[Step],
        uncached: &[Response],
        cached: &[Response],
    ) -> Result<(), String> {
        let mut fetched_by = HashMap::new();
        for (step, (uncached, cached)) in steps.iter().zip(uncached.iter().zip(cached)) {
            let status = cached.header("X-Cache-Status");
            self.requests += 1;
            self.hits += usize::from(status == Some("Hit"));
            self.revalidations += usize::from(status == Some("Refresh"));
            let serial = cached.header(SERIAL);
            let first: &Step = serial.map_or(step, |serial| fetched_by.entry(serial).or_insert(step));
            let requests = || format!("stored by {first:?}\nsent to {step:?}");
            if first.credentials != step.credentials {
                self.hits_of_other_credentials += 1;
                if !page.is_public() {
                    return Err(format!("two credentials share a response\n{}", requests()));
                }
            }
            // RFC 9110 §14.2: any server may send the whole response in place of a range.
            let ignores_range = matches!((uncached.status, cached.status), (206, 200));
            let (expected, seen) = (answer(uncached), answer(cached));
            if scenario.obeys_the_service() && !ignores_range && expected != seen {
                return Err(format!("{seen:?} instead of {expected:?}\n{}", requests()));
            }
        }
        Ok(())
    }
}

/// The status, the body without the request id that the gateway's errors have, and the lines of the [`FILTERED`] headers.
fn answer(response: &Response) -> (u16, String, Vec<(String, String)>) {
    let id = response.required_header("X-Kong-Request-Id");
    let lines = response
        .headers
        .iter()
        .map(|(name, value)| (name.to_ascii_lowercase(), value.clone()));
    let mut lines: Vec<_> = lines
        .filter(|(name, _)| FILTERED.contains(&name.as_str()))
        .collect();
    lines.sort();
    (response.status, response.text().replace(id, ""), lines)
}
