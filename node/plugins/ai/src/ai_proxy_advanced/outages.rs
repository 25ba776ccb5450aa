//! Reports a target that fails call after call to the node's health verdict. A spare target hides those failures from the
//! clients, so nothing else would show them.

use super::targets::Target;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use troop_plugin_api::UpstreamFailure;
use troop_telemetry::incident::{self, IncidentKind};
use uuid::Uuid;

/// A target counts as down after this many failures in a row, because providers fail single calls all the time.
const FAILURES_MIN: u32 = 3;

pub(super) struct Outages {
    instance: Uuid,
    /// For each target, the number of failures since it last served a call.
    failures: Vec<AtomicU32>,
}

impl Outages {
    pub fn new(instance: Uuid, targets: usize) -> Self {
        Outages {
            instance,
            failures: (0..targets).map(|_| AtomicU32::new(0)).collect(),
        }
    }

    pub fn failed(&self, at: usize, target: &Target, failure: UpstreamFailure) {
        let how = match failure {
            UpstreamFailure::Status(status @ (401..=403 | 429 | 500..)) => format!("responds with {status}"),
            // The other statuses are about one request.
            UpstreamFailure::Status(_) => return,
            UpstreamFailure::Error { was_sent: false } => "cannot be reached".to_owned(),
            UpstreamFailure::Timeout { .. } => "times out".to_owned(),
            _ => "gives no valid response".to_owned(),
        };
        if self.failures[at].fetch_add(1, Relaxed) >= FAILURES_MIN - 1 {
            incident::report(IncidentKind::TargetDown, (self.instance, at), || {
                let model = target
                    .proxy
                    .options
                    .caller
                    .model
                    .name
                    .as_deref()
                    .unwrap_or("any model");
                format!(
                    "target {} ({model}) of ai-proxy-advanced {} {how}",
                    at + 1,
                    self.instance
                )
            });
        }
    }

    pub fn served(&self, at: usize) {
        if self.failures[at].swap(0, Relaxed) >= FAILURES_MIN {
            incident::resolve(IncidentKind::TargetDown, (self.instance, at));
        }
    }
}
