//! Retries a request after a connection error or a 5xx response, so that a leader election does not abort a long
//! import.

use crate::{error::CommandError, http::Response};
use std::{thread, time::Duration};
use troop_stdx::Backoff;

/// The maximum number of attempts for a request. A leader election is normally over after two attempts.
const ATTEMPTS_MAX: u32 = 6;

/// The delay before the first retry. It doubles for each further retry.
const FIRST_PAUSE: Duration = Duration::from_millis(200);

/// Calls `attempt` with the numbers 1, 2 and so on, until it returns a result that a retry would not change. After
/// `ATTEMPTS_MAX` calls, the last result is returned.
pub(super) fn with_retries(
    mut attempt: impl FnMut(u32) -> Result<Response, CommandError>,
) -> Result<Response, CommandError> {
    let mut backoff = Backoff::new(FIRST_PAUSE, Duration::MAX);
    for number in 1..ATTEMPTS_MAX {
        match attempt(number) {
            Ok(response) if response.status < 500 => return Ok(response),
            Err(error @ CommandError::OutOfTime) => return Err(error),
            // No jitter is applied, because the pauses together must outlast an election.
            Ok(_) | Err(_) => thread::sleep(backoff.next_delay(u64::MAX)),
        }
    }
    attempt(ATTEMPTS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(status: u16) -> Response {
        Response {
            guard: None,
            names_level: false,
            status,
            body: Vec::new(),
            warnings: Vec::new(),
            etag: None,
        }
    }

    #[test]
    fn only_what_may_be_answered_later_is_repeated() {
        let check = |statuses: &[u16], expected: u16| {
            let mut numbers = Vec::new();
            let answer = with_retries(|number| {
                numbers.push(number);
                Ok(response(statuses[number as usize - 1]))
            });
            assert_eq!(answer.unwrap().status, expected);
            assert_eq!(numbers.len(), statuses.len(), "{statuses:?}");
        };
        check(&[404], 404);
        check(&[503, 504, 201], 201);
        let mut attempts = 0;
        let ended = with_retries(|_| {
            attempts += 1;
            Err(CommandError::OutOfTime)
        });
        assert!(matches!(ended, Err(CommandError::OutOfTime)) && attempts == 1);
    }
}
