//! Logs the end of a TCP or UDP session.
//!
//! The access log has a line for every session, also without a route; log plugins run for sessions with a
//! route.

use crate::{
    observe::access_log::loggers::SessionLogger,
    proxy::client::tls::TlsInfo,
    stream::session::{RoutedSession, SessionEnd, StreamError, StreamSession},
};
use std::{borrow::Cow, time::Instant};
use troop_compiled::Service;
use troop_plugin_api::{Matched, Phases, SessionRecord};
use troop_telemetry::SessionLine;

/// Kong: the status of a session that reached a backend.
const STATUS_OK: u16 = 200;

struct SessionStats {
    status: u16,
    /// Time until a backend was connected.
    connect_ms: Option<u32>,
    session_ms: u32,
    started_at_ms: u64,
}

impl StreamSession {
    /// Writes the access log line and runs the log plugins.
    pub fn log_end(
        &self,
        routed: Option<&RoutedSession>,
        session_end: &SessionEnd,
        error: Option<&StreamError>,
    ) {
        if let Some(reason) = error {
            let (client, destination) = (self.client, self.destination);
            if reason.concerns_operator() {
                tracing::error!(%client, ?destination, %reason, "session failed");
            } else {
                tracing::debug!(%client, ?destination, %reason, "session failed");
            }
        }
        let loggers = self.worker.access_loggers.borrow();
        let is_wanted = routed.is_none_or(|routed| routed.route.access_log.includes(|| error.is_some()));
        let logger = loggers.sessions.as_ref().filter(|_| is_wanted);
        let logged = routed.filter(|routed| routed.chain.has(Phases::SESSION_LOG));
        if logger.is_none() && logged.is_none() {
            return;
        }
        let stats = self.stats(session_end, error);
        if let Some(logger) = logger {
            self.write_line(logger, &stats, routed, session_end);
        }
        if let Some(routed) = logged {
            self.run_log_plugins(&stats, routed, session_end);
        }
    }

    fn stats(&self, session_end: &SessionEnd, error: Option<&StreamError>) -> SessionStats {
        let until = |end: Instant| {
            let millis = end.saturating_duration_since(self.started).as_millis();
            u32::try_from(millis).unwrap_or(u32::MAX)
        };
        SessionStats {
            status: error.map_or(STATUS_OK, StreamError::status),
            connect_ms: session_end.connected_at.map(until),
            session_ms: until(Instant::now()),
            started_at_ms: self.worker.unix_us_at(self.started) / 1_000,
        }
    }

    fn write_line(
        &self,
        logger: &SessionLogger,
        stats: &SessionStats,
        routed: Option<&RoutedSession>,
        session_end: &SessionEnd,
    ) {
        let route = routed.map(|routed| display_name(routed.route.matched()));
        let service = routed.and_then(|routed| routed.route.service.as_deref());
        let service = service.map(|service| display_name(service.matched()));
        logger.write(&SessionLine {
            remote: self.client,
            remote_port: self.source.map_or(0, |source| source.port()),
            at_ms: stats.started_at_ms,
            protocol: self.transport.as_str(),
            status: stats.status,
            sent_bytes: session_end.bytes.sent,
            received_bytes: session_end.bytes.received,
            session_ms: stats.session_ms,
            server: self.destination,
            connection: self.number,
            sni: self.hello.sni.as_deref(),
            upstream: session_end
                .attempt_log
                .attempts
                .last()
                .map(|attempt| attempt.address),
            connect_ms: stats.connect_ms,
            route: route.as_deref(),
            service: service.as_deref(),
        });
    }

    fn run_log_plugins(&self, stats: &SessionStats, routed: &RoutedSession, session_end: &SessionEnd) {
        let record = SessionRecord {
            client: self.client,
            port: self.destination.map_or(0, |destination| destination.port()),
            sni: self.hello.sni.as_deref(),
            tls: session_end.tls.as_ref().map(TlsInfo::shown),
            status: stats.status,
            received_bytes: session_end.bytes.received,
            sent_bytes: session_end.bytes.sent,
            gateway_ms: stats.connect_ms.unwrap_or(stats.session_ms),
            session_ms: stats.session_ms,
            started_at_ms: stats.started_at_ms,
            attempts: &session_end.attempt_log.attempts,
            route: routed.route.matched(),
            service: routed.route.service.as_deref().map(Service::matched),
        };
        for plugin in routed.chain.of(Phases::SESSION_LOG) {
            plugin.handler.session_log_with(&record, &routed.shared);
        }
    }
}

/// An entity's name, or its id.
fn display_name(entity: Matched<'_>) -> Cow<'_, str> {
    match entity.name {
        Some(name) => name.into(),
        None => entity.id.to_string().into(),
    }
}
