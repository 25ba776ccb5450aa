//! The text of an error with all its causes.

use std::error::Error;

/// Joins the messages with colons. A cause is left out if an earlier message quotes it already.
pub fn with_causes(error: &dyn Error) -> String {
    let causes = std::iter::successors(error.source(), |&cause| cause.source());
    causes.fold(error.to_string(), |text, cause| match cause.to_string() {
        message if text.contains(&message) => text,
        message => format!("{text}: {message}"),
    })
}
