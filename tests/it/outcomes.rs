//! Whatever a client or a backend experiences as a failure, troop has counted once, with its cause, and the usage has each
//! exchange with its outcome and its bytes. The oracle is the record of the clients and backends of `tests/clients/lines`,
//! which share no code with troop.

mod examples;
mod plans;

use crate::connection_ends::parts::{Part, Site};
use plans::{Backends, Plan};
use rand::{SeedableRng, rngs::StdRng};
use serde_json::{Value, json};
use std::{collections::BTreeSet, net::SocketAddr};
use troop_tests::{
    admin::merged,
    deadline::{DEADLINE, eventually},
    node::Node,
    ports,
    seeds::seeds,
};

const EXCHANGES: u8 = 80;

/// Everything that troop says about the traffic.
struct Views {
    services: Value,
    targets: Value,
    usage: Value,
    metrics: String,
    log: Vec<Value>,
}

impl Views {
    fn read(node: &Node) -> Views {
        let report = |name: &str| {
            node.admin()
                .get(&format!("/troop/traffic/{name}?window=300&size=1000"))
                .expecting(200)
                .json()
        };
        let lines = node.access_log().into_iter();
        Views {
            services: report("services"),
            targets: report("targets"),
            usage: node
                .admin()
                .get("/troop/usage?by=service&size=1000")
                .expecting(200)
                .json(),
            metrics: node.admin().get("/metrics").text(),
            log: lines
                .filter_map(|line| serde_json::from_str(&line).ok())
                .collect(),
        }
    }

    fn failures_at(&self, target: SocketAddr) -> u64 {
        let rows = rows_of(&self.targets).filter(|row| row["address"] == target.to_string());
        rows.flat_map(failures).count() as u64
    }

    /// Returns how the views differ from what the client of `plan` has recorded.
    fn differences(&self, plan: &Plan, record: &Value) -> Vec<String> {
        let mut found = Vec::new();
        let mut compare = |view: &str, shown: Value, wanted: Value| {
            found.extend(
                (shown != wanted).then(|| format!("{view} has {shown} and not {wanted}: {plan:?} {record}")),
            );
        };
        let has_failed = record["experience"] != "whole" && record["experience"] != "left";
        let row = rows_of(&self.services)
            .find(|row| row["service"]["name"] == plan.name)
            .unwrap_or(&Value::Null);
        compare(
            "the report",
            json!([number(&row["requests"]) + number(&row["sessions"]), failures(row)]),
            json!([1, Vec::from_iter(has_failed.then(|| plan.cause()))]),
        );

        let label = format!("{{service=\"{}\",", plan.name);
        let is_failure = |line: &&str| {
            line.contains(&label) && (line.contains("late_errors_total") || line.contains("status=\"5xx\""))
        };
        let counts = self
            .metrics
            .lines()
            .filter(is_failure)
            .filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok());
        compare(
            "/metrics",
            counts.sum::<u64>().into(),
            u64::from(has_failed).into(),
        );

        if plan.kind != "tcp" {
            let lines = self.log.iter().filter(|line| line["route"] == plan.name);
            let logged = lines.map(|line| {
                if line["outcome"] == "complete" && line["cause"].is_string() {
                    &line["cause"]
                } else {
                    &line["outcome"]
                }
            });
            let wanted = match record["experience"].as_str() {
                Some("whole") => "complete",
                Some("left") => "client_left",
                _ => plan.cause(),
            };
            compare("the access log", logged.cloned().collect(), json!([wanted]));

            let mut rows = self.usage["data"].as_array().into_iter().flatten();
            let row = rows
                .find(|row| row["service"]["name"] == plan.name)
                .unwrap_or(&Value::Null);
            let column = plan.usage_column(record);
            compare(
                &format!("the usage's {column}"),
                json!([row["requests"], row[column]]),
                json!([1, 1]),
            );
            // A client may lack the end of a broken response, and does not count the frames of a WebSocket.
            let (sent, received) = (number(&row["bytes_sent"]), number(&record["received"]));
            let is_exact = record["experience"] == "whole" && plan.kind != "websocket";
            compare(
                "the usage's bytes_sent",
                sent.into(),
                if is_exact { received } else { sent.max(received) }.into(),
            );
        }
        found
    }
}

fn rows_of(report: &Value) -> impl Iterator<Item = &Value> {
    report["rows"].as_array().into_iter().flatten()
}

/// The cause of each failure in a row of a report.
fn failures(row: &Value) -> Vec<&Value> {
    let errors = ["errors", "late_errors"]
        .into_iter()
        .flat_map(|list| row[list].as_array().into_iter().flatten());
    let errors = errors.filter(|error| number(&error["status"]) >= 500);
    errors
        .flat_map(|error| (0..number(&error["count"])).map(|_| &error["cause"]))
        .collect()
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or(0)
}

/// A node for the exchanges of plans, and its port for TCP.
fn start(site: &Site) -> (Node, SocketAddr) {
    let stream = ports::free();
    let settings = [
        ("stream_listen", &*stream.to_string()),
        ("proxy_access_log_format", "json"),
    ];
    (site.node(&settings), stream)
}

/// Makes the exchanges, and returns their records by the order of the plans, and the process that holds their connections.
fn exchange((node, stream): &(Node, SocketAddr), plans: &[Plan], backends: &Backends) -> (Vec<Value>, Part) {
    let mut file = json!({"_format_version": "3.0", "services": [], "upstreams": []});
    plans.iter().for_each(|plan| plan.configure(backends, &mut file));
    node.admin().post("/config?wait=all", &file).expecting(201);
    let job = merged(
        json!(backends),
        json!({"proxy": node.addresses().proxy, "stream": stream, "plans": plans}),
    );
    let mut part = Part::of_go("faults", &job.to_string());
    let mut records: Vec<Value> = plans
        .iter()
        .map(|_| serde_json::from_str(&part.next_line()).expect("a record"))
        .collect();
    records.sort_by_key(|record| record["name"].to_string());
    (records, part)
}

#[test]
#[ignore = "needs the clients in Go"]
fn a_failure_that_a_client_or_a_backend_experiences_is_counted_once_with_its_cause() {
    let (site, mut causes) = (Site::start(), BTreeSet::new());
    for seed in seeds(3) {
        let (random, running, backends) = (&mut StdRng::seed_from_u64(seed), start(&site), Backends::new());
        let plans = Vec::from_iter((0..EXCHANGES).map(|number| Plan::generate(seed, number, random)));
        let (records, _part) = exchange(&running, &plans, &backends);
        eventually(DEADLINE, "troop has counted every exchange", || {
            let (views, both) = (Views::read(&running.0), plans.iter().zip(&records));
            let mut differences =
                Vec::from_iter(both.flat_map(|(plan, record)| views.differences(plan, record)));
            let dropped: u64 = records.iter().map(|record| number(&record["dropped"])).sum();
            let counted = views.failures_at(backends.broken);
            differences.extend(
                (counted != dropped)
                    .then(|| format!("a target has dropped {dropped} requests, not {counted}")),
            );
            differences
                .is_empty()
                .then_some(())
                .ok_or_else(|| format!("TROOP_PROPERTY_SEED={seed}\n{}", differences.join("\n")))
        });
        for (plan, record) in plans.iter().zip(&records) {
            causes.extend((record["experience"] != "whole").then(|| plan.cause()));
            causes.extend((record["dropped"] != 0).then_some(plan.attempt));
        }
    }
    assert_eq!(
        causes.len(),
        10,
        "some kinds of failures did not occur: {causes:?}"
    );
}
