//! Converts node reports between their wire format and the form that the health verdict uses.

use bytes::Bytes;
use troop_api_types::cluster::{ClosedListener, Reason};
use troop_health::{Report, SelfReport, StateDigest};
use troop_proto::peer as wire;

/// Encodes a node's health report into the two wire fields: `warnings`, which earlier releases read, and `observation`.
pub(crate) fn encode(report: &SelfReport) -> (Vec<String>, Bytes) {
    let json = serde_json::to_vec(report).expect("invariant: numbers and texts are JSON");
    (report.reasons.iter().map(Reason::sentence).collect(), json.into())
}

fn decode(warnings: Vec<String>, observation: &[u8]) -> SelfReport {
    serde_json::from_slice(observation).unwrap_or_else(|_| {
        let reason = |message| Reason {
            message,
            ..Reason::default()
        };
        SelfReport {
            reasons: warnings.into_iter().map(reason).collect(),
            ..SelfReport::default()
        }
    })
}

pub(crate) fn closed_listeners(observation: &[u8]) -> Vec<ClosedListener> {
    decode(Vec::new(), observation).closed_listeners
}

pub(crate) fn of_member(report: wire::NodeReport, clock_ahead_ms: Option<i64>) -> Report {
    // A node that cannot read its store reports revision zero.
    let state = (report.applied_revision > 0).then(|| StateDigest {
        revision: report.applied_revision,
        digest: [report.digest, report.chain].concat(),
    });
    Report {
        served_revision: report.served_revision,
        applied_index: report.applied_index,
        last_log_index: report.last_log_index,
        feature_level: report.feature_level,
        state,
        clock_ahead_ms,
        address: None,
        self_report: decode(report.warnings, &report.observation),
    }
}

pub(crate) fn of_edge(report: wire::EdgeReport) -> Report {
    Report {
        served_revision: report.served_revision,
        applied_index: report.applied_index,
        last_log_index: report.applied_index,
        feature_level: report.feature_level,
        state: None,
        clock_ahead_ms: None,
        address: Some(report.address),
        self_report: decode(report.warnings, &report.observation),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use troop_api_types::cluster::ReasonCode;

    #[test]
    fn a_report_names_its_closed_listeners_and_one_of_an_earlier_release_none() {
        let self_report = SelfReport {
            closed_listeners: vec![ClosedListener {
                name: "public".to_owned(),
                ..ClosedListener::default()
            }],
            ..SelfReport::default()
        };
        assert_eq!(
            closed_listeners(&encode(&self_report).1),
            self_report.closed_listeners
        );
        assert_eq!(closed_listeners(b""), []);
    }

    #[test]
    fn problems_of_older_and_newer_releases_are_not_lost() {
        let newer = br#"{"new": 1, "reasons": [{"code": "new", "severity": "new", "message": "it is hot"}]}"#;
        for self_report in [decode(vec!["it is hot".into()], b""), decode(Vec::new(), newer)] {
            let found: Vec<_> = self_report
                .reasons
                .iter()
                .map(|one| (one.code, &*one.message))
                .collect();
            assert_eq!(found, [(ReasonCode::NodeWarning, "it is hot")]);
        }
    }
}
