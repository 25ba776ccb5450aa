//! An IP address or a network in CIDR notation, such as `203.0.113.7` or `203.0.113.0/24`.

use ipnet::{IpNet, Ipv4Net};
use serde::{Deserialize, Serialize};
use std::{fmt, net::IpAddr, str::FromStr};

/// The length of the prefix of IPv4-mapped IPv6 addresses, `::ffff:0:0/96`.
const MAPPED_PREFIX: u8 = 96;

/// An IP network in normalized form. Host bits are cleared, and IPv4-mapped IPv6 addresses are converted to IPv4.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Network(IpNet);

/// The length of the IPv6 prefix that one customer usually gets as a whole, and in which it can pick any address.
pub const CLIENT_PREFIX: u8 = 64;

impl Network {
    /// Returns the addresses that count as the same client as `address`, which is an IPv6 network of `prefix` bits. IPv4
    /// addresses stand alone. So do loopback, link-local and NAT64 addresses, whose networks many clients share.
    #[inline]
    pub fn of_client(address: IpAddr, prefix: u8) -> Network {
        let address = address.to_canonical();
        let network = match address {
            IpAddr::V6(v6) if v6.segments()[0] > 0xff && !v6.is_unicast_link_local() => {
                IpNet::new(address, prefix).ok()
            }
            _ => None,
        };
        Network(network.map_or(address.into(), |network| network.trunc()))
    }

    pub fn contains(self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }

    /// Returns whether this network has every address of `other`.
    pub fn covers(self, other: Network) -> bool {
        self.0.contains(&other.0)
    }

    /// Returns whether the network is so large that it stands for everybody. The largest private networks, `10.0.0.0/8`
    /// and `fc00::/7`, are not.
    pub fn is_vast(self) -> bool {
        self.0.prefix_len() < if self.0.addr().is_ipv4() { 8 } else { 7 }
    }

    /// Returns the first and the last address of the network.
    pub fn bounds(self) -> (IpAddr, IpAddr) {
        (self.0.network(), self.0.broadcast())
    }
}

impl FromStr for Network {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let net = text.parse::<IpAddr>().map(IpNet::from).or_else(|_| text.parse());
        let net = net
            .map_err(|_| "expected an IP address or a network, such as 203.0.113.0/24")?
            .trunc();
        let mapped = match (net, net.network().to_canonical()) {
            (IpNet::V6(v6), IpAddr::V4(first)) => Ipv4Net::new(first, v6.prefix_len() - MAPPED_PREFIX).ok(),
            _ => None,
        };
        Ok(Network(mapped.map_or(net, IpNet::V4)))
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.prefix_len() == self.0.max_prefix_len() {
            true => self.0.addr().fmt(f),
            false => self.0.fmt(f),
        }
    }
}

impl TryFrom<String> for Network {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Network> for String {
    fn from(network: Network) -> Self {
        network.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_network_has_one_spelling() {
        for (text, normal) in [
            ("10.1.2.3/32", "10.1.2.3"),
            ("10.1.2.3/8", "10.0.0.0/8"),
            ("::ffff:10.1.2.3", "10.1.2.3"),
            ("::ffff:10.1.2.3/120", "10.1.2.0/24"),
            ("::ffff:10.1.2.3/95", "::fffe:0:0/95"),
            ("2001:DB8:0::1/64", "2001:db8::/64"),
        ] {
            assert_eq!(text.parse::<Network>().unwrap().to_string(), normal);
        }
        for text in ["", "anna", "10.1.2", "10.1.2.3/33", "10.1.2.3:80", " 10.1.2.3"] {
            assert!(text.parse::<Network>().is_err(), "{text}");
        }
    }
}
