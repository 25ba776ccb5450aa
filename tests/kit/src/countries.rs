//! Writes small databases in MaxMind's format, as its public specification describes it.

use std::net::IpAddr;

#[derive(Clone, Copy)]
enum Branch {
    Empty,
    Node(usize),
    Data(usize),
}

/// How a record names its country.
#[derive(Clone, Copy, Debug)]
pub enum Layout {
    MaxMind,
    /// `country_code` has the code and `country` the name, as in IPinfo Lite.
    CodeAndName,
    /// `country` has the code, as in IPinfo's older files.
    Code,
}

/// Returns a database of networks such as `10.0.0.0/8`, which must not overlap, with the code of each one's country.
pub fn database(networks: &[(&str, &str)]) -> Vec<u8> {
    database_in(Layout::MaxMind, 6, networks)
}

/// Like [`database`], for any layout. With `ip_version` 4, the database cannot have IPv6 networks.
pub fn database_in(layout: Layout, ip_version: u8, networks: &[(&str, &str)]) -> Vec<u8> {
    let (mut nodes, mut data) = (vec![[Branch::Empty; 2]], Vec::new());
    for (network, code) in networks {
        let (address, length) = network.split_once('/').expect("a network");
        let length: usize = length.parse().expect("a prefix length");
        let (bits, length) = match address.parse().expect("an address") {
            IpAddr::V4(address) if ip_version == 4 => (u128::from(address.to_bits()) << 96, length),
            IpAddr::V4(address) => (u128::from(address.to_bits()), 96 + length),
            IpAddr::V6(address) => (address.to_bits(), length),
        };
        let (bit, mut node) = (|at: usize| (bits >> (127 - at)) as usize & 1, 0);
        for at in 0..length - 1 {
            if let Branch::Node(next) = nodes[node][bit(at)] {
                node = next;
            } else {
                nodes[node][bit(at)] = Branch::Node(nodes.len());
                node = nodes.len();
                nodes.push([Branch::Empty; 2]);
            }
        }
        nodes[node][bit(length - 1)] = Branch::Data(data.len());
        data.extend(match layout {
            Layout::MaxMind => map(&[("country", map(&[("iso_code", text(code))]))]),
            Layout::CodeAndName => map(&[("country", text("A name")), ("country_code", text(code))]),
            Layout::Code => map(&[("country", text(code))]),
        });
    }
    let tree = nodes.iter().flatten().flat_map(|branch| {
        let number = match branch {
            Branch::Empty => nodes.len(),
            Branch::Node(node) => *node,
            Branch::Data(offset) => nodes.len() + 16 + offset,
        };
        (number as u32).to_be_bytes()
    });
    let metadata = map(&[
        ("binary_format_major_version", vec![0xa1, 2]),
        ("binary_format_minor_version", vec![0xa0]),
        ("build_epoch", vec![1, 2, 1]),
        ("database_type", text("Country")),
        ("description", map(&[])),
        ("ip_version", vec![0xa1, ip_version]),
        ("languages", vec![0, 4]),
        (
            "node_count",
            [&[0xc4][..], &(nodes.len() as u32).to_be_bytes()].concat(),
        ),
        ("record_size", vec![0xa1, 32]),
    ]);
    [
        tree.collect(),
        vec![0; 16],
        data,
        b"\xab\xcd\xefMaxMind.com".to_vec(),
        metadata,
    ]
    .concat()
}

fn text(text: &str) -> Vec<u8> {
    [&[0x40 | text.len() as u8], text.as_bytes()].concat()
}

fn map(members: &[(&str, Vec<u8>)]) -> Vec<u8> {
    let encoded = members
        .iter()
        .flat_map(|(name, value)| [text(name), value.clone()].concat());
    [0xe0 | members.len() as u8].into_iter().chain(encoded).collect()
}
