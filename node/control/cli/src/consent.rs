//! What a file, a snapshot or an import may do only with its user's consent: open access, delete most entities, or make a change
//! whose effect on access could not be checked. The user consents with `--yes` or at a prompt. Without a terminal there is no
//! prompt, and the command changes nothing.

use std::io::Write;

use troop_api_types::impact::{FindingKind, Impact};

use crate::confirm;
use crate::error::CommandError;
use crate::exit;

/// The reasons why a change needs consent.
#[derive(Debug, Default)]
pub(crate) struct Concerns {
    /// What the change would open or lose. Each is a clause such as "the change deletes 5 of 6 entities".
    harms: Vec<String>,
    /// Why the effect on access could not be checked.
    unchecked: Option<String>,
    /// Whether a route loses a protection, so that the user may want to declare the route public.
    has_exposed_route: bool,
}

impl Concerns {
    pub(crate) fn from_impact(impact: &Impact) -> Self {
        let mut findings = impact.findings.iter();
        let opening = impact.opening();
        Concerns {
            has_exposed_route: opening.is_some()
                && findings
                    .any(|finding| finding.kind == FindingKind::LosesProtection && finding.route.is_some()),
            harms: Vec::from_iter(opening),
            unchecked: impact.access.is_none().then(|| {
                format!(
                    "the change could not be checked for what it opens ({})",
                    impact.summary
                )
            }),
        }
    }

    pub(crate) fn add(&mut self, harm: String) {
        self.harms.push(harm);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.harms.is_empty() && self.unchecked.is_none()
    }

    pub(crate) fn reasons(&self) -> Vec<String> {
        self.harms.iter().chain(&self.unchecked).cloned().collect()
    }

    /// Returns whether somebody can answer [`Concerns::ask`].
    pub(crate) fn can_ask() -> bool {
        confirm::is_attended() && confirm::is_interactive()
    }

    /// Fails unless the user consents at the prompt.
    pub(crate) fn ask(&self, errors: &mut dyn Write) -> Result<(), CommandError> {
        for reason in self.reasons() {
            writeln!(errors, "troop: warning: {}", troop_stdx::escaped(&reason))?;
        }
        confirm::ask("Go on?", errors)
    }

    /// Returns the error of a command that has no consent.
    pub(crate) fn refusal(&self) -> CommandError {
        CommandError::NoConsent {
            reason: self.reasons().join("; "),
            other_way: if self.has_exposed_route {
                ", or give each route that is public on purpose the tag troop-public"
            } else {
                ""
            },
            code: if self.harms.is_empty() {
                exit::UNKNOWN_IMPACT
            } else {
                exit::HARMFUL_IMPACT
            },
        }
    }
}
