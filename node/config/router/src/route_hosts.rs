//! The hosts that a route names, as names for which its service may show a certificate. A client chooses the `Host`
//! header, so a certificate for that name proves something only if the configuration has the name too.

use crate::{
    host::{HostPattern, HostRule},
    spec::RouteSpec,
};
use std::sync::Arc;
use troop_expression::Flavor;

#[derive(Clone, Debug)]
pub struct RouteHosts(Arc<[HostRule]>);

impl RouteHosts {
    /// Takes the hosts from a route's `hosts`, or from its expression.
    pub fn for_route(spec: &RouteSpec) -> Self {
        RouteHosts(Arc::clone(&spec.hosts))
    }

    /// Takes the hosts from the `snis` of a stream route.
    pub fn from_names(names: &[String]) -> Self {
        let parse = |name: &String| HostRule::parse(name, Flavor::TraditionalCompatible);
        RouteHosts(names.iter().map(parse).collect())
    }

    /// Returns the name that a certificate must have to stand for `host`, which has no port. That is the host itself if
    /// the route lists it. If the route only has a wildcard for it, the certificate needs that wildcard, because the
    /// client has chosen the rest of the name.
    pub fn certificate_name(&self, host: &str) -> Option<String> {
        let host = host.to_ascii_lowercase();
        let mut wildcard = None;
        for rule in self.0.iter() {
            match &rule.pattern {
                HostPattern::Exact(name) if **name == host => return Some(host),
                HostPattern::Suffix(suffix) if suffix.starts_with('.') && host.ends_with(&**suffix) => {
                    wildcard = wildcard
                        .filter(|known: &&str| known.len() > suffix.len())
                        .or(Some(&**suffix));
                }
                _ => {}
            }
        }
        wildcard.map(|suffix| format!("*{suffix}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_a_certificate_name_comes_from_the_client() {
        let names = ["*.b.a.test", "*.a.test", "www.a.test:8443", "shop.*"].map(str::to_owned);
        let hosts = RouteHosts::from_names(&names);
        for (host, name) in [
            ("WWW.a.test", Some("www.a.test")),
            ("x.a.test", Some("*.a.test")),
            ("x.b.a.test", Some("*.b.a.test")),
            ("shop.other.test", None),
            ("a.test", None),
        ] {
            assert_eq!(hosts.certificate_name(host).as_deref(), name, "{host}");
        }
    }
}
