//! Where answers come from: the hosts file, the name servers and the search domains. The machine's files are followed by
//! their paths, because DHCP clients, VPNs and container runtimes rewrite them while the node runs.

use crate::{
    machine::{Files, Machine},
    options::DnsOptions,
    resolv_conf,
    servers::Servers,
};
use hickory_resolver::{
    Hosts,
    config::{ResolverConfig, ResolverOpts},
    proto::{
        op::Query,
        rr::{Name, RecordType},
    },
};
use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tokio::{runtime::Handle, sync::watch, time::sleep};

/// How often the files are checked for changes. A check takes two system calls.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Changed files are used only if they stay the same for this long, because many programs rewrite them in place.
const SETTLE_TIME: Duration = Duration::from_millis(100);

const PORT: u16 = 53;

pub(crate) struct Sources {
    pub servers: Servers,
    search_domains: Vec<Name>,
    /// The `ndots` option. A name with at least this many dots is looked up as it is before the search domains are
    /// tried.
    dots: usize,
    hosts: Hosts,
}

impl Sources {
    /// Reads the machine's files, and reads them again after each change for as long as a receiver exists.
    pub fn follow(
        machine: Arc<dyn Machine>,
        options: DnsOptions,
        runtime: &Handle,
    ) -> watch::Receiver<Arc<Sources>> {
        let (version, files) = (machine.files_version(), machine.read_files());
        let (mut known, mut files) = (files.is_ok().then_some(version), files.unwrap_or_default());
        let (sender, receiver) = watch::channel(Sources::new(&files, &options, &*machine));
        runtime.spawn(async move {
            while !sender.is_closed() {
                sleep(CHECK_INTERVAL).await;
                let version = machine.files_version();
                if known == Some(version) {
                    continue;
                }
                let Ok(changed) = machine.read_files() else { continue };
                sleep(SETTLE_TIME).await;
                if machine.files_version() != version {
                    continue;
                }
                (known, files.hosts) = (Some(version), changed.hosts);
                // Network managers empty the file while a link is down. The previous servers are better than none.
                if resolv_conf::parse(&changed.resolv_conf, options.name_servers.is_empty()).is_ok() {
                    files.resolv_conf = changed.resolv_conf;
                }
                let sources = Sources::new(&files, &options, &*machine);
                tracing::info!(name_servers = ?sources.servers.addresses(), "resolv.conf or the hosts file has changed");
                sender.send_replace(sources);
            }
        });
        receiver
    }

    fn new(files: &Files, options: &DnsOptions, machine: &dyn Machine) -> Arc<Self> {
        let needs_servers = options.name_servers.is_empty();
        let (config, mut query_options) = resolv_conf::parse(&files.resolv_conf, needs_servers)
            .or_else(|error| {
                tracing::warn!(%error, "resolv.conf names no server; asking the one on this machine");
                resolv_conf::parse(&files.resolv_conf, false)
            })
            .unwrap_or_else(|_| (ResolverConfig::default(), ResolverOpts::default()));
        query_options.timeout = query_options.timeout.min(options.query_timeout);
        let servers: Vec<SocketAddr> = match needs_servers {
            true => config
                .name_servers()
                .iter()
                .map(|server| (server.ip, PORT).into())
                .collect(),
            false => options.name_servers.clone(),
        };
        let mut hosts = Hosts::default();
        // Reading from a string cannot fail, and invalid lines are skipped.
        _ = hosts.read_hosts_conf(files.hosts.as_bytes());
        let local_domain = config.domain().filter(|_| config.search().is_empty());
        Arc::new(Sources {
            search_domains: config.search().iter().chain(local_domain).cloned().collect(),
            dots: query_options.ndots,
            servers: Servers::new(&servers, &query_options, machine),
            hosts,
        })
    }

    /// Returns the addresses that are known without a query: those in the hosts file, or else the loopback addresses
    /// for a name under `localhost` (RFC 6761 §6.3).
    pub fn static_addresses(&self, name: &Name) -> Vec<IpAddr> {
        let mut addresses = Vec::new();
        for record_type in [RecordType::A, RecordType::AAAA] {
            if let Some(found) = self
                .hosts
                .lookup_static_host(&Query::query(name.clone(), record_type))
            {
                addresses.extend(found.answers().iter().filter_map(|record| record.data.ip_addr()));
            }
        }
        if addresses.is_empty() && name.is_localhost() {
            addresses = vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        }
        addresses
    }

    /// Returns the names to query: `name` itself, and `name` in each search domain. The plain name comes first if it
    /// has at least `ndots` dots, and last otherwise.
    pub fn complete_names(&self, name: &Name) -> Vec<Name> {
        let mut as_it_is = name.clone();
        as_it_is.set_fqdn(true);
        if name.is_fqdn() {
            return vec![as_it_is];
        }
        let domains = self.search_domains.iter();
        let mut names: Vec<Name> = domains
            .filter_map(|domain| name.clone().append_domain(domain).ok())
            .collect();
        let has_dots = usize::from(name.num_labels()) > self.dots;
        let at = if has_dots { 0 } else { names.len() };
        names.insert(at, as_it_is);
        names
    }
}
