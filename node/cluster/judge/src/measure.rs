//! The measures by which the traffic with a change is compared with the traffic without it. Every error, late error and
//! signal in the counts is a measure, unless the table in [`row_of`] says that it is none. That table is exhaustive, so a
//! new signal does not compile until it has its row, and is then compared like the others.

use self::{Among::*, Kind::*};
use std::borrow::Cow;
use troop_api_types::{
    signals::{LATE_MS, MediaClass, SLOW_MS, Signal, Signal::*},
    traffic::TrafficError,
};
use troop_reason::Reason;
use troop_traffic::Cause;

/// The first step of [`SLOW_MS`] that is compared. Nobody notices a shorter time, whatever it was before.
pub(crate) const SLOW_STEP_MIN: u8 = 3;
/// The number of doublings by which a response must be slower than those without the change.
const SLOW_STEPS: u8 = 2;

/// Something that can happen to a request, a session or a TLS handshake, and that is counted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Measure {
    /// An error response, identified by its status, its cause, the name of the responsible plugin, and the plugin's reason code.
    Error(u16, Cause, Option<String>, Option<&'static str>),
    /// An exchange that ended badly after its response had begun.
    LateError(Cause),
    Signal(Signal),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// The exchange failed, and does not count as a success.
    Failure,
    /// The exchange counts as a success, but its client or its backend may have suffered, as from a redirect or a retry.
    Symptom,
    /// The request was still open after some time.
    Wait,
    /// The response took some time.
    Time,
    /// The response had some property that is not bad in itself, such as a media type.
    Content,
}

/// The exchanges among which the rate of a measure is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Among {
    /// The successes, the requests in progress, and the exchanges that have this measure.
    SuccessesAndOwn,
    Successes,
    /// All responses and TCP sessions, whether or not they failed.
    Exchanges,
    /// The requests that could have waited long: the successes, those in progress, and those that timed out or were left.
    Waits,
    Upgrades,
    /// The successful responses whose content was counted.
    Contents,
    /// The same, and the responses that said that the client's copy is still valid.
    ContentsAndUnmodified,
}

pub(crate) struct Row {
    pub kind: Kind,
    pub among: Among,
    /// What is said of the requests that have the measure, as in "5 of 9 requests were redirected".
    pub text: Cow<'static, str>,
}

/// Describes a signal as a measure. Returns `None` for one that only gives a total or a detail of another measure.
fn row_of(signal: Signal) -> Option<Row> {
    let slow_ms = |step: u8| SLOW_MS[usize::from(step)];
    let (kind, among, text): (Kind, Among, Cow<'static, str>) = match signal {
        BrokenBody => (Failure, SuccessesAndOwn, "got a broken body".into()),
        BrokenTunnel => (
            Failure,
            SuccessesAndOwn,
            "were WebSockets or TCP sessions that the service broke off".into(),
        ),
        IdleTunnel => (
            Failure,
            SuccessesAndOwn,
            "were WebSockets or TCP sessions that read_timeout cut".into(),
        ),
        GrpcError => (Failure, SuccessesAndOwn, "got a gRPC error".into()),
        SessionRefused => (
            Failure,
            SuccessesAndOwn,
            "were TCP sessions that a plugin refused".into(),
        ),
        SessionFailed => (Failure, SuccessesAndOwn, "were TCP sessions that failed".into()),
        SessionUnanswered => (
            Failure,
            SuccessesAndOwn,
            "were TCP sessions that failed without an answer".into(),
        ),
        HandshakeFailed(_) => (Failure, SuccessesAndOwn, "failed".into()),
        BusyWorker => (Symptom, SuccessesAndOwn, "kept a worker busy".into()),
        Redirect => (Symptom, Successes, "were redirected".into()),
        CorsRefused => (
            Symptom,
            Successes,
            "got CORS headers that their browsers refuse".into(),
        ),
        WithoutLocation => (Symptom, Successes, "were redirected without a Location".into()),
        LostEncoding => (
            Symptom,
            Successes,
            "got a compressed body without Content-Encoding".into(),
        ),
        UpgradeRefused => (Symptom, Upgrades, "were refused a WebSocket".into()),
        AbnormalClose => (
            Symptom,
            Exchanges,
            "were WebSockets that the service closed with an error code".into(),
        ),
        AttemptUnsent => (
            Symptom,
            Exchanges,
            "needed another attempt after a failed connection".into(),
        ),
        AttemptTimedOut => (
            Symptom,
            Exchanges,
            "needed another attempt after a timeout".into(),
        ),
        AttemptFailed => (
            Symptom,
            Exchanges,
            "needed another attempt after a failed response".into(),
        ),
        MirroredWrite => (Symptom, Exchanges, "were writes that a mirror got too".into()),
        Late(0) | Slow(..SLOW_STEP_MIN) | Long(..SLOW_STEP_MIN) | Paused(..SLOW_STEP_MIN) => return None,
        Late(step) => (
            Wait,
            Waits,
            format!("waited over {} ms", LATE_MS[usize::from(step)]).into(),
        ),
        Slow(step) => (
            Time,
            Exchanges,
            format!("took over {} ms to the first byte", slow_ms(step)).into(),
        ),
        Long(step) => (
            Time,
            Exchanges,
            format!("took over {} ms in all", slow_ms(step)).into(),
        ),
        Paused(step) => (
            Time,
            Exchanges,
            format!("paused for over {} ms", slow_ms(step)).into(),
        ),
        EmptyBody => (Content, Contents, "got an empty body".into()),
        WithoutCookie => (Content, Contents, "got no Set-Cookie".into()),
        FromBackend => (Content, Contents, "were passed to a backend".into()),
        Whole => (
            Content,
            ContentsAndUnmodified,
            "got a whole body instead of 206 or 304".into(),
        ),
        Media(class) => (
            Content,
            Contents,
            MediaClass::ALL[usize::from(class)].text().into(),
        ),
        Session | LateEnded | Upgraded | Handshake(_) | CorsFault(_) | NotModified | Partial => return None,
        // Health checks are no traffic, and are judged by `probes`.
        MarkedUnhealthy | FailedProbe(_) => return None,
    };
    Some(Row { kind, among, text })
}

