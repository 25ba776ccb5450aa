//! troop as a controller of the Gateway API, beside Traefik: how soon a new route is served, whether requests fail
//! while routes are added, and memory. Each gets a new cluster with a real API server.
//!
//! The time from apply includes the API server's validation of the route. The time from its response, with which
//! gateway-api-bench starts, is the controller's part.

mod api_server;
mod controllers;

use self::{api_server::ApiServer, controllers::Controller};
use crate::{admin::Connection, args::KubernetesArgs, figure::Report, program, spread::Spread};
use anyhow::{Result, anyhow, ensure};
use std::{
    net::SocketAddr,
    ops::Range,
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

/// Traefik needs minutes for thousands of routes.
const SERVED_TIMEOUT: Duration = Duration::from_secs(1_800);
/// The resolution of the times. Asking without a pause would take a core from the controller.
const POLL_INTERVAL: Duration = Duration::from_micros(500);
/// Between two requests of the load to one node.
const LOAD_INTERVAL: Duration = Duration::from_millis(5);
/// Between two samples, in which the status of the last route is written.
const SAMPLE_PAUSE: Duration = Duration::from_millis(100);
/// A controller has settled when, for [`SETTLED_FOR`], it uses at most this share of a core more than with one route.
const SETTLED_SHARE: f64 = 0.1;
const SETTLED_FOR: Duration = Duration::from_secs(5);

pub fn measure(troop: &Path, args: KubernetesArgs, report: &mut Report) -> Result<()> {
    if args.new_routes > 0 {
        ApiServer::with_new(|api| {
            let controller = Controller::troop(troop, api, args.nodes)?;
            measure_one(api, &controller, args, args.new_routes, report)
        })?;
    }
    if args.new_routes_traefik == 0 {
        return Ok(());
    }
    ApiServer::with_new(|api| {
        let controller = Controller::traefik(api)?;
        measure_one(api, &controller, args, args.new_routes_traefik, report)
    })
}

fn measure_one(
    api: &mut ApiServer,
    controller: &Controller,
    args: KubernetesArgs,
    samples: usize,
    report: &mut Report,
) -> Result<()> {
    let name = &controller.name;
    let ceiling = |name| if controller.is_troop() { name } else { "" };
    add_routes(api, controller, 0..1)?;
    let idle_share = cpu_share(controller)?;

    program::progress(&format!("{name}: adding {} routes", args.http_routes));
    let started = Instant::now();
    let (sent, failed) = under_load(&controller.addresses, || {
        add_routes(api, controller, 1..args.http_routes)
    })?;
    let what = format!(
        "{name}: failed requests while {} routes are added",
        args.http_routes
    );
    let note = format!(
        "of {sent}; all routes served after {:.0} s",
        started.elapsed().as_secs_f64()
    );
    report.count(
        what,
        failed as f64,
        "",
        ceiling("kubernetes_failed_requests"),
        note,
    );

    let after_samples = args.http_routes.max(1) + samples;
    api.create_backends(after_samples)?;
    settle(controller, idle_share)?;
    time_routes(api, controller, after_samples - samples..after_samples, report)?;

    let total = args.http_routes_for_memory.max(after_samples);
    program::progress(&format!("{name}: adding routes up to {total}"));
    add_routes(api, controller, after_samples..total)?;
    settle(controller, idle_share)?;
    let (mut largest, mut each) = (0.0_f64, Vec::new());
    for program in controller.programs() {
        largest = largest.max(program.rss_mib()?);
        each.push(format!(
            "{:.1} (peak {:.1})",
            program.rss_mib()?,
            program.rss_peak_mib()?
        ));
    }
    let what = format!("{name}: RSS of the largest node with {total} routes");
    report.count(
        what,
        largest,
        "MiB",
        ceiling("kubernetes_rss_mib"),
        each.join(", "),
    );
    Ok(())
}

/// Returns when every node serves all of them.
fn add_routes(api: &mut ApiServer, controller: &Controller, mut numbers: Range<usize>) -> Result<()> {
    numbers.clone().try_for_each(|number| api.create_route(number))?;
    let mut nodes = connect(&controller.addresses)?;
    numbers.try_for_each(|number| wait_served(&mut nodes, number, LOAD_INTERVAL).map(drop))
}

/// Adds routes for existing Services, one by one.
fn time_routes(
    api: &mut ApiServer,
    controller: &Controller,
    numbers: Range<usize>,
    report: &mut Report,
) -> Result<()> {
    let (name, among) = (&controller.name, numbers.start);
    let (mut whole, mut of_server, mut of_controller, mut errors) = (Vec::new(), Vec::new(), Vec::new(), 0);
    for number in numbers {
        let mut nodes = connect(&controller.addresses)?;
        thread::sleep(SAMPLE_PAUSE);
        let started = Instant::now();
        api.create_route(number)?;
        let acknowledged = Instant::now();
        errors += wait_served(&mut nodes, number, POLL_INTERVAL)?;
        of_controller.push(acknowledged.elapsed());
        whole.push(started.elapsed());
        of_server.push(acknowledged - started);
    }
    let ceiling = |name| if controller.is_troop() { name } else { "" };
    for (span, times, p99_ceiling) in [
        (
            "apply to served on all nodes",
            whole,
            ceiling("kubernetes_served_p99_ms"),
        ),
        ("apply to the API server's response", of_server, ""),
        ("that response to served on all nodes", of_controller, ""),
    ] {
        let times = Spread::of_millis(times);
        for (label, share, limit) in [("p50", 0.5, ""), ("p99", 0.99, p99_ceiling)] {
            let what = format!("{name}: from {span}, among {among} routes, {label}");
            report.time(what, times.at(share), "ms", limit, times.quartiles());
        }
    }
    let what = format!("{name}: responses of these new routes other than 404 and 200");
    report.count(what, errors as f64, "", ceiling("kubernetes_failed_requests"), "");
    Ok(())
}

fn connect(addresses: &[SocketAddr]) -> Result<Vec<Client>> {
    addresses.iter().copied().map(Client::open).collect()
}

/// Returns how many responses before that were not 404.
fn wait_served(nodes: &mut [Client], route: usize, interval: Duration) -> Result<usize> {
    let (started, mut errors) = (Instant::now(), 0);
    for node in nodes {
        loop {
            match node.status_of(route)? {
                200 => break,
                404 => {}
                _ => errors += 1,
            }
            ensure!(started.elapsed() < SERVED_TIMEOUT, "route {route} is not served");
            thread::sleep(interval);
        }
    }
    Ok(errors)
}

/// Requests the first route from each node during `work`. Returns how many requests were sent, and how many failed.
fn under_load(addresses: &[SocketAddr], work: impl FnOnce() -> Result<()>) -> Result<(usize, usize)> {
    let is_over = AtomicBool::new(false);
    let mut nodes = connect(addresses)?;
    thread::scope(|scope| {
        let load = scope.spawn(|| {
            let (mut sent, mut failed) = (0, 0);
            while !is_over.load(Ordering::Relaxed) {
                for node in &mut nodes {
                    sent += 1;
                    failed += usize::from(!matches!(node.status_of(0), Ok(200)));
                }
                thread::sleep(LOAD_INTERVAL);
            }
            (sent, failed)
        });
        let worked = work();
        is_over.store(true, Ordering::Relaxed);
        let counts = load.join().map_err(|_| anyhow!("the load's thread panicked"));
        worked.and(counts)
    })
}

/// Waits until the controller has written its statuses, and has released what it needed for that.
fn settle(controller: &Controller, idle_share: f64) -> Result<()> {
    let started = Instant::now();
    while cpu_share(controller)? > idle_share + SETTLED_SHARE {
        ensure!(
            started.elapsed() < SERVED_TIMEOUT,
            "{} stays busy",
            controller.name
        );
    }
    Ok(())
}

/// The share of a core that all nodes use during the next [`SETTLED_FOR`].
fn cpu_share(controller: &Controller) -> Result<f64> {
    let programs = controller.programs();
    let used = || -> Result<Duration> { programs.iter().map(|program| program.cpu_time()).sum() };
    let before = used()?;
    thread::sleep(SETTLED_FOR);
    Ok(used()?.saturating_sub(before).div_duration_f64(SETTLED_FOR))
}

/// A connection to a proxy that is opened again before the proxy's limit of requests closes it.
struct Client {
    address: SocketAddr,
    connection: Connection,
    requests: usize,
}

impl Client {
    const REQUESTS_MAX: usize = 500;

    fn open(address: SocketAddr) -> Result<Self> {
        Ok(Client {
            address,
            connection: Connection::open(address)?,
            requests: 0,
        })
    }

    fn status_of(&mut self, route: usize) -> Result<u16> {
        let response = self.connection.get_with(&api_server::path_of(route), "");
        self.requests += 1;
        if response.is_err() || self.requests == Client::REQUESTS_MAX {
            *self = Client::open(self.address)?;
        }
        Ok(response?.status)
    }
}
