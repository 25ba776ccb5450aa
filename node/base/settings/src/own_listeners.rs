//! Which ports and addresses the entities `listeners` may take: what the settings allow, without the node's own ports.

use crate::{listen::Listen, stream_listen::StreamListen, table::Settings};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

/// The ports that the node takes itself, each with the name of its setting.
pub fn own_ports(settings: &Settings) -> BTreeMap<u16, &'static str> {
    let listens = [
        ("proxy_listen", &settings.proxy_listen),
        ("admin_listen", &settings.admin_listen),
        ("admin_gui_listen", &settings.admin_gui_listen),
        ("status_listen", &settings.status_listen),
    ];
    let own = listens
        .into_iter()
        .flat_map(|(name, listens)| listens.iter().map(move |listen| (listen.address.ip(), name)));
    let streams = settings.stream_listen.iter();
    let webhook = settings.kubernetes_webhook.as_ref();
    let webhook = webhook.map(|_| settings.kubernetes_webhook_listen);
    let own = own
        .chain([(webhook, "kubernetes_webhook_listen")])
        .chain(streams.map(|listen| (listen.address().ip(), "stream_listen")))
        .chain([(Some(settings.peer_listen), "peer_listen")]);
    own.filter_map(|(address, name)| Some((address?.port(), name)))
        .collect()
}

/// By default, listeners can be reached from where the proxy can.
pub fn listener_addresses(settings: &Settings) -> Vec<IpAddr> {
    if !settings.listener_addresses.is_empty() {
        return without_covered(settings.listener_addresses.clone());
    }
    let streams = settings.stream_listen.iter().flat_map(|listen| match listen {
        StreamListen::Tcp(listen) => addresses_of(listen),
        StreamListen::Udp(address) => vec![address.ip()],
    });
    let requests = settings.proxy_listen.iter().flat_map(addresses_of);
    without_covered(requests.chain(streams).collect())
}

fn addresses_of(listen: &Listen) -> Vec<IpAddr> {
    match listen.address.ip().map(|address| address.ip()) {
        Some(ip) if ip.is_unspecified() && !listen.ipv6_only => vec![Ipv4Addr::UNSPECIFIED.into(), ip],
        ip => ip.into_iter().collect(),
    }
}

/// A port cannot be bound twice: on one address and on all.
fn without_covered(mut addresses: Vec<IpAddr>) -> Vec<IpAddr> {
    addresses.sort_unstable();
    addresses.dedup();
    let is_covered = |own: &IpAddr| {
        let mut others = addresses.iter().filter(|other| *other != own);
        others.any(|other| other.is_unspecified() && other.is_ipv4() == own.is_ipv4())
    };
    addresses.iter().filter(|own| !is_covered(own)).copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unspecified_address_covers_the_others_of_its_family() {
        let parsed =
            |texts: &[&str]| -> Vec<IpAddr> { texts.iter().map(|text| text.parse().unwrap()).collect() };
        let all = parsed(&["::1", "127.0.0.1", "0.0.0.0", "::1", "0.0.0.0"]);
        assert_eq!(without_covered(all), parsed(&["0.0.0.0", "::1"]));
    }
}
