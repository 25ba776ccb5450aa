//! Checks that what is stuck or greedy harms only its own route, and that the verdict names it.
//!
//! What a stall of the machine explains is undecided. A run proves nothing if a fault did not take hold, if too little
//! was observed on a calm machine, or if a check was never decided for some kind of fault.

use super::{
    Findings,
    health::evidence::{DEADLINE, Tally, seconds},
};
use crate::{
    history::{Nanos, nanos},
    stalls::Stalls,
};
use std::{collections::BTreeMap, ops::Range};

/// What the Helm chart requests.
pub const MEMORY_MAX_BYTES: u64 = 256 << 20;
/// Of requests, and of readings of memory. A calm machine makes several times as many.
const SAMPLES_MIN: usize = 50;

/// What was seen during one fault.
#[derive(Clone, Debug, Default)]
pub struct Observations {
    pub fault: &'static str,
    pub node: usize,
    pub span: Range<Nanos>,
    pub took_hold: bool,
    /// Requests for the bystander route.
    pub on_new_connections: Vec<Attempt>,
    pub on_kept_connections: Vec<Attempt>,
    pub writes: Vec<Attempt>,
    /// One that does not name the cause has failed.
    pub verdicts: Vec<Attempt>,
    /// Readings of all nodes: number and bytes, or none if its process has ended.
    pub memory: Vec<(usize, Option<u64>)>,
}

#[derive(Clone, Debug)]
pub struct Attempt {
    pub span: Range<Nanos>,
    pub failure: Option<Failure>,
}

#[derive(Clone, Debug)]
pub enum Failure {
    NoResponse(String),
    Response(String),
}

enum Outcome {
    /// With the longest time that it took.
    Kept(Nanos),
    Violated(String),
    Undecided,
}

type Check = fn(&Observations, &Stalls) -> Outcome;

const CHECKS: [(&str, Check); 5] = [
    ("bystander-new", |seen, stalls| {
        served(&seen.on_new_connections, seen, stalls)
    }),
    ("bystander-kept", |seen, stalls| {
        served(&seen.on_kept_connections, seen, stalls)
    }),
    ("writes", writes),
    ("cause", cause),
    ("memory", memory),
];

pub fn check(faults: &[Observations], stalls: &Stalls) -> (Findings, Vec<Tally>) {
    let (mut findings, mut tallies) = (Findings::default(), Vec::new());
    let subject = |seen: &Observations| {
        format!(
            "{} at node {} from {}",
            seen.fault,
            seen.node,
            seconds(seen.span.start)
        )
    };
    for seen in faults.iter().filter(|seen| !seen.took_hold) {
        findings.undecided("isolation", subject(seen), "the fault did not take hold");
    }
    for (check, decide) in CHECKS {
        let mut tally = Tally {
            check,
            ..Tally::default()
        };
        let mut decided: BTreeMap<&str, bool> = BTreeMap::new();
        for seen in faults {
            let outcome = decide(seen, stalls);
            *decided.entry(seen.fault).or_default() |= !matches!(outcome, Outcome::Undecided);
            match outcome {
                Outcome::Kept(took) => {
                    tally.kept += 1;
                    tally.kept_under_fault += u64::from(seen.took_hold);
                    tally.worst = tally.worst.max(took);
                }
                Outcome::Violated(text) => {
                    tally.violated += 1;
                    findings.violated(check, subject(seen), seen.span.start, text);
                }
                Outcome::Undecided => {
                    tally.undecided += 1;
                    tally.undecided_time += seen.span.end - seen.span.start;
                    if stalls.within(seen.span.clone()) == 0 {
                        findings.undecided(check, subject(seen), "too little was observed");
                    }
                }
            }
        }
        for (fault, _) in decided.into_iter().filter(|(_, is_decided)| !is_decided) {
            findings.undecided(check, fault, "it was never decided for this fault");
        }
        findings.checked += tally.kept + tally.violated;
        tallies.push(tally);
    }
    (findings, tallies)
}

