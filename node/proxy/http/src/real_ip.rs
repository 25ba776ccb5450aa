//! Determines the client's address from what a trusted proxy reports.
//!
//! Each proxy appends an address to the list, and the first entries may be forged, so the list is read from the right.
//! Kong: as in nginx, the last address counts. With `recursive`, the last untrusted address counts, or the first
//! address if all are trusted. An unparsable address ends the search.

use crate::{error::Ambiguity, header_table::HeaderTable};
use ipnet::IpNet;
use std::net::{IpAddr, SocketAddr};
use troop_settings::RealIpHeader;

const REAL_IP: &str = "x-real-ip";
const FORWARDED_FOR: &str = "x-forwarded-for";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RealIp {
    pub source: RealIpHeader,
    /// Skip trusted addresses from the right.
    pub recursive: bool,
}

impl Default for RealIp {
    fn default() -> Self {
        RealIp {
            source: RealIpHeader::Auto,
            recursive: false,
        }
    }
}

impl RealIp {
    /// Returns the client address that the proxy reports, or `None` if it reports none. `proxy_protocol_address` is the
    /// address from the connection's PROXY header.
    ///
    /// # Errors
    /// No header is configured, and the two usual headers name different clients.
    pub fn client_address(
        &self,
        headers: &HeaderTable,
        proxy_protocol_address: Option<IpAddr>,
        trusted: &[IpNet],
    ) -> Result<Option<IpAddr>, Ambiguity> {
        match (&self.source, proxy_protocol_address) {
            (RealIpHeader::ProxyProtocol, address) => Ok(address),
            (RealIpHeader::Field(name), _) => Ok(self.address_in_header(headers, name.as_str(), trusted)),
            // A load balancer that sends a PROXY header passes the client's HTTP headers on unchanged.
            (RealIpHeader::Auto, Some(address)) if !is_trusted(address, trusted) => Ok(Some(address)),
            (RealIpHeader::Auto, address) => Ok(self.agreed_address(headers, trusted)?.or(address)),
        }
    }

    /// Reads both usual headers. A load balancer may write one of them and pass on what the client has put into the other,
    /// so neither can be preferred. Using the balancer's address instead would let a client hide behind that address.
    fn agreed_address(&self, headers: &HeaderTable, trusted: &[IpNet]) -> Result<Option<IpAddr>, Ambiguity> {
        let Some(real_ip) = self.address_in_header(headers, REAL_IP, trusted) else {
            return Ok(self.address_in_header(headers, FORWARDED_FOR, trusted));
        };
        let mut hops = vouched_addresses(headers, FORWARDED_FOR, trusted).peekable();
        if hops.peek().is_none() || hops.any(|hop| hop == real_ip) {
            Ok(Some(real_ip))
        } else {
            Err(Ambiguity::ClientAddress)
        }
    }

    fn address_in_header(&self, headers: &HeaderTable, name: &str, trusted: &[IpNet]) -> Option<IpAddr> {
        let mut addresses = vouched_addresses(headers, name, trusted);
        if self.recursive {
            addresses.last()
        } else {
            addresses.next()
        }
    }
}

/// Iterates from the right over the addresses that trusted proxies have written, which end with the first untrusted address.
fn vouched_addresses(headers: &HeaderTable, name: &str, trusted: &[IpNet]) -> impl Iterator<Item = IpAddr> {
    let values = headers.all(name).rev();
    let words = values.flat_map(|value| value.rsplit(|byte| matches!(byte, b',' | b' ' | b'\t')));
    let mut is_vouched = true;
    let addresses = words.filter(|word| !word.is_empty()).map_while(parse_address);
    addresses.take_while(move |address| std::mem::replace(&mut is_vouched, is_trusted(*address, trusted)))
}

fn is_trusted(address: IpAddr, trusted: &[IpNet]) -> bool {
    trusted.iter().any(|range| range.contains(&address))
}

