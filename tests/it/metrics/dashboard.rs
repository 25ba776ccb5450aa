//! Every metric, label and label value that the Grafana dashboard names is exported by a real node.

use crate::models::{
    budgets::budget,
    chat,
    provider::{Behaviour, Provider},
    route,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use troop_tests::{
    cluster::with_cluster,
    deadline::{DEADLINE, eventually},
    origin::Origin,
    wire::Request,
};

const DASHBOARD: &str = include_str!("../../../node/package/grafana-dashboard.json");
/// The words of PromQL that the dashboard uses. Any other word must be a metric, or a label of the query's metrics.
const KEYWORDS: [&str; 8] = [
    "by",
    "histogram_quantile",
    "label_values",
    "max",
    "min",
    "rate",
    "scalar",
    "sum",
];

/// The values of each label of each metric.
type Exported = BTreeMap<String, BTreeMap<String, Vec<String>>>;

#[test]
fn every_query_names_metrics_and_labels_that_a_node_exports() {
    let dashboard: Value = serde_json::from_str(DASHBOARD).expect("JSON");
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let mut queries: Vec<Value> = list(&dashboard["panels"])
        .iter()
        .flat_map(|panel| list(&panel["targets"]))
        .collect();
    assert_eq!(queries.len(), DASHBOARD.matches("\"expr\"").count());
    let variables = list(&dashboard["templating"]["list"]);
    let asking = variables.iter().filter(|variable| variable["type"] == "query");
    queries.extend(asking.map(|variable| json!({"expr": variable["query"]})));
    for rest in DASHBOARD.split('$').skip(1) {
        let name = words(rest).next().expect("a name");
        assert!(
            name == "__rate_interval"
                || name == "__all"
                || variables.iter().any(|variable| variable["name"] == name),
            "${name}"
        );
    }

    let origin = Origin::start("origin");
    with_cluster(3, |cluster| {
        let (node, admin) = (cluster.node(1), cluster.node(1).admin());
        let config = json!({"status_code_metrics": true, "latency_metrics": true, "bandwidth_metrics": true, "upstream_health_metrics": true});
        admin.create("/plugins", &json!({"name": "prometheus", "config": config}));
        admin.create("/upstreams", &json!({"name": "u"}));
        admin.create("/upstreams/u/targets", &json!({"target": origin.address()}));
        admin.publish("p", origin.address(), "/p");
        let provider = Provider::start(Behaviour::Answers);
        route(
            node,
            "chat",
            &[provider.proxy(), budget("tokens", 1_000, json!({}))],
        );
        node.proxy(&chat("chat", json!({}))).expecting(200);
        for status in [404, 503] {
            node.proxy(&Request::get("/p").header("X-Response-Status", &status.to_string()))
                .expecting(status);
        }
        eventually(DEADLINE, "the metrics of all queries", || {
            let exported = exported(super::samples(node).keys().map(String::as_str));
            queries.iter().try_for_each(|query| {
                let (expression, legend) = (
                    query["expr"].as_str().expect("a query"),
                    query["legendFormat"].as_str(),
                );
                check(expression, legend.unwrap_or_default(), &exported)
                    .map_err(|wrong| format!("{wrong} in {query}"))
            })
        });
    });
}

#[test]
fn a_wrong_metric_label_value_or_legend_is_found() {
    let exported = exported([r#"a{code="502",route="r"}"#, r#"b{state="up"}"#].into_iter());
    for (query, legend, wrong) in [
        (
            r#"sum by (code) (rate(a{job="$job", code=~"5.."}[$__rate_interval])) > 0"#,
            "{{code}}",
            None,
        ),
        (r#"c{job="$job"}"#, "", Some("c")),
        ("a / c", "", Some("c")),
        (r#"a{state="up"} / b"#, "", Some("state")),
        (r#"b{state=~"up|down"}"#, "", Some("down")),
        ("sum by (state) (a)", "", Some("state")),
        ("a", "{{state}}", Some("state")),
        ("sum by (code) (a)", "{{route}}", Some("route")),
    ] {
        assert_eq!(check(query, legend, &exported).err(), wrong, "{query}");
    }
}

/// Prometheus adds the metric `up`, and the labels `job` and `instance`.
fn exported<'a>(series: impl Iterator<Item = &'a str>) -> Exported {
    let mut exported = Exported::new();
    for series in series.chain(["up"]) {
        let (name, labels) = series.split_once('{').unwrap_or((series, ""));
        let known = exported.entry(name.to_owned()).or_default();
        for (label, value) in pairs(labels).chain([("job", ""), ("instance", "")]) {
            known.entry(label.to_owned()).or_default().push(value.to_owned());
        }
    }
    exported
}

/// The error is the first name or value that is not exported.
fn check<'a>(query: &'a str, legend: &'a str, exported: &Exported) -> Result<(), &'a str> {
    let mut names = Vec::new();
    for part in query.split('}') {
        let (before, matchers) = part.split_once('{').unwrap_or((part, ""));
        names.extend(
            words(before).filter(|word| word.starts_with(char::is_alphabetic) && !KEYWORDS.contains(word)),
        );
        for (label, wanted) in pairs(matchers) {
            let metric = *names.last().ok_or(part)?;
            let values = exported.get(metric).ok_or(metric)?.get(label).ok_or(label)?;
            for pattern in wanted.split('|').filter(|pattern| !pattern.starts_with('$')) {
                values
                    .iter()
                    .find(|value| matches(pattern, value))
                    .ok_or(pattern)?;
            }
        }
    }
    let (metrics, grouped_by): (Vec<&str>, Vec<&str>) =
        names.into_iter().partition(|name| exported.contains_key(*name));
    let is_label = |label: &str| {
        !metrics.is_empty() && metrics.iter().all(|metric| exported[*metric].contains_key(label))
    };
    let is_in_result =
        |label: &str| is_label(label) && (grouped_by.is_empty() || grouped_by.contains(&label));
    let in_legend = legend.split("{{").skip(1).filter_map(|rest| words(rest).next());
    let wrong = grouped_by
        .iter()
        .copied()
        .chain(in_legend)
        .find(|label| !is_in_result(label));
    wrong.map_or(Ok(()), Err)
}

/// A dot in the pattern matches any character.
fn matches(pattern: &str, value: &str) -> bool {
    pattern.len() == value.len()
        && pattern
            .bytes()
            .zip(value.bytes())
            .all(|(wanted, found)| wanted == b'.' || wanted == found)
}

/// The names and values in `a="1", b=~"2"`.
fn pairs(labels: &str) -> impl Iterator<Item = (&str, &str)> {
    labels
        .split("\",")
        .filter_map(|pair| Some((words(pair).next()?, pair.split('"').nth(1)?)))
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .filter(|word| !word.is_empty())
}
