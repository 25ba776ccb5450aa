//! The author of a change and the author's one-line comment. The history stores both with the change.

use crate::guards::GuardRequest;

/// The maximum length of a change's comment, which must fit into the Raft log entry together with the change.
const COMMENT_MAX_BYTES: usize = 1_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Author {
    pub actor: String,
    pub comment: Option<String>,
    /// Requests a guarded change, and holds the conditions under which the cluster undoes the change automatically.
    pub guard: Option<GuardRequest>,
    /// Whether this is a dry run, in which the change goes through every check but nothing is written.
    pub is_dry_run: bool,
    pub origin: Origin,
}

/// Whether a client or troop itself makes a change. Only the constructors of [`Author`] decide that. Troop may store
/// asterisks and change the entities of Kubernetes, but the rights of the writer's role apply to every author.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    is_internal: bool,
}

impl Author {
    /// Creates an external author, whose change is checked against the role of the [`Writer`](crate::Writer).
    pub fn new(actor: impl Into<String>, comment: Option<String>) -> Self {
        Author {
            actor: actor.into(),
            comment,
            guard: None,
            is_dry_run: false,
            origin: Origin { is_internal: false },
        }
    }

    /// Creates an internal author, such as the Kubernetes controller, a plugin, or the task that removes expired
    /// entities.
    pub fn troop(actor: impl Into<String>) -> Self {
        Author {
            origin: Origin { is_internal: true },
            ..Author::new(actor, None)
        }
    }

    pub(crate) fn is_internal(&self) -> bool {
        self.origin.is_internal
    }

    pub fn rolls_out(&self) -> bool {
        self.guard.as_ref().is_some_and(|guard| guard.rollout.is_some())
    }

    /// Validates and trims a comment. An empty comment gives `None`. Control characters are rejected, because they
    /// would reach the terminals of users who read the history. The error describes the expected format.
    pub fn parse_comment(text: &str) -> Result<Option<String>, String> {
        let text = text.trim();
        if text.chars().any(char::is_control) {
            return Err("one line of text".to_owned());
        }
        if text.len() > COMMENT_MAX_BYTES {
            return Err(format!("at most {COMMENT_MAX_BYTES} bytes"));
        }
        Ok(Some(text.to_owned()).filter(|text| !text.is_empty()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comment_is_one_line_of_text() {
        let comment = Author::parse_comment;
        assert_eq!(comment("  größer "), Ok(Some("größer".to_owned())));
        assert_eq!(comment(" "), Ok(None));
        assert!(comment("a\x1b[2Jb").is_err() && comment("a\nb").is_err());
        assert!(comment(&"x".repeat(COMMENT_MAX_BYTES + 1)).is_err());
    }
}
