//! The data kept for a sampled request. It is what routing needs, except for the query, header values, body and client
//! address. Each entry has a weight, which is the number of real requests that it represents.

use serde::{Deserialize, Serialize};
use std::{collections::HashMap, net::SocketAddr, sync::Arc};
use troop_router::{PartialHeaders, PartialRequest, RequestHead, Tls, UNSPECIFIED_ADDRESS};
use uuid::Uuid;

/// The maximum stored length of the path, and of all header names combined. Browsers send about 200 bytes of header
/// names.
const TEXT_MAX_BYTES: usize = 1_024;
/// The maximum stored length of the method, the host and the SNI. It fits a DNS name with a port.
const NAME_MAX_BYTES: usize = 260;

/// The routing-relevant data of one sampled request. Nodes exchange it as JSON, so any new field needs a default value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct SampledRequest {
    pub method: String,
    /// The request's host, including the port if the client sent one.
    pub host: String,
    /// The normalized request path.
    pub path: String,
    pub is_path_cut: bool,
    /// The names of the request's headers, in lower case and separated by spaces, as [`PartialHeaders`] expects them.
    /// The value is `None` if the names were too long to store.
    pub header_names: Option<String>,
    pub has_query: bool,
    /// The published port of the listener.
    pub port: u16,
    pub listener: Option<SocketAddr>,
    pub is_tls: bool,
    pub sni: Option<String>,
    /// Whether the client used TLS, either to this node or to a trusted proxy in front of it.
    pub is_secure: bool,
    pub is_grpc: bool,
    /// The route that the request matched. It allows conclusions about the values that were not sampled.
    pub route: Option<Uuid>,
    /// The revision of the configuration that routed the request.
    pub revision: u64,
}

/// A sampled request and its weight, which is the number of real requests that it represents.
pub type Weighted = (Arc<SampledRequest>, u64);

impl SampledRequest {
    /// Creates a sample entry from a request head. Fields that the head does not provide keep their defaults.
    pub fn of<'n, H: ?Sized>(
        head: &RequestHead<'_, H>,
        header_names: impl Iterator<Item = &'n [u8]>,
    ) -> Self {
        let cut = |text: &str, max| text[..text.floor_char_boundary(max)].to_owned();
        SampledRequest {
            method: cut(head.method, NAME_MAX_BYTES),
            host: cut(head.host, NAME_MAX_BYTES),
            path: cut(head.path, TEXT_MAX_BYTES),
            is_path_cut: head.path.len() > TEXT_MAX_BYTES,
            header_names: joined(header_names),
            has_query: !head.query.is_empty(),
            port: head.port,
            listener: Some(head.destination),
            is_tls: head.tls != Tls::Plain,
            sni: match head.tls {
                Tls::Plain => None,
                Tls::Https { sni } => sni.map(|sni| cut(sni, NAME_MAX_BYTES)),
            },
            ..SampledRequest::default()
        }
    }

    /// Returns whether the request has a header with this name, or too many headers to tell.
    pub(crate) fn may_have_header(&self, name: &str) -> bool {
        let name = name.to_ascii_lowercase().replace('_', "-");
        self.header_names
            .as_ref()
            .is_none_or(|names| names.split(' ').any(|sent| sent == name))
    }

    /// Returns whether an SNI entity with this name, which may have a wildcard, would apply to the request's connection.
    pub(crate) fn asks_for_server_name(&self, pattern: &str) -> bool {
        let name = self.sni.as_deref().unwrap_or_default().to_ascii_lowercase();
        self.is_tls
            && pattern.split_once('*').map_or(name == pattern, |(start, end)| {
                name.starts_with(start) && name.ends_with(end)
            })
    }

    /// Calls `read` with this request in the form that the router expects. `values` holds the header values that are
    /// known.
    pub fn with_partial<R>(
        &self,
        values: &[(String, &str)],
        read: impl FnOnce(&PartialRequest<'_>) -> R,
    ) -> R {
        let sni = self.sni.as_deref();
        let head = RequestHead {
            method: &self.method,
            host: &self.host,
            port: self.port,
            path: &self.path,
            query: "",
            headers: &PartialHeaders {
                names: self.header_names.as_deref(),
                values,
            },
            tls: if self.is_tls {
                Tls::Https { sni }
            } else {
                Tls::Plain
            },
            source: UNSPECIFIED_ADDRESS,
            destination: self.listener.unwrap_or(UNSPECIFIED_ADDRESS),
        };
        let has_query = self.has_query;
        read(&PartialRequest { head, has_query })
    }
}