impl Measure {
    pub fn of_error(error: &TrafficError) -> Measure {
        let reason = error.reason.map(Reason::as_str);
        Measure::Error(error.status, cause_of(error), error.plugin.clone(), reason)
    }

    pub fn of_late_error(error: &TrafficError) -> Measure {
        Measure::LateError(cause_of(error))
    }

    pub fn of_signal(signal: Signal) -> Option<Measure> {
        row_of(signal).map(|_| Measure::Signal(signal))
    }

    pub fn row(&self) -> Row {
        let (kind, among, text) = match self {
            Measure::Error(status, ..) => (Failure, SuccessesAndOwn, format!("got {status}")),
            // Most late errors are also counted as a signal or as a 499, which is then the failure.
            Measure::LateError(_) => (Symptom, Exchanges, "ended badly".to_owned()),
            Measure::Signal(signal) => return row_of(*signal).expect("invariant: a measure has a row"),
        };
        Row {
            kind,
            among,
            text: text.into(),
        }
    }

    pub fn kind(&self) -> Kind {
        self.row().kind
    }

    /// Returns the HTTP status of an error response, or 0 for any other measure.
    pub fn status(&self) -> u16 {
        match self {
            Measure::Error(status, ..) => *status,
            _ => 0,
        }
    }

    /// Returns whether this is a 4xx response, which a caller can provoke alone. A client that left got no response.
    pub fn is_client_error(&self) -> bool {
        (400..499).contains(&self.status())
    }

    pub fn has_cause(&self, wanted: Cause) -> bool {
        matches!(self, Measure::Error(_, cause, ..) if *cause == wanted)
    }

    /// Returns the shorter time with which a time is compared, so that only a clear slowdown counts.
    pub fn shorter(&self) -> Option<Signal> {
        match self {
            Measure::Signal(Late(step)) => Some(Late(step - 1)),
            Measure::Signal(Slow(step)) => Some(Slow(step - SLOW_STEPS)),
            Measure::Signal(Long(step)) => Some(Long(step - SLOW_STEPS)),
            Measure::Signal(Paused(step)) => Some(Paused(step - SLOW_STEPS)),
            _ => None,
        }
    }

    /// Returns the measure that stands for all steps of this time in a table. Any other measure stands for itself.
    pub fn first_step(&self) -> Measure {
        Measure::Signal(match self {
            Measure::Signal(Late(_)) => Late(1),
            Measure::Signal(Slow(_)) => Slow(SLOW_STEP_MIN),
            Measure::Signal(Long(_)) => Long(SLOW_STEP_MIN),
            Measure::Signal(Paused(_)) => Paused(SLOW_STEP_MIN),
            other => return other.clone(),
        })
    }
}

fn cause_of(error: &TrafficError) -> Cause {
    let cause = Cause::ALL.iter().find(|cause| cause.as_str() == error.cause);
    cause.copied().unwrap_or(Cause::Other)
}
