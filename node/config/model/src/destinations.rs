//! Finds the servers that a host stands for after upstreams are resolved, and the services and routes that lead to a server.

use crate::{entities::Plugin, model::Model, servers::Server};
use std::collections::BTreeSet;
use troop_entities::ServiceRecord;
use troop_schema::Meaning;
use uuid::Uuid;

impl Model {
    /// Returns the targets with a weight if `host` names an upstream, and otherwise the server with this host and port.
    pub fn servers_of(&self, host: &str, port: u16) -> BTreeSet<Server> {
        let Some(upstream) = self.find("upstreams", host) else {
            return BTreeSet::from([Server::new(host, port)]);
        };
        let targets = self.targets_of(upstream).filter(|(_, target)| target.weight > 0);
        targets
            .map(|(_, target)| Server::of_target(&target.target))
            .collect()
    }

    /// Returns the servers to which a plugin can send the requests of `service`, or `None` if a template chooses them.
    pub fn rerouted_servers(
        &self,
        plugin: &Plugin,
        service: Option<&ServiceRecord>,
    ) -> Option<BTreeSet<Server>> {
        let mut hosts = plugin.texts(Meaning::Upstream);
        hosts.extend(
            service
                .filter(|_| hosts.is_empty())
                .map(|service| service.host.clone()),
        );
        let port = match plugin.values(Meaning::Port).pop() {
            Some(port) => port
                .as_str()
                .map_or_else(|| port.to_string(), str::to_owned)
                .parse()
                .ok()?,
            None => service.map_or(80, |service| service.port),
        };
        let is_literal = hosts.iter().all(|host| !host.contains("$("));
        is_literal.then(|| {
            hosts
                .iter()
                .flat_map(|host| self.servers_of(host, port))
                .collect()
        })
    }

    /// Returns the services that have the server as their address, or as a target of their upstream.
    pub fn services_at<'m>(&'m self, server: &'m Server) -> impl Iterator<Item = Uuid> {
        self.with_address(server).flat_map(move |id| {
            let is_at =
                |service: &&ServiceRecord| self.servers_of(&service.host, service.port).contains(server);
            let target = self
                .target(id)
                .filter(|target| Server::of_target(&target.target) == *server);
            let referrers = target
                .into_iter()
                .flat_map(|target| self.referrers_of(("upstreams", target.upstream.id)));
            let of_upstream = referrers
                .filter(|(entity, _)| *entity == "services")
                .map(|(_, id)| id);
            self.service(id)
                .filter(is_at)
                .map(|_| id)
                .into_iter()
                .chain(of_upstream)
        })
    }

    /// Returns the routes that may lead to the server, through their services or their plugins. A route may be listed twice.
    pub fn routes_to<'m>(&'m self, server: &'m Server) -> impl Iterator<Item = Uuid> {
        let of_services = self
            .services_at(server)
            .flat_map(|id| self.referrers_of(("services", id)));
        let plugins = self
            .rerouting_plugins()
            .filter(|plugin| self.may_reroute_to(plugin, server));
        let of_plugins = plugins.flat_map(|plugin| {
            let affected = self.routes_affected_by([("plugins", plugin.id)]);
            let all = affected.is_all.then(|| self.ids("routes")).into_iter().flatten();
            affected.routes.into_iter().chain(all)
        });
        of_services.map(|(_, id)| id).chain(of_plugins)
    }

    /// Returns whether the plugin sends requests to the server, given a suitable service.
    fn may_reroute_to(&self, plugin: &Plugin, server: &Server) -> bool {
        let service = ServiceRecord {
            host: server.host().to_owned(),
            port: server.port(),
            ..ServiceRecord::default()
        };
        let has_values = [Meaning::Upstream, Meaning::Port]
            .into_iter()
            .any(|one| !plugin.values(one).is_empty());
        let rerouted = self
            .rerouted_servers(plugin, Some(&service))
            .filter(|_| has_values);
        rerouted.is_some_and(|servers| servers.contains(server))
            || plugin.urls().iter().any(|(one, _)| one == server)
    }
}
