//! Tests of the summary that `troop top` computes from two samples.

use std::time::Duration;

use troop_api_types::cluster::{Reason, Verdict};
use unicode_width::UnicodeWidthStr;

use super::*;

fn member(id: u64, lag: u64) -> MemberStatus {
    MemberStatus {
        id,
        name: format!("gateway-{id}"),
        served_revision: Some(1_234_567),
        lag: Some(lag),
        ..MemberStatus::default()
    }
}

fn traffic(id: u64, requests: u64, errors: u64, times: Value) -> Value {
    json!({"id": id, "traffic": {"requests": requests, "errors": errors, "connections": 7, "response_times_us": times}})
}

/// Builds a sample whose health verdict has one reason for each member with replication lag.
fn sample(at: Instant, members: Vec<MemberStatus>, traffic: Vec<Value>) -> Sample {
    let lagging = members.iter().filter(|member| member.lag > Some(0));
    let reason = |member: &MemberStatus| Reason {
        node: Some(member.id),
        message: format!("{} is behind", member.name),
        ..Reason::default()
    };
    let reasons: Vec<Reason> = lagging.map(reason).collect();
    Sample {
        at,
        status: ClusterStatus {
            leader: Some(1),
            warnings: reasons.iter().map(Reason::sentence).collect(),
            verdict: Verdict {
                summary: "the cluster tolerates 1 failure".into(),
                reasons,
                ..Verdict::default()
            },
            members,
            ..ClusterStatus::default()
        },
        traffic: json!({"nodes": traffic}),
        entities: None,
    }
}

#[test]
fn rates_are_differences_of_two_samples() {
    let at = Instant::now();
    let before = sample(
        at,
        vec![member(1, 0)],
        vec![traffic(1, 1_000, 10, json!([[512, 1_000]]))],
    );
    let later = at + Duration::from_secs(2);
    let times = json!([[512, 1_098], [2_048, 100], [65_536, 2]]);
    let now = sample(later, vec![member(1, 0)], vec![traffic(1, 1_200, 10, times)]);
    let document = Summary::between(&before, &now).document();
    let expected = json!({
        "id": 1, "name": "gateway-1", "role": "leader", "revision": 1_234_567, "lag": 0, "requests_per_second": 100,
        "errors_per_second": 0, "p50_ms": 2.05, "p99_ms": 2.05, "connections": 7,
    });
    assert_eq!(document["nodes"][0], expected);
    assert_eq!(document["attention"], json!([]));
}

#[test]
fn a_restarted_node_has_no_rates_until_the_next_sample() {
    let at = Instant::now();
    let before = sample(at, vec![member(1, 0)], vec![traffic(1, 1_000, 0, json!([]))]);
    let later = at + Duration::from_secs(2);
    let now = sample(later, vec![member(1, 0)], vec![traffic(1, 5, 0, json!([]))]);
    let document = Summary::between(&before, &now).document();
    assert_eq!(document["nodes"][0]["requests_per_second"], Value::Null);
    assert_eq!(document["nodes"][0]["connections"], 7);
}

#[test]
fn nodes_that_need_attention_come_first_with_the_reason() {
    let at = Instant::now();
    let members = vec![member(1, 0), member(2, 5_000), member(3, 0)];
    let traffic_of = |errors| {
        vec![
            traffic(1, 100 + errors, 1, json!([])),
            traffic(3, 100 + errors, errors, json!([])),
        ]
    };
    let before = sample(at, members.clone(), traffic_of(0));
    let now = sample(at + Duration::from_secs(1), members, traffic_of(50));
    let summary = Summary::between(&before, &now);
    let document = summary.document();
    let ids: Vec<_> = rows(&document, "nodes")
        .iter()
        .map(|node| node["id"].clone())
        .collect();
    assert_eq!(ids, [2, 3, 1]);
    let expected = [
        "gateway-2 is behind",
        "gateway-3 answers 100 % of the requests with a 5xx",
    ];
    assert_eq!(document["attention"], json!(expected));
    let text = summary.text(None, None);
    assert!(text.contains("! gateway-2 is behind\n"), "{text}");
    assert_eq!(text.lines().nth(1), Some("the cluster tolerates 1 failure"));
}

#[test]
fn hundreds_of_nodes_and_messages_fit_a_screen_of_80_by_24() {
    let at = Instant::now();
    for (count, troubled) in [(1, 0), (3, 1), (15, 15), (30, 0), (300, 1), (300, 299)] {
        let members = (1..=count).map(|id| member(id, if id <= troubled { 9_999 } else { 0 }));
        let nodes = (1..=count).map(|id| traffic(id, id * 1_000, 0, json!([[512, id]])));
        let idle = (1..=count).map(|id| traffic(id, 0, 0, json!([])));
        let before = sample(at, members.clone().collect(), idle.collect());
        let now = sample(at + Duration::from_secs(1), members.collect(), nodes.collect());
        let text = Summary::between(&before, &now).text(Some(80), Some(24));
        let lines = text.lines().count();
        assert!(lines <= 24, "{lines} lines for {count} nodes:\n{text}");
        let widest = text.lines().map(UnicodeWidthStr::width).max();
        assert!(widest <= Some(80), "{widest:?}:\n{text}");
        assert!(text.contains("gateway-1 "), "{text}");
        if troubled > 0 {
            assert!(text.contains("! gateway-1 is"), "{text}");
        }
    }
}
