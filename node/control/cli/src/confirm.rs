//! Asks before a change that destroys much, if a person is there: input, output and errors are all a terminal. Otherwise
//! nothing is asked and the change is made.

use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use crate::error::CommandError;

static IS_ATTENDED: AtomicBool = AtomicBool::new(false);

/// Called by the program only, so that tests in a terminal are not asked.
pub(crate) fn detect_terminal() {
    let is_attended = io::stdin().is_terminal() && io::stdout().is_terminal() && io::stderr().is_terminal();
    IS_ATTENDED.store(is_attended, Ordering::Relaxed);
}

/// Fails unless the answer is yes, or nobody is there.
pub(crate) fn confirm(question: &str, errors: &mut dyn Write) -> Result<(), CommandError> {
    if !IS_ATTENDED.load(Ordering::Relaxed) {
        return Ok(());
    }
    errors.write_all(format!("{question} [y/N] ").as_bytes())?;
    errors.flush()?;
    let mut answer = String::new();
    let is_read = io::stdin().read_line(&mut answer).is_ok();
    if is_read && matches!(answer.trim(), "y" | "Y" | "yes") {
        return Ok(());
    }
    Err(CommandError::Inapplicable(
        "not confirmed (--yes leaves out the question)".to_owned(),
    ))
}
