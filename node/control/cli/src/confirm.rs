//! Asks before a change that destroys much or harms requests, if a person is there. Otherwise nothing is asked and the
//! change is made.

use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use crate::error::CommandError;

/// Whether input, output and errors are all a terminal.
static IS_ATTENDED: AtomicBool = AtomicBool::new(false);
/// Whether input and output are a terminal, and `CI` is not set. Some pipelines give their jobs a terminal.
static IS_INTERACTIVE: AtomicBool = AtomicBool::new(false);

/// Called by the program only, so that tests in a terminal are not asked.
pub(crate) fn detect_terminal() {
    let has_terminal = io::stdin().is_terminal() && io::stdout().is_terminal();
    IS_ATTENDED.store(has_terminal && io::stderr().is_terminal(), Ordering::Relaxed);
    IS_INTERACTIVE.store(
        has_terminal && std::env::var_os("CI").is_none(),
        Ordering::Relaxed,
    );
}

pub(crate) fn is_interactive() -> bool {
    IS_INTERACTIVE.load(Ordering::Relaxed)
}

/// Fails unless the answer is yes, or nobody is there.
pub(crate) fn confirm(question: &str, errors: &mut dyn Write) -> Result<(), CommandError> {
    if !IS_ATTENDED.load(Ordering::Relaxed) {
        return Ok(());
    }
    ask(question, errors)
}

/// Fails unless the answer is yes.
pub(crate) fn ask(question: &str, terminal: &mut dyn Write) -> Result<(), CommandError> {
    terminal.write_all(format!("{question} [y/N] ").as_bytes())?;
    terminal.flush()?;
    let mut answer = String::new();
    let is_read = io::stdin().read_line(&mut answer).is_ok();
    if is_read && matches!(answer.trim(), "y" | "Y" | "yes") {
        return Ok(());
    }
    Err(CommandError::Inapplicable(
        "not confirmed (--yes leaves out the question)".to_owned(),
    ))
}