/// A stall explains a missing response and delays the deadline. It explains no refusal after that.
fn served(attempts: &[Attempt], seen: &Observations, stalls: &Stalls) -> Outcome {
    let (mut count, mut slowest, mut failures) = (0, 0, Vec::new());
    let due = seen.span.start + nanos(DEADLINE);
    for Attempt { span, failure } in attempts.iter().filter(|attempt| attempt.span.start >= due) {
        match failure {
            None => slowest = (span.end - span.start).max(slowest),
            Some(_) if stalls.calm(seen.span.start..span.start) < nanos(DEADLINE) => continue,
            Some(Failure::NoResponse(_)) if stalls.within(span.clone()) > 0 => continue,
            Some(Failure::NoResponse(text) | Failure::Response(text)) => failures.push((span.start, text)),
        }
        count += 1;
    }
    match failures.first() {
        Some((at, text)) if failures.len() * 1000 > count => Outcome::Violated(format!(
            "{} of {count} requests failed, the first at {}: {text}",
            failures.len(),
            seconds(*at)
        )),
        _ if count < SAMPLES_MIN => Outcome::Undecided,
        _ => Outcome::Kept(slowest),
    }
}

fn writes(seen: &Observations, stalls: &Stalls) -> Outcome {
    if seen.writes.is_empty() {
        return Outcome::Undecided;
    }
    let (mut last, mut longest) = (seen.span.start, 0);
    for at in successes(&seen.writes).chain([seen.span.end]) {
        if stalls.calm(last..at) > nanos(DEADLINE) {
            let (gap, failure) = (seconds(at - last), last_failure(&seen.writes));
            return Outcome::Violated(format!("no write succeeded for {gap}: {failure}"));
        }
        longest = at.saturating_sub(last).max(longest);
        last = at;
    }
    in_time(longest)
}

fn cause(seen: &Observations, stalls: &Stalls) -> Outcome {
    if !seen.took_hold || seen.verdicts.is_empty() {
        return Outcome::Undecided;
    }
    let named = successes(&seen.verdicts).next();
    let until = named.unwrap_or(seen.span.end);
    if stalls.calm(seen.span.start..until) > nanos(DEADLINE) {
        let (time, failure) = (seconds(until - seen.span.start), last_failure(&seen.verdicts));
        return Outcome::Violated(format!(
            "the verdict did not name the cause for {time}: {failure}"
        ));
    }
    named.map_or(Outcome::Undecided, |at| in_time(at - seen.span.start))
}

fn memory(seen: &Observations, _: &Stalls) -> Outcome {
    match seen
        .memory
        .iter()
        .max_by_key(|(_, bytes)| bytes.unwrap_or(u64::MAX))
    {
        Some((node, None)) => Outcome::Violated(format!("node {node} died")),
        Some((node, Some(bytes))) if *bytes > MEMORY_MAX_BYTES => {
            Outcome::Violated(format!("node {node} used {} MiB", *bytes >> 20))
        }
        _ if seen.memory.len() < SAMPLES_MIN => Outcome::Undecided,
        _ => Outcome::Kept(0),
    }
}

fn in_time(took: Nanos) -> Outcome {
    if took <= nanos(DEADLINE) {
        Outcome::Kept(took)
    } else {
        Outcome::Undecided
    }
}

fn successes(attempts: &[Attempt]) -> impl Iterator<Item = Nanos> {
    let succeeded = attempts.iter().filter(|attempt| attempt.failure.is_none());
    succeeded.map(|attempt| attempt.span.end)
}

