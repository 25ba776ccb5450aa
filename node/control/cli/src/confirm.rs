//! Confirmation prompts for changes that are destructive or would break requests. In a non-interactive session, there
//! is no prompt. A command that names what it changes then proceeds, and `consent.rs` has the rule for files.

use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use crate::error::CommandError;

/// Whether stdin, stdout and stderr are all terminals.
static IS_ATTENDED: AtomicBool = AtomicBool::new(false);
/// Whether stdin and stdout are terminals and the variable `CI` is not set. Some CI systems give their jobs a terminal.
static IS_INTERACTIVE: AtomicBool = AtomicBool::new(false);

/// Detects whether the session is interactive. Only the real binary calls this, so that tests that run in a terminal
/// never prompt.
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

/// Returns whether [`confirm`] would ask.
pub(crate) fn is_attended() -> bool {
    IS_ATTENDED.load(Ordering::Relaxed)
}

/// Asks for confirmation, and fails unless the user answers yes. Without a terminal, it succeeds without asking.
pub(crate) fn confirm(question: &str, errors: &mut dyn Write) -> Result<(), CommandError> {
    if !is_attended() {
        return Ok(());
    }
    ask(question, errors)
}

/// Prints a yes/no question, and fails unless the user answers yes.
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
