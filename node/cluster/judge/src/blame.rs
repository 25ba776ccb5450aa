//! Decides whether a configuration change can cause a given kind of failure, and how directly. The match is exhaustive,
//! so a new failure cause does not compile until it is classified here.

use self::Blame::*;
use crate::{
    counts::Failure,
    risk::{Risk, Risk::*, Risks},
};
use troop_api_types::signals::{LATE_MS, Signal, Signal::*};
use troop_reason::Reason;
use troop_traffic::{Cause, Cause::*};

/// The waiting time from which a request counts as hung. With shorter waits, a brief stall of a service cannot be told
/// apart from a hang.
pub(crate) const HANG_MS: u32 = 8_000;

/// How a change can have caused a failure, from the most direct way to the least direct one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Blame {
    /// A changed entity has failed. For example, a script threw an error, a new address is unreachable, or a shortened
    /// timeout fired.
    Fault,
    /// A changed rule has refused the request, which may be intended.
    Refusal,
    /// A changed backend has returned an error. This is weaker evidence, because most backends return some errors anyway.
    BackendError,
    /// An unchanged backend or plugin has failed, possibly as a side effect of the change.
    SideEffect,
    /// An unchanged rule has refused or redirected the request, perhaps because of the change. That may be intended.
    SideRefusal,
}

impl Blame {
    /// Classifies how a change with these `risks` could have caused `failure`. Returns `None` if the change cannot cause it.
    pub fn of(failure: &Failure, risks: &Risks) -> Option<Blame> {
        let when = |blame, wanted: &[Risk]| wanted.iter().any(|risk| risks.contains(risk)).then_some(blame);
        let of_plugin = |blame| {
            risks
                .iter()
                .any(|risk| matches!(risk, Plugin(_)))
                .then_some(blame)
        };
        let of_anything = (!risks.is_empty()).then_some(SideEffect);
        let of_backend = when(BackendError, &[Backend, Load]).or(when(SideEffect, &[Request, Unknown]));
        let of_connection = when(Fault, &[Backend]).or(when(SideEffect, &[Unknown, Load]));
        let (of_time, of_timeout) = (of_backend.or(of_plugin(SideEffect)), when(Fault, &[Timeout]));
        let of_other_rule = when(SideRefusal, &[Credentials, Rules, Request, Unknown]);
        let (status, cause, plugin, reason) = match failure {
            Failure::Error(status, cause, plugin, reason) => (*status, cause, plugin, reason),
            Failure::Signal(signal) => {
                return match signal {
                    BusyWorker => of_plugin(Fault).or(when(Fault, &[Rules, Unknown])),
                    CorsRefused => when(Refusal, &[Response, Request, Backend]),
                    Signal::Redirect => when(SideEffect, &[Backend]).or(of_other_rule),
                    Late(step) if LATE_MS[usize::from(*step)] >= HANG_MS => of_time,
                    Late(1..) => of_time.and(Some(SideEffect)),
                    // Nobody notices a response time below the third step, whatever it was before.
                    Slow(3..) => of_time.and(Some(SideEffect)),
                    IdleTunnel => of_timeout.or(of_backend.and(Some(SideEffect))),
                    BrokenTunnel => of_backend,
                    BrokenBody => of_timeout.or(of_backend).or(when(SideEffect, &[Response])),
                    GrpcError | UpgradeRefused => of_backend,
                    SessionRefused => of_plugin(Refusal),
                    SessionFailed => of_timeout.or(of_connection),
                    SessionUnanswered => when(BackendError, &[Timeout]).or(of_backend),
                    HandshakeFailed(_) => when(BackendError, &[Certificates]).or(of_anything),
                    _ => None,
                };
            }
        };
        let is_changed = plugin.clone().is_some_and(|name| risks.contains(&Plugin(name)));
        let has_failed = status >= 500 || *reason == Some(Reason::Unavailable.as_str());
        match cause {
            PluginFailed if is_changed => Some(Fault),
            PluginResponse if is_changed => Some(if has_failed { Fault } else { Refusal }),
            PluginResponse if matches!(status, 401 | 403) => when(Refusal, &[Credentials]).or(of_other_rule),
            PluginResponse if !has_failed => of_other_rule,
            PluginResponse | PluginFailed => of_anything,
            RouteShed => of_plugin(Fault),
            UpstreamStatus if status < 500 => of_backend.and(Some(SideEffect)),
            UpstreamStatus | ConnectionClosed | InvalidResponse | RetryBudget => of_backend,
            ResponseTimeout => of_timeout.or(of_backend),
            ConnectTimeout => of_timeout.or(of_connection),
            // A change to the request can break the upstream TLS handshake, because the `Host` header determines the SNI.
            TlsFailed => of_connection.or(when(SideEffect, &[Request])),
            ConnectionRefused | Unreachable | NoAddress | NoTarget | NoClientCertificate => of_connection,
            ServiceLimit => when(Refusal, &[Backend]).or(of_backend),
            NoRoute | WrongProtocol | TooLarge | NoService | Preflight => when(Refusal, &[Rules]),
            BadRequest | ClientTimeout => when(SideRefusal, &[Rules, Unknown]),
            ClientClosed => of_time.and(Some(SideEffect)),
            Overloaded | ConnectionsShort | MemoryShort | BodyLost | Other => of_anything,
            // These are only causes of late errors, which are judged by their signals.
            ClientGaveUp | ResponseBroken | BodyTimeout | GrpcStatus | IdleTimeout | Cut | Revoked
            | SlowClient => None,
            // A guarded change cannot block a caller, and redirects are counted as `Signal::Redirect` instead.
            Blocked | Cause::Redirect => None,
        }
    }

    pub fn is_indirect(self) -> bool {
        matches!(self, SideEffect | SideRefusal)
    }

    /// Returns the indirect equivalent of this blame, which is used when only the statistical test may decide.
    pub fn indirect(self) -> Blame {
        match self {
            Refusal | SideRefusal => SideRefusal,
            Fault | BackendError | SideEffect => SideEffect,
        }
    }
}
