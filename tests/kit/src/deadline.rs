//! Polling for a condition with a deadline. After the deadline, the error is the last state that was seen.

#![allow(clippy::disallowed_methods, reason = "the test needs the date of the machine")]

use std::{
    fmt::Display,
    fs,
    path::Path,
    thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

/// Long enough for a machine that runs all tests at once.
pub const DEADLINE: Duration = Duration::from_secs(120);
/// A check is often a request, and the node needs the processor too.
pub const LOOK_INTERVAL: Duration = Duration::from_millis(20);
/// The pause grows to this, by a tenth of the time that has passed.
const LOOK_INTERVAL_MAX: Duration = Duration::from_millis(200);

/// Repeats `look` until it succeeds. After the deadline, returns the last error.
pub fn try_within<T, E>(within: Duration, mut look: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    let began = Instant::now();
    loop {
        match look() {
            Ok(seen) => return Ok(seen),
            Err(seen) if began.elapsed() >= within => return Err(seen),
            Err(_) => thread::sleep((began.elapsed() / 10).clamp(LOOK_INTERVAL, LOOK_INTERVAL_MAX)),
        }
    }
}

/// Like [`try_within`], but panics with `what` and the last error.
#[track_caller]
pub fn eventually<T, E: Display>(within: Duration, what: &str, look: impl FnMut() -> Result<T, E>) -> T {
    match try_within(within, look) {
        Ok(seen) => seen,
        Err(seen) => panic!("not within {within:?}: {what}; last seen: {seen}"),
    }
}

/// Waits for the next period if this one ends within [`DEADLINE`], as a minute always does. Counters for an hour or a
/// day begin anew then (UTC).
pub fn wait_for_time_left(period: Duration) {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("a time after 1970");
    let left = period.as_secs() - now.as_secs() % period.as_secs();
    if left < DEADLINE.as_secs() {
        thread::sleep(Duration::from_secs(left));
    }
}

/// The lines of a file, once it has at least `count`. One that is being written does not count yet.
#[track_caller]
pub fn lines(path: &Path, count: usize) -> Vec<String> {
    eventually(DEADLINE, &format!("{} has {count} lines", path.display()), || {
        let text = fs::read_to_string(path).unwrap_or_default();
        let ended = text
            .split_inclusive('\n')
            .filter_map(|line| line.strip_suffix('\n'));
        let lines: Vec<String> = ended.map(str::to_owned).collect();
        if lines.len() >= count {
            Ok(lines)
        } else {
            Err(text)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_success_is_returned_at_once() {
        let mut looks = 0;
        let seen = try_within(DEADLINE, || {
            looks += 1;
            if looks == 3 { Ok(looks) } else { Err(looks) }
        });
        assert_eq!(seen, Ok(3));
    }

    #[test]
    #[should_panic(expected = "the cake is done; last seen: raw")]
    fn the_last_error_is_returned_at_the_deadline() {
        eventually(Duration::ZERO, "the cake is done", || Err::<(), _>("raw"));
    }
}
