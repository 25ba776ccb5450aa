//! Why a request and its attempts have failed, for its spans and for the steps of a test request.

use std::net::SocketAddr;
use troop_plugin_api::Attempt;
use troop_traffic::{Cause, ErrorKind};

#[derive(Clone, Debug, Default)]
pub struct Causes {
    /// If the gateway or a plugin has made the response.
    pub request: Option<ErrorKind>,
    /// In their order. An attempt that the client broke off has none.
    pub attempts: Vec<(SocketAddr, ErrorKind)>,
}

impl Causes {
    /// Why `attempts[at]` got no response.
    pub fn of_attempt(&self, attempts: &[Attempt], at: usize) -> Option<&ErrorKind> {
        let address = attempts.get(at).filter(|own| own.failed_as.is_some())?.address;
        let is_alike = |own: &&Attempt| own.address == address && own.failed_as.is_some();
        let earlier = attempts[..at].iter().filter(is_alike).count();
        let kinds = self
            .attempts
            .iter()
            .filter(|(own, _)| *own == address)
            .map(|(_, kind)| kind);
        kinds
            .filter(|kind| kind.cause != Cause::UpstreamStatus)
            .nth(earlier)
    }
}