fn joined<'n>(names: impl Iterator<Item = &'n [u8]>) -> Option<String> {
    let mut text = Vec::new();
    for name in names {
        if text.len() + name.len() > TEXT_MAX_BYTES {
            return None;
        }
        text.extend_from_slice(name);
        text.push(b' ');
    }
    for byte in &mut text {
        *byte = if *byte == b'_' {
            b'-'
        } else {
            byte.to_ascii_lowercase()
        };
    }
    String::from_utf8(text).ok()
}

/// Merges identical requests into one entry, and sums their weights.
pub(crate) fn merged(entries: impl IntoIterator<Item = Weighted>) -> Vec<Weighted> {
    let mut weights = HashMap::<_, u64>::new();
    for (request, weight) in entries {
        let sum = weights.entry(request).or_default();
        *sum = sum.saturating_add(weight);
    }
    weights.into_iter().collect()
}

/// Downsamples `entries` to at most `max` entries, but at least one. Low-weight entries are merged in pairs: one of the
/// two, chosen with a probability proportional to its weight, gets the combined weight. The total weight stays exact,
/// and the expected share of each kind of request is unchanged.
pub(crate) fn thin(entries: &mut Vec<Weighted>, max: usize) {
    while entries.len() > max.max(1) {
        entries.sort_unstable_by_key(|(_, weight)| std::cmp::Reverse(*weight));
        let pairs = (entries.len() - max).min(entries.len() / 4).max(1);
        let mut light = entries.split_off(entries.len() - 2 * pairs).into_iter();
        while let (Some(one), Some(other)) = (light.next(), light.next()) {
            let both = one.1.saturating_add(other.1);
            let keeps_first = rand::random::<u64>() % both.max(1) < one.1;
            entries.push((if keeps_first { one.0 } else { other.0 }, both));
        }
    }
}

#[cfg(test)]
pub(crate) fn request_to(path: &str) -> SampledRequest {
    SampledRequest {
        path: path.to_owned(),
        ..SampledRequest::default()
    }
}

/// Returns the total weight of the entries whose path starts with `prefix`.
#[cfg(test)]
pub(crate) fn weight_of(entries: &[Weighted], prefix: &str) -> u64 {
    let below = entries
        .iter()
        .filter(|(request, _)| request.path.starts_with(prefix));
    below.map(|(_, weight)| weight).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_query_nor_source_is_kept_and_long_texts_are_cut() {
        let path = "/é".repeat(400);
        let head = RequestHead {
            method: "GET",
            host: "a.test",
            port: 80,
            path: &path,
            query: "key=s3cret",
            headers: &(),
            tls: Tls::Plain,
            source: "192.0.2.7:1".parse().unwrap(),
            destination: UNSPECIFIED_ADDRESS,
        };
        let kept = SampledRequest::of(&head, [&b"X_Key"[..], b"Accept"].into_iter());
        assert_eq!(kept.header_names.as_deref(), Some("x-key accept "));
        assert!(kept.has_query && kept.is_path_cut && kept.path.len() <= TEXT_MAX_BYTES);
        let text = format!("{kept:?}");
        assert!(!text.contains("s3cret") && !text.contains("192.0.2.7"), "{text}");
        let many = std::iter::repeat_n(&b"x-header"[..], 200);
        assert_eq!(SampledRequest::of(&head, many).header_names, None);
    }

    #[test]
    fn thinning_keeps_the_total_and_the_shares() {
        let entry = |kind: &str, n: u64, weight| (Arc::new(request_to(&format!("/{kind}/{n}"))), weight);
        let mut entries: Vec<Weighted> = (0..10_000).map(|n| entry("light", n, 1)).collect();
        entries.extend((0..2_000).map(|n| entry("medium", n, 10)));
        entries.push(entry("heavy", 0, 70_000));
        thin(&mut entries, 1_000);
        assert_eq!((entries.len(), weight_of(&entries, "/")), (1_000, 100_000));
        assert_eq!(weight_of(&entries, "/heavy"), 70_000);
        let light = weight_of(&entries, "/light");
        assert!((7_000..13_000).contains(&light), "{light}");
    }
}
