//! Refuses a node that runs a release before 0.6.0.
//!
//! Releases after 0.6.0 mark their responses, so the check costs them no request. A server without that mark is asked
//! once for an endpoint that came with 0.6.0.

use crate::args::Target;
use crate::error::CommandError;
use crate::http::{Request, ask};

/// A node of 0.6.0 rejects this request for its missing question, whatever the caller's role, and without a quorum.
const SINCE_0_6_0: &str = "/troop/lookup";
/// The Admin API of every release has this path, and neither Kong nor another port of a node has it.
pub(crate) const HEALTH_PATH: &str = "/troop/health";

impl Target {
    /// Fails if the node runs a release before 0.6.0. `names_level` says that a response of the node had the mark of
    /// the later releases. A node that does not respond passes, and the command's own requests report that.
    pub(crate) fn check_release(&self, names_level: bool) -> Result<(), CommandError> {
        let is_old = self
            .addresses
            .is_old
            .get_or_init(|| !names_level && self.is_found_old());
        if *is_old {
            return Err(CommandError::OldNode {
                address: self.admin().clone(),
            });
        }
        Ok(())
    }

    /// Returns whether the node runs a release after 0.6.0. Fails if it runs one before.
    pub(crate) fn is_after_0_6_0(&self) -> Result<bool, CommandError> {
        let response = self.ask(get(SINCE_0_6_0))?;
        Ok(response.names_level)
    }

    fn is_found_old(&self) -> bool {
        let has = |path| {
            let response = ask(self.admin(), &self.tls_args, get(path), self.timeout).ok()?;
            Some(response.status != 404)
        };
        has(SINCE_0_6_0) == Some(false) && has(HEALTH_PATH) == Some(true)
    }
}

fn get(path: &str) -> Request<'_> {
    Request {
        method: "GET",
        path,
        body: None,
        comment: None,
    }
}
