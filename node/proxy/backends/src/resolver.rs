//! Finds the addresses of host names for all workers: in the node's table of discovered endpoints, among the built-in
//! servers, or in DNS.

mod echo;

use crate::{resolver::echo::Echo, shortage};
use futures_util::future::BoxFuture;
use std::{io, net::SocketAddr, sync::Arc};
use tokio::runtime::Handle;
use troop_client::{Connector, connect_address};
use troop_dns::{AddressOrigin, DnsOptions, Machine, NameError, ResolvedAddress};
use troop_endpoints::{EndpointName, EndpointTable};
use troop_plugin_api::HostNames;

pub struct Resolver {
    /// The table that resolves the names which [`EndpointName`] accepts. Such names must not be passed to `dns`.
    pub endpoints: Arc<EndpointTable>,
    pub dns: Arc<troop_dns::Resolver>,
    pub connector: Arc<Connector>,
}

impl Resolver {
    /// Creates a resolver whose lookups run on the runtime `control`.
    pub fn new(control: Handle, options: &DnsOptions, endpoints: Arc<EndpointTable>) -> Arc<Self> {
        let machine = Arc::new(NodeMachine {
            echo: Echo::new(control.clone()),
        });
        let dns = troop_dns::Resolver::new(control, options, machine);
        let connector = Connector::new(Arc::clone(&dns), connect_address);
        Arc::new(Resolver {
            endpoints,
            dns,
            connector,
        })
    }

    /// Makes every client in this process use this resolver and its connector. Call this before the first configuration
    /// is loaded, because plugins connect at that point.
    pub fn serve_process(self: &Arc<Self>) {
        let this = Arc::clone(self);
        troop_client::set_connector(Arc::clone(&self.connector), move |name, port| {
            this.endpoints_of(name, port)
        });
    }

    /// Returns the discovered endpoints that `name` stands for, or `None` if it is an ordinary DNS name.
    fn endpoints_of(&self, name: &str, port: u16) -> Option<Vec<SocketAddr>> {
        let (name, sets) = (EndpointName::parse(name)?, self.endpoints.sets());
        let found = sets.port(name, port);
        let first =
            found.and_then(|found| found.next_untried(port, &[], self.endpoints.zone.place_for(found)));
        let all = found.into_iter().flat_map(|found| found.addresses(port));
        Some(
            first
                .into_iter()
                .chain(all.filter(|other| Some(*other) != first))
                .collect(),
        )
    }
}

/// The real machine, together with the built-in echo service.
struct NodeMachine {
    echo: Arc<Echo>,
}

impl Machine for NodeMachine {
    fn built_in(&self, name: &str) -> Option<ResolvedAddress> {
        echo::is_host(name).then(|| ResolvedAddress {
            ip: echo::IP,
            origin: AddressOrigin::BuiltIn(self.echo.clone()),
        })
    }

    fn is_shortage(&self, error: &io::Error) -> bool {
        shortage::detect(error, None)
    }
}

/// The resolver as plugins see it.
pub struct PluginNames(pub Arc<Resolver>);

impl HostNames for PluginNames {
    fn resolve(&self, name: &str, port: u16) -> BoxFuture<'static, Result<Vec<SocketAddr>, String>> {
        let (resolver, name) = (Arc::clone(&self.0), name.to_owned());
        Box::pin(async move {
            if let Some(addresses) = resolver.endpoints_of(&name, port) {
                return Ok(addresses);
            }
            match resolver.dns.resolve(&name).await.candidates(port) {
                Err(NameError::NotFound) => Ok(Vec::new()),
                found => found.map_err(|error| error.to_string()),
            }
        })
    }
}

#[cfg(test)]
pub(crate) mod tests;
