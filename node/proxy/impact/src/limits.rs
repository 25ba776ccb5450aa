//! Compares new timeouts, retries, and limits on sizes and on concurrency with the counted load. A limit is exceeded if a
//! counted request did so. It is kept only if the counts rule that out, and everything between is reported as possible.

use crate::{
    effect::{Certainty, Check, Consequence, Effect, Excess, Unchecked, What},
    findings::Asked,
    load::{Hit, Load},
};
use std::collections::HashMap;
use troop_schema::{Limit, Span};
use troop_traffic::{Cause, ErrorKind, Responses};
use uuid::Uuid;

/// A timeout counts as kept only if it is this many times the longest recent time, because times vary from day to day.
const TIME_MARGIN: u64 = 2;

/// How many requests of one route exceed a limit, and how many may.
#[derive(Clone, Copy, Default)]
struct Exceeding {
    counted: u64,
    possible: u64,
}

/// Returns the result of a check of this file, or `None` if the recent requests are within the limit.
pub(crate) fn evaluate(check: &Check, asked: &Asked, load: &Load<'_>) -> Option<Hit> {
    let (owner, limit, consequence) = match check {
        Check::Time { owner, limit, .. } => (Some(*owner), limit, Consequence::TimedOut),
        Check::Retries { owner, limit, .. } => (Some(*owner), limit, Consequence::NotRetried),
        Check::Concurrency { limit, .. } => (Some("service"), limit, Consequence::Refused),
        Check::Size { limit, .. } => (None, limit, Consequence::Refused),
        Check::Rate { .. } | Check::Servers { .. } | Check::Health { .. } => return None,
    };
    let (mut counted, mut possible, mut uncounted) = (HashMap::new(), HashMap::new(), HashMap::new());
    let mut is_superset = false;
    for (route, weight) in &asked.requests.by_route {
        let responses = load.responses(*route);
        let exceeding = match check {
            Check::Time { span, .. } => slower(*span, limit, &responses),
            Check::Retries { service, .. } => retried(load, *service, &responses),
            Check::Concurrency { queue, .. } => {
                crowded(load, asked, (*route, &responses), limit.value, *queue)
            }
            _ => larger(limit, &responses, asked.has_unsized_bodies),
        };
        // The counts do not tell which of a route's requests exceed a limit that applies to only some of them.
        let part = asked.part_of(*route);
        let of_part = |count: u64| ((count.min(responses.requests()) as f64 * part).ceil() as u64).max(1);
        match exceeding {
            Exceeding {
                counted: count @ 1.., ..
            } if part == 1.0 => _ = counted.insert(*route, of_part(count)),
            Exceeding {
                counted: 0,
                possible: 0,
            } if load.is_complete() && responses.requests() > 0 => {}
            Exceeding {
                counted: 0,
                possible: 0,
            } => _ = uncounted.insert(*route, *weight),
            _ => _ = possible.insert(*route, of_part(exceeding.counted.max(exceeding.possible))),
        }
        is_superset |= exceeding.counted * 10 < responses.admitted() * 9;
    }
    let excess = |certainty| {
        What::Exceeds(Excess {
            owner,
            field: limit.field.clone(),
            consequence,
            certainty,
        })
    };
    let results = [
        (
            excess(Certainty::Counted {
                projected_percent: None,
            }),
            counted,
        ),
        (excess(Certainty::Possible), possible),
        (
            What::Unchecked(Unchecked::MissingCounts(owner, limit.field.clone())),
            uncounted,
        ),
    ];
    let (what, by_route) = results.into_iter().find(|(_, by_route)| !by_route.is_empty())?;
    Some(Hit {
        effect: Effect {
            plugin: match check {
                Check::Size { plugin, .. } => Some(plugin.clone()),
                _ => None,
            },
            ..what.into()
        },
        callers: load.callers(by_route.keys().copied(), is_superset),
        by_route,
    })
}

fn slower(span: Span, limit: &Limit, responses: &Responses) -> Exceeding {
    let (ms, measures) = (limit.value, responses.measures());
    // A request that has timed out already cannot fare worse.
    let timed_out =
        responses.errors(|kind| matches!(kind.cause, Cause::ResponseTimeout | Cause::ConnectTimeout));
    let late_heads = responses.slower_than(ms * 1_000).saturating_sub(timed_out);
    let slow_heads = responses
        .perhaps_slower_than(ms * 1_000 / TIME_MARGIN)
        .saturating_sub(timed_out);
    let near_ms = ms / TIME_MARGIN;
    // Nothing measures how long an open WebSocket is silent.
    let websockets = responses.websockets();
    match span {
        // The time until the response began includes the times for connecting and writing, which are not counted separately.
        Span::Connect => Exceeding {
            counted: 0,
            possible: slow_heads,
        },
        Span::Write if measures.body_bytes.max() == 0 => Exceeding {
            counted: 0,
            possible: websockets,
        },
        Span::Write => Exceeding {
            counted: 0,
            possible: slow_heads.max(websockets),
        },
        Span::Read => Exceeding {
            counted: late_heads.max(measures.pause_ms.above(ms)),
            possible: slow_heads.max(measures.pause_ms.above(near_ms)).max(websockets),
        },
        Span::Attempt | Span::Request => Exceeding {
            counted: late_heads.max(measures.duration_ms.above(ms)),
            possible: slow_heads.max(measures.duration_ms.above(near_ms)),
        },
    }
}

/// Returns the requests that may have needed a retry. How many attempts each of them took is not counted.
fn retried(load: &Load<'_>, service: Uuid, responses: &Responses) -> Exceeding {
    let is_failure = |kind: &ErrorKind| kind.cause != Cause::UpstreamStatus || kind.is_server_error();
    let failures: u64 = load
        .backends(service)
        .values()
        .map(|backend| backend.errors(is_failure))
        .sum();
    Exceeding {
        counted: 0,
        possible: failures.min(responses.requests()),
    }
}

/// Returns the requests that found more than `running` others open. Each worker has measured only its own requests.
fn crowded(
    load: &Load<'_>,
    asked: &Asked,
    (route, responses): (Uuid, &Responses),
    running: u64,
    queue: u64,
) -> Exceeding {
    let mut exceeding = Exceeding::default();
    for node in &load.0.nodes {
        let Some(row) = node.routes.get(&route) else {
            continue;
        };
        let concurrency = row.responses.measures().concurrency;
        let mean = if node.edges.is_empty() {
            row.mean_concurrency
        } else {
            0.0
        };
        let by_mean = (1.0 - (running + queue) as f64 / mean).max(0.0) * row.responses.admitted() as f64;
        exceeding.counted += concurrency.above(running + queue).max(by_mean as u64);
        // The limit is the service's, so the requests of its other routes count too.
        let others = asked
            .requests
            .by_route
            .keys()
            .filter_map(|other| node.routes.get(other));
        let peak = others
            .map(|other| other.responses.measures().concurrency.max())
            .max();
        if peak.unwrap_or(0).max(1) * node.workers > running {
            exceeding.possible += row.responses.admitted();
        }
    }
    exceeding.possible = exceeding.possible.min(responses.admitted());
    exceeding
}

fn larger(limit: &Limit, responses: &Responses, has_unsized_bodies: bool) -> Exceeding {
    Exceeding {
        counted: responses.measures().body_bytes.above(limit.value),
        possible: if has_unsized_bodies {
            responses.admitted()
        } else {
            0
        },
    }
}
