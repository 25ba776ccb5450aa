//! Decides how directly a change explains that a measure has become worse. Blame only lets a roll-out abort sooner, or a guard
//! undo its change. A measure that nothing explains is compared like any other, and makes a roll-out ask.

use self::Blame::*;
use crate::{
    measure::{Kind, Measure},
    risk::{Risk, Risk::*, Risks},
};
use troop_api_types::{
    signals::{LATE_MS, Signal, Signal::*},
    traffic::ErrorSource,
};
use troop_reason::Reason;
use troop_traffic::{Cause, Cause::*};

/// The waiting time from which a request counts as hung. With shorter waits, a brief stall of a service cannot be told
/// apart from a hang.
pub(crate) const HANG_MS: u32 = 8_000;

/// How a change explains a failure, from the most direct way to the least direct one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Blame {
    /// A changed entity has failed. For example, a script threw an error, a new address is unreachable, or a shortened
    /// timeout fired.
    Fault,
    /// A changed rule has refused the request, which may be intended.
    Refusal,
    /// A changed backend has returned an error. This is weaker evidence, because most backends return some errors anyway.
    BackendError,
    /// An unchanged backend or plugin has failed after the change had edited or rerouted what it gets.
    SideEffect,
    /// An unchanged rule has refused or redirected a request that the change had edited. That may be intended.
    SideRefusal,
    /// Nothing that is known of the change explains the failure.
    Unexplained,
}

impl Blame {
    pub fn of(measure: &Measure, risks: &Risks) -> Blame {
        let explanations = match measure {
            Measure::Error(status, cause, plugin, reason) => {
                let has_failed = *status >= 500 || *reason == Some(Reason::Unavailable.as_str());
                if plugin.clone().is_some_and(|name| risks.contains(&Plugin(name))) {
                    return if has_failed || *cause == PluginFailed {
                        Fault
                    } else {
                        Refusal
                    };
                }
                of_error(*status, *cause, has_failed)
            }
            Measure::Signal(signal) if !matches!(measure.kind(), Kind::Time | Kind::Content) => {
                of_signal(*signal)
            }
            Measure::Signal(_) | Measure::LateError(_) => &[],
        };
        let is_carried = |wanted: &Risk| match wanted {
            Plugin(_) => risks.iter().any(|risk| matches!(risk, Plugin(_))),
            _ => risks.contains(wanted),
        };
        let found = explanations
            .iter()
            .find(|(_, wanted)| wanted.iter().any(is_carried));
        found.map_or(Unexplained, |(blame, _)| *blame)
    }

    pub fn is_indirect(self) -> bool {
        matches!(self, SideEffect | SideRefusal | Unexplained)
    }
}

/// Each blame with the risks that lead to it, the most direct one first.
type Explanations = &'static [(Blame, &'static [Risk])];

/// In [`Explanations`], a plugin without a name stands for a change of any plugin.
const ANY_PLUGIN: &[Risk] = &[Plugin(String::new())];
const ANY_CODE: &[Risk] = &[Plugin(String::new()), Unknown];
const BY_BACKEND: (Blame, &[Risk]) = (BackendError, &[Backend, Load]);
const BY_TIMEOUT: (Blame, &[Risk]) = (Fault, &[Timeout]);
const BY_ADDRESS: (Blame, &[Risk]) = (Fault, &[Backend]);
const BY_REQUEST: (Blame, &[Risk]) = (SideEffect, &[Backend, Load, Request, Unknown]);
/// A client sends back what it got, such as a cookie or a link, so an edited response can make its next request fail.
const BY_EDIT: (Blame, &[Risk]) = (SideRefusal, &[Credentials, Rules, Request, Response, Unknown]);
const BY_CODE: (Blame, &[Risk]) = (SideEffect, ANY_CODE);

fn of_error(status: u16, cause: Cause, has_failed: bool) -> Explanations {
    match cause {
        PluginResponse if matches!(status, 401 | 403) => &[(Refusal, &[Credentials]), BY_EDIT],
        PluginResponse if !has_failed => &[BY_EDIT],
        NoRoute | WrongProtocol | TooLarge | NoService | Preflight => &[(Refusal, &[Rules])],
        BadRequest | ClientTimeout => &[(SideRefusal, &[Rules, Unknown])],
        ServiceLimit => &[(Refusal, &[Backend]), BY_BACKEND, BY_REQUEST],
        RouteShed => &[(Fault, ANY_PLUGIN)],
        UpstreamStatus if status < 500 => &[BY_REQUEST, (SideEffect, &[Response])],
        ResponseTimeout => &[BY_TIMEOUT, BY_BACKEND, BY_REQUEST],
        ConnectTimeout => &[BY_TIMEOUT, BY_ADDRESS],
        // The `Host` header of an edited request determines the server name of the handshake.
        TlsFailed => &[BY_ADDRESS, BY_REQUEST],
        ConnectionRefused | Unreachable | NoAddress | NoTarget | NoClientCertificate => {
            &[BY_ADDRESS, (SideEffect, &[Load, Unknown])]
        }
        Blocked => &[],
        _ if cause == RetryBudget || cause.source() == ErrorSource::Upstream => &[BY_BACKEND, BY_REQUEST],
        _ => &[BY_REQUEST, BY_CODE],
    }
}

fn of_signal(signal: Signal) -> Explanations {
    match signal {
        BusyWorker => &[(Fault, ANY_CODE), (Fault, &[Rules])],
        CorsRefused | WithoutLocation | LostEncoding => &[(Refusal, &[Response, Request, Backend])],
        Signal::Redirect => &[(SideEffect, &[Backend]), BY_EDIT],
        Late(step) if LATE_MS[usize::from(step)] >= HANG_MS => &[BY_BACKEND, BY_REQUEST, BY_CODE],
        Late(_) => &[BY_REQUEST, BY_CODE],
        IdleTunnel => &[BY_TIMEOUT, BY_REQUEST],
        AttemptTimedOut => &[BY_TIMEOUT, BY_BACKEND],
        BrokenBody => &[BY_TIMEOUT, BY_BACKEND, BY_REQUEST, (SideEffect, &[Response])],
        BrokenTunnel | AbnormalClose | GrpcError | UpgradeRefused => &[BY_BACKEND, BY_REQUEST],
        // A new address that cannot be reached is blamed as a target. Otherwise the next attempt has spared the client.
        AttemptUnsent => &[BY_TIMEOUT],
        SessionFailed => &[BY_TIMEOUT, BY_ADDRESS],
        SessionRefused => &[(Refusal, ANY_PLUGIN)],
        SessionUnanswered => &[(BackendError, &[Timeout]), BY_BACKEND, BY_REQUEST],
        HandshakeFailed(_) => &[(BackendError, &[Certificates]), BY_CODE],
        _ => &[],
    }
}