/// Parses an IP address that may be followed by a port.
fn parse_address(word: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(word).ok()?;
    let address_only = text.parse().ok();
    let address = address_only.or_else(|| Some(text.parse::<SocketAddr>().ok()?.ip()))?;
    Some(address.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderName;

    fn check(recursive: bool, lines: &[&str], expected: Option<&str>) {
        let name = HeaderName::from_static("x-forwarded-for");
        let headers: HeaderTable = lines.iter().map(|line| ("X-Forwarded-For", line)).collect();
        let real_ip = RealIp {
            source: RealIpHeader::Field(name),
            recursive,
        };
        let trusted = ["10.0.0.0/8".parse().expect("a range")];
        let client = real_ip
            .client_address(&headers, None, &trusted)
            .expect("one header cannot be ambiguous")
            .map(|ip| ip.to_string());
        assert_eq!(client.as_deref(), expected, "{lines:?}");
    }

    #[test]
    fn the_last_address_counts() {
        check(false, &[], None);
        check(false, &["9.9.9.9"], Some("9.9.9.9"));
        check(false, &["6.6.6.6, 10.0.0.7"], Some("10.0.0.7"));
        check(false, &["6.6.6.6", "9.9.9.9:1234"], Some("9.9.9.9"));
        check(false, &["[2001:db8::1]:80"], Some("2001:db8::1"));
        check(false, &["9.9.9.9, unknown"], None);
    }

    #[test]
    fn recursive_skips_trusted_addresses_only() {
        check(true, &["6.6.6.6, 9.9.9.9, 10.0.0.7"], Some("9.9.9.9"));
        check(true, &["9.9.9.9", "10.0.0.1,10.0.0.7"], Some("9.9.9.9"));
        check(true, &["10.0.0.1, 10.0.0.7"], Some("10.0.0.1"));
        check(true, &["junk, 10.0.0.7"], Some("10.0.0.7"));
    }

    #[test]
    fn the_proxy_protocol_address_is_used_where_it_is_configured() {
        let proxy_protocol_address = "9.9.9.9".parse().ok();
        let real_ip = RealIp {
            source: RealIpHeader::ProxyProtocol,
            recursive: false,
        };
        assert_eq!(
            real_ip.client_address(&HeaderTable::default(), proxy_protocol_address, &[]),
            Ok(proxy_protocol_address)
        );
        let real_ip = RealIp {
            source: RealIpHeader::Field(HeaderName::from_static(REAL_IP)),
            recursive: false,
        };
        assert_eq!(
            real_ip.client_address(&HeaderTable::default(), proxy_protocol_address, &[]),
            Ok(None)
        );
    }

    /// What a load balancer does to the headers of a request from `peer`.
    fn balance(kind: &str, headers: &mut HeaderTable, peer: &str) {
        if matches!(kind, "sets X-Real-IP" | "does both") {
            headers.set(b"X-Real-IP", peer.as_bytes());
        }
        if matches!(kind, "appends X-Forwarded-For" | "does both") {
            headers.push(b"X-Forwarded-For", peer.as_bytes());
        }
    }

    #[test]
    fn by_default_a_client_cannot_choose_its_address_behind_any_load_balancer() {
        const CLIENT: &str = "9.9.9.9";
        let trusted = ["10.0.0.0/8".parse().expect("a range")];
        let forged = [
            "",
            "6.6.6.6",
            "10.0.0.1",
            "junk",
            "6.6.6.6, 10.0.0.1",
            "9.9.9.9, 6.6.6.6",
            CLIENT,
        ];
        for kind in [
            "sets X-Real-IP",
            "appends X-Forwarded-For",
            "does both",
            "sends a PROXY header",
        ] {
            for (real_ip, list) in forged
                .iter()
                .flat_map(|real_ip| forged.map(|list| (*real_ip, list)))
            {
                let sent = [("X-Real-IP", real_ip), ("X-Forwarded-For", list)];
                let mut headers: HeaderTable =
                    sent.into_iter().filter(|(_, value)| !value.is_empty()).collect();
                balance(kind, &mut headers, CLIENT);
                let announced = CLIENT.parse().ok().filter(|_| kind == "sends a PROXY header");
                for recursive in [false, true] {
                    let source = RealIpHeader::Auto;
                    let seen = RealIp { source, recursive }.client_address(&headers, announced, &trusted);
                    let is_honest = real_ip.is_empty() && list.is_empty();
                    let may_refuse = !is_honest && kind != "does both" && announced.is_none();
                    let is_right = seen == Ok(CLIENT.parse().ok()) || (may_refuse && seen.is_err());
                    assert!(is_right, "{kind}: {sent:?} gives {seen:?}");
                }
            }
        }
    }

    #[test]
    fn a_second_trusted_proxy_does_not_make_the_headers_disagree() {
        let mut headers = HeaderTable::default();
        balance("does both", &mut headers, "9.9.9.9");
        balance("appends X-Forwarded-For", &mut headers, "10.0.0.1");
        let trusted = ["10.0.0.0/8".parse().expect("a range")];
        assert_eq!(
            RealIp::default().client_address(&headers, None, &trusted),
            Ok("9.9.9.9".parse().ok())
        );
    }
}
