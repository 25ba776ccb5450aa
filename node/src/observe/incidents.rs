//! Collects the incidents and background task failures that components of this process have reported, as reasons for
//! the node's health status.

use troop_api_types::cluster::ReasonCode;
use troop_telemetry::{
    background,
    incident::{self, IncidentKind},
};

pub fn current() -> Vec<(ReasonCode, String)> {
    let incidents = incident::current().into_iter();
    let failures = troop_client::lookup_failure()
        .into_iter()
        .chain(background::current());
    incidents
        .map(|found| (code(found.kind), found.detail))
        .chain(failures.map(|line| (ReasonCode::BackgroundFailing, line)))
        .collect()
}

fn code(kind: IncidentKind) -> ReasonCode {
    match kind {
        IncidentKind::ConfigNotLoaded => ReasonCode::ConfigNotLoaded,
        IncidentKind::ProxyStuck => ReasonCode::ProxyStuck,
        IncidentKind::WorkerStuck => ReasonCode::WorkerStuck,
        IncidentKind::RouteShed => ReasonCode::RouteShed,
        IncidentKind::Overloaded => ReasonCode::Overloaded,
        IncidentKind::ConnectionsShort => ReasonCode::ConnectionsShort,
        IncidentKind::MemoryShort => ReasonCode::MemoryShort,
        IncidentKind::RouteLost => ReasonCode::RouteLost,
        IncidentKind::FieldsLost => ReasonCode::FieldsLost,
        IncidentKind::ServiceStuck => ReasonCode::ServiceStuck,
        IncidentKind::LedgerFull => ReasonCode::LedgerFull,
        IncidentKind::UsageMisdated => ReasonCode::ClockJumped,
        IncidentKind::MetricsFull => ReasonCode::MetricsFull,
        IncidentKind::CountersFull => ReasonCode::CountersFull,
        IncidentKind::UndoFailed => ReasonCode::UndoFailed,
        IncidentKind::InternalRedirect => ReasonCode::InternalRedirect,
        IncidentKind::TargetDown => ReasonCode::TargetDown,
        IncidentKind::LogBlocked => ReasonCode::LogBlocked,
        IncidentKind::EdgeDiverged => ReasonCode::EdgeDiverged,
        IncidentKind::EdgeStateSaved => ReasonCode::EdgeStateSaved,
        IncidentKind::HandshakeRefused => ReasonCode::HandshakeRefused,
        IncidentKind::ReleaseTooOld => ReasonCode::ReleaseTooOld,
        IncidentKind::RestartNeeded => ReasonCode::RestartNeeded,
    }
}
