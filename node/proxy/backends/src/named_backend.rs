//! Connects to a backend whose address came from DNS, so that the outcome counts as evidence about its name.
//!
//! The proxy does not race addresses, because each attempt is logged, pooled and judged under one address. Instead, an
//! attempt that hangs gives way to a retry as soon as its name has a better address.

use crate::upstream::Upstream;
use std::{future::pending, io, net::SocketAddr, sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};
use troop_client::{Connector, Egress, Host, SLOW_CONNECT};
use troop_dns::Mark;

/// How often a hanging attempt looks for a better address.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How long a failed attempt waits until its upstream has the new addresses of the name. A task applies them at once,
/// unless the control runtime is busy.
const UPSTREAM_UPDATE_WAIT: Duration = Duration::from_millis(500);

#[derive(Clone, Copy)]
pub struct NamedBackend<'a> {
    pub name: &'a str,
    pub address: SocketAddr,
    /// The upstream that has the name as a target, or `None` if the name is the host of a service.
    pub upstream: Option<&'a Upstream>,
}

impl NamedBackend<'_> {
    /// Awaits a connection to the backend. If a retry will follow a failure, the attempt may end early with
    /// [`io::ErrorKind::TimedOut`].
    pub async fn connect<S>(
        self,
        connector: &Arc<Connector>,
        is_retried: bool,
        connecting: impl Future<Output = io::Result<S>>,
    ) -> io::Result<S> {
        let host = Host {
            name: self.name,
            egress: self.upstream.map_or(Egress::Any, |upstream| upstream.egress),
        };
        let superseded = async {
            if !is_retried {
                pending::<()>().await;
            }
            sleep(SLOW_CONNECT).await;
            while !self.has_better_address(connector) {
                sleep(CHECK_INTERVAL).await;
            }
        };
        let error = tokio::select! {
            biased;
            result = connector.attempt(host, self.address, connecting) => match result {
                Ok(stream) => return Ok(stream),
                Err(error) => error,
            },
            () = superseded => io::ErrorKind::TimedOut.into(),
        };
        if let Some(upstream) = self.upstream.filter(|_| is_retried)
            && let Some(last) = connector.resolver().last(self.name)
            && !last
                .usable_family(self.address.port())
                .iter()
                .any(|usable| usable.ip == self.address.ip())
        {
            _ = timeout(
                UPSTREAM_UPDATE_WAIT,
                upstream.wait_until_removed(self.name, self.address),
            )
            .await;
        }
        Err(error)
    }

    /// Whether a retry would have an address of the same name that has not failed, while this one has or is gone.
    fn has_better_address(&self, connector: &Connector) -> bool {
        let Some(last) = connector.resolver().last(self.name) else {
            return false;
        };
        let port = self.address.port();
        let usable = Vec::from_iter(last.usable(port).iter().map(|address| address.at(port)));
        let is_better = |address: &SocketAddr| {
            last.mark_of(*address) != Some(Mark::Failed)
                && self.upstream.is_none_or(|upstream| upstream.is_up_at(*address))
        };
        !usable.contains(&self.address) && usable.iter().any(is_better)
    }
}