fn last_failure(attempts: &[Attempt]) -> &str {
    match attempts.iter().rev().find_map(|attempt| attempt.failure.as_ref()) {
        Some(Failure::NoResponse(text) | Failure::Response(text)) => text,
        None => "no response",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Nanos = 1_000_000_000;

    /// A fault of 20 s, with 100 attempts of each kind in a second.
    fn example(change: impl FnOnce(&mut Observations)) -> Observations {
        let attempt = |at: Nanos| Attempt {
            span: at * S / 100..(at + 1) * S / 100,
            failure: None,
        };
        let attempts: Vec<Attempt> = (0..2000).map(attempt).collect();
        let mut seen = Observations {
            fault: "few-files",
            node: 1,
            span: 0..20 * S,
            took_hold: true,
            on_new_connections: attempts.clone(),
            on_kept_connections: attempts.clone(),
            writes: attempts.clone(),
            verdicts: attempts,
            memory: vec![(1, Some(MEMORY_MAX_BYTES)); 100],
        };
        change(&mut seen);
        seen
    }

    fn on_calm_machine(change: impl FnOnce(&mut Observations)) -> Findings {
        check(&[example(|_| {}), example(change)], &Stalls::default()).0
    }

    fn refuse(attempts: &mut [Attempt]) {
        for attempt in attempts {
            attempt.failure = Some(Failure::Response("503".into()));
        }
    }

    #[test]
    fn the_first_ten_seconds_and_one_request_in_a_thousand_may_fail() {
        let findings = on_calm_machine(|seen| {
            refuse(&mut seen.on_new_connections[..1001]);
            refuse(&mut seen.writes[..900]);
            refuse(&mut seen.verdicts[..900]);
        });
        assert!(findings.is_clean() && findings.checked == 10, "{findings:?}");
    }

    #[test]
    fn each_violation_is_found() {
        let finds =
            |text: &str, change: fn(&mut Observations)| on_calm_machine(change).assert_violations(&[text]);
        finds("2 of 1000", |seen| refuse(&mut seen.on_new_connections[..1002]));
        finds("2 of 1000", |seen| refuse(&mut seen.on_kept_connections[1998..]));
        finds("no write succeeded for 11.0 s", |seen| {
            refuse(&mut seen.writes[900..])
        });
        finds("no write succeeded for 12.0 s", |seen| {
            refuse(&mut seen.writes[100..1300])
        });
        finds("the cause for 11.0 s", |seen| refuse(&mut seen.verdicts[..1100]));
        finds("the cause for 20.0 s", |seen| refuse(&mut seen.verdicts));
        finds("node 2 used 257 MiB", |seen| {
            seen.memory.push((2, Some(257 << 20)))
        });
        finds("node 3 died", |seen| seen.memory.push((3, None)));
    }

    #[test]
    fn too_few_observations_or_a_fault_that_did_not_take_hold_do_not_pass() {
        let changes: [fn(&mut Observations); 6] = [
            |seen| seen.took_hold = false,
            |seen| seen.on_new_connections.truncate(1010),
            |seen| seen.on_kept_connections.clear(),
            |seen| seen.writes.clear(),
            |seen| seen.verdicts.clear(),
            |seen| seen.memory.truncate(1),
        ];
        for change in changes {
            let findings = on_calm_machine(change);
            assert!(
                findings.violations.is_empty() && !findings.is_clean(),
                "{findings:?}"
            );
        }
    }

    #[test]
    fn a_stall_explains_a_timeout_but_no_refusal() {
        let stalls = Stalls::default().and(Some(15 * S..16 * S));
        let with = |failure: Failure| {
            let mut seen = example(|_| {});
            for attempt in &mut seen.on_new_connections[1500..1600] {
                attempt.failure = Some(failure.clone());
            }
            check(&[seen], &stalls).0
        };
        assert!(with(Failure::NoResponse("timeout".into())).is_clean());
        with(Failure::Response("503".into())).assert_violations(&["100 of 1000"]);
    }

    #[test]
    fn what_a_stall_left_undecided_must_be_decided_another_time() {
        let stalls = Stalls::default().and(Some(S..3 * S));
        let late = || example(|seen| refuse(&mut seen.verdicts[..1200]));
        let alone = check(&[late()], &stalls).0;
        assert!(alone.violations.is_empty() && !alone.is_clean(), "{alone:?}");
        assert!(check(&[late(), example(|_| {})], &stalls).0.is_clean());
    }
}
