//! Who makes a change, and why. The history keeps both with the change. A comment is one line of text.

use crate::guards::GuardRequest;

/// Each change has one, and it must fit into a log entry beside the change.
const COMMENT_MAX_BYTES: usize = 1_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Author {
    pub actor: String,
    pub comment: Option<String>,
    /// When the cluster is to undo the change.
    pub guard: Option<GuardRequest>,
    /// The change passes every check, and nothing is written.
    pub is_dry_run: bool,
    /// troop makes the change for itself, and not on behalf of a role.
    pub is_internal: bool,
}

impl Author {
    /// Somebody whose change is checked against the role of the [`Writer`](crate::Writer).
    pub fn new(actor: impl Into<String>, comment: Option<String>) -> Self {
        Author {
            actor: actor.into(),
            comment,
            guard: None,
            is_dry_run: false,
            is_internal: false,
        }
    }

    /// A part of troop: the Kubernetes controller, a plugin, or the removal of expired entities.
    pub fn troop(actor: impl Into<String>) -> Self {
        Author {
            is_internal: true,
            ..Author::new(actor, None)
        }
    }

    pub fn rolls_out(&self) -> bool {
        self.guard.as_ref().is_some_and(|guard| guard.rollout.is_some())
    }

    /// A comment without the spaces around it; an empty one is none. Control characters are refused, because
    /// they would reach the terminals of those who read the history. An error says what was expected.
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
