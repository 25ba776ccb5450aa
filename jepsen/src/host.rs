//! The addresses of a node, and perhaps its network namespace.

use anyhow::{Context as _, Result};
use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener},
    path::Path,
    process::Command,
};

const PORTS_PER_HOST: usize = 6;

#[derive(Clone, Debug)]
pub struct Host {
    pub proxy: SocketAddr,
    /// The node opens this port and that of the console only in runs that use them.
    pub proxy_tls: SocketAddr,
    pub console: SocketAddr,
    pub admin: SocketAddr,
    pub status: SocketAddr,
    pub peer: SocketAddr,
    pub namespace: Option<String>,
}

impl Host {
    /// Hosts on the shared loopback, with free ports.
    pub fn on_loopback(count: usize) -> Result<Vec<Host>> {
        let free = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("a free port");
        // All ports are held until all are found, so that none is returned twice.
        let listeners = (0..count * PORTS_PER_HOST)
            .map(|_| free())
            .collect::<Result<Vec<_>>>()?;
        let addresses = listeners
            .iter()
            .map(|listener| listener.local_addr().context("an address"));
        let addresses = addresses.collect::<Result<Vec<_>>>()?;
        let host = |ports: &[SocketAddr]| Host {
            proxy: ports[0],
            admin: ports[1],
            status: ports[2],
            peer: ports[3],
            proxy_tls: ports[4],
            console: ports[5],
            namespace: None,
        };
        let (of_hosts, _) = addresses.as_chunks::<PORTS_PER_HOST>();
        Ok(of_hosts.iter().map(|ports| host(ports)).collect())
    }

    /// A host with its own address and namespace, where every port is free.
    pub fn in_namespace(address: IpAddr, namespace: String) -> Host {
        let at = |port| SocketAddr::new(address, port);
        Host {
            proxy: at(8000),
            admin: at(8001),
            status: at(8007),
            peer: at(7443),
            proxy_tls: at(8443),
            console: at(8002),
            namespace: Some(namespace),
        }
    }

    /// Another address for the peer port.
    pub fn another_peer_address(&self) -> Result<SocketAddr> {
        if self.namespace.is_some() {
            // Every port is free in the namespace.
            return Ok(SocketAddr::new(self.peer.ip(), self.peer.port() + 1));
        }
        let listener = TcpListener::bind((self.peer.ip(), 0)).context("a free port")?;
        listener.local_addr().context("an address")
    }

    /// A command on this host. It dies with the thread that starts it.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = match &self.namespace {
            Some(namespace) => {
                let mut command = Command::new("ip");
                command.args(["netns", "exec", namespace, "setpriv"]);
                command
            }
            None => Command::new("setpriv"),
        };
        command.args(["--pdeathsig", "KILL", "--"]).arg(program);
        command
    }
}
