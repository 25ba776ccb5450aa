//! How an HTTP client reaches a server: directly, through its own proxy, or through the node's forward proxy. The egress
//! policy holds on each of these routes.

use crate::{
    connect::{connect_any, connect_tcp},
    egress::Egress,
    forward_proxy::{ProviderRoute, provider_route},
    http_proxy::{HttpProxy, Proxies, authority},
    names::{has_own_name_servers, resolve, resolve_with_system},
    reuse::Peer,
};
use std::{io, time::Duration};
use tokio::{net::TcpStream, time::timeout};

/// How long a restricted client with its own proxy looks up its server. Often only the proxy can resolve that name.
const CHECK_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Server {
    pub host: String,
    pub port: u16,
    pub tls: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Routing {
    /// The client's own proxies, which take precedence over the node's.
    pub proxies: Proxies,
    /// Whether the servers are outside providers, to which the node's forward proxy applies.
    pub calls_provider: bool,
    /// Whether host names are resolved by the machine's name servers, even if the node's settings name others.
    pub uses_system_resolver: bool,
    pub egress: Egress,
}

impl Routing {
    pub fn direct() -> Self {
        Routing {
            proxies: Proxies::default(),
            calls_provider: false,
            uses_system_resolver: false,
            egress: Egress::current(),
        }
    }

    pub fn route(&self, server: &Server) -> ProviderRoute<'_> {
        match self.proxies.for_scheme(server.tls) {
            Some(own) => ProviderRoute::Through(own),
            None if self.calls_provider => provider_route(&server.host, server.port, server.tls),
            None => ProviderRoute::Direct,
        }
    }

    /// Returns the proxy that reads and forwards the requests for `server`, as opposed to opening a tunnel.
    pub fn relay(&self, server: &Server) -> Option<&HttpProxy> {
        match self.route(server) {
            ProviderRoute::Through(proxy)
                if !server.tls && (self.egress == Egress::Any || self.proxies.http.is_some()) =>
            {
                Some(proxy)
            }
            _ => None,
        }
    }

    /// Connects to `server`, or to the proxy for it. There is no [`Peer`] if the node's resolver was not used.
    pub async fn connect(&self, server: &Server) -> io::Result<(TcpStream, Option<Peer>)> {
        let (host, port) = (&*server.host, server.port);
        let ProviderRoute::Through(proxy) = self.route(server) else {
            return self.connect_host(host, port, self.egress).await;
        };
        let (mut target, mut proxy_egress) = (authority(host, port), self.egress);
        match (self.egress, self.proxies.for_scheme(server.tls)) {
            (Egress::Any, _) => {}
            // The node's proxy may run on this machine. It gets the checked address, because its own lookup could
            // have another result.
            (Egress::ExternalOnly, None) => {
                (target, proxy_egress) = (
                    resolve(host, port, self.egress).await?[0].to_string(),
                    Egress::Any,
                )
            }
            (Egress::ExternalOnly, Some(_)) => {
                if let Ok(Ok(addresses)) = timeout(CHECK_TIMEOUT, resolve(host, port, Egress::Any)).await {
                    addresses
                        .into_iter()
                        .try_for_each(|address| self.egress.allowed(vec![address]).map(drop))?;
                }
            }
        }
        let connected = self.connect_host(&proxy.host, proxy.port, proxy_egress).await;
        let of_proxy =
            |error: io::Error| io::Error::new(error.kind(), format!("the proxy {}: {error}", proxy.host));
        let (mut stream, peer) = connected.map_err(of_proxy)?;
        if self.relay(server).is_none() {
            proxy.tunnel(&mut stream, &target).await?;
        }
        Ok((stream, peer))
    }

    async fn connect_host(
        &self,
        host: &str,
        port: u16,
        egress: Egress,
    ) -> io::Result<(TcpStream, Option<Peer>)> {
        if self.uses_system_resolver && has_own_name_servers() {
            return Ok((
                connect_any(&resolve_with_system(host, port, egress).await?).await?,
                None,
            ));
        }
        connect_tcp(host, port, egress)
            .await
            .map(|(stream, peer)| (stream, Some(peer)))
    }
}
