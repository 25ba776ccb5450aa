//! Checkers: each verifies one guarantee against the recorded histories. A checker that cannot decide reports
//! that; an undecided result never counts as clean.

pub mod content;
pub mod events;
pub mod growth;
pub mod guards;
pub mod health;
pub mod isolation;
pub mod order;
pub mod restored;
pub mod revisions;
pub mod rollbacks;
pub mod rollouts;
pub mod set_full;
pub mod wgl;

use crate::history::Nanos;

/// A guarantee that was not kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub checker: &'static str,
    /// The object concerned.
    pub subject: String,
    pub text: String,
    /// Time since the start of the run; 0 if unknown.
    pub at: Nanos,
}

/// Something that a checker could not decide.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unknown {
    pub checker: &'static str,
    pub subject: String,
    pub text: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// Number of checked items. If it is 0, the checker proves nothing.
    pub checked: u64,
    pub violations: Vec<Violation>,
    pub unknowns: Vec<Unknown>,
}

impl Findings {
    pub fn is_clean(&self) -> bool {
        self.violations.is_empty() && self.unknowns.is_empty()
    }

    pub fn add(&mut self, other: Findings) {
        self.checked += other.checked;
        self.violations.extend(other.violations);
        self.unknowns.extend(other.unknowns);
    }

    pub fn violated(
        &mut self,
        checker: &'static str,
        subject: impl Into<String>,
        at: Nanos,
        text: impl Into<String>,
    ) {
        self.violations.push(Violation {
            checker,
            subject: subject.into(),
            text: text.into(),
            at,
        });
    }

    pub fn undecided(&mut self, checker: &'static str, subject: impl Into<String>, text: impl Into<String>) {
        self.unknowns.push(Unknown {
            checker,
            subject: subject.into(),
            text: text.into(),
        });
    }

    /// Expects one violation for each of these parts of texts, in this order.
    #[cfg(test)]
    #[track_caller]
    fn assert_violations(&self, expected: &[&str]) {
        let texts: Vec<_> = self.violations.iter().map(|violation| &violation.text).collect();
        assert_eq!(texts.len(), expected.len(), "{texts:?}");
        for (text, part) in texts.iter().zip(expected) {
            assert!(text.contains(part), "{text} does not contain {part}");
        }
    }
}
