//! Errors and warnings about declarative files.

use std::fmt::Display;
use std::io::Write;
use std::path::Path;

use crate::error::CommandError;

pub(super) fn unusable(path: &Path, reason: &str) -> CommandError {
    CommandError::File {
        path: path.display().to_string(),
        reason: reason.to_owned(),
    }
}

pub(super) fn warn(warnings: &[impl Display], errors: &mut dyn Write) -> Result<(), CommandError> {
    for warning in warnings {
        writeln!(errors, "troop: warning: {warning}")?;
    }
    Ok(())
}
