//! The exchange of request samples between nodes. A member sends its sample when it is queried. Members cannot call
//! edge nodes, so each edge node pushes its sample to a member, which forwards it. A message is a list of frames, each
//! made of a length (4 bytes), a version (1 byte), a node id (8 bytes) and deflated JSON. A sample that is too large is
//! downsampled, never truncated.

use crate::{
    recent::{RecentRequests, WINDOW},
    sample::{SampledRequest, Weighted, merged, thin},
};
use flate2::{Compression, read::DeflateDecoder, write::DeflateEncoder};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, HashMap},
    io::{Read, Write},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

const VERSION: u8 = 1;
/// The maximum size of a member's frame, and of the frames of all edge nodes combined. The data must arrive within the
/// timeout of a cluster query.
pub const SAMPLE_MAX_BYTES: usize = 256 << 10;
/// The approximate compressed size of one sampled request in a frame.
const ENTRY_BYTES: usize = 64;
/// The limit on the decompressed size of a frame. It is far above the JSON size of a full frame.
const INFLATED_MAX_BYTES: u64 = 32 << 20;
/// The maximum number of sampled requests from the whole cluster that are evaluated.
const CLUSTER_ENTRIES_MAX: usize = 10_000;
/// How long a member keeps an edge node's sample, after which the edge node counts as missing. It is several times the
/// interval at which edge nodes push samples.
const EDGE_SAMPLE_LIFETIME: Duration = Duration::from_secs(20);
/// The maximum total size of the samples that a member holds for edge nodes. It is only approached with thousands of
/// edge nodes.
const EDGE_SAMPLES_MAX_BYTES: usize = 2 << 20;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeSample {
    /// The number of seconds for which the node has been sampling requests, or `None` if sampling is disabled.
    age_s: Option<u64>,
    /// Whether the node may have served requests before it began this sample.
    is_restarted: bool,
    /// When the sample was taken, by the sending node's clock. If an edge node's sample arrives twice, the later one is
    /// used.
    taken_at_ms: u64,
    requests: Vec<(SampledRequest, u64)>,
}

impl NodeSample {
    /// Encodes a node's recent requests as one frame. The sample is downsampled to fit into `max_bytes`, unless a
    /// single entry is larger than that.
    pub fn frame(node: u64, recent: Option<&RecentRequests>, now_ms: u64, max_bytes: usize) -> Vec<u8> {
        let now = Instant::now();
        let mut entries = recent.map(|recent| recent.entries(now)).unwrap_or_default();
        let mut entries_max = max_bytes / ENTRY_BYTES;
        loop {
            thin(&mut entries, entries_max);
            let owned = |(request, weight): &Weighted| (SampledRequest::clone(request), *weight);
            let sample = NodeSample {
                age_s: recent.map(|recent| recent.age(now).as_secs()),
                is_restarted: recent.is_some_and(RecentRequests::is_restarted),
                taken_at_ms: now_ms,
                requests: entries.iter().map(owned).collect(),
            };
            let frame = sample.encode(node);
            if frame.len() <= max_bytes || entries.len() <= 1 {
                return frame;
            }
            entries_max = entries.len() * max_bytes / frame.len() * 9 / 10;
        }
    }

    fn encode(&self, node: u64) -> Vec<u8> {
        let json = serde_json::to_vec(self).expect("invariant: texts and numbers are JSON");
        let head = [&[VERSION][..], &node.to_be_bytes()].concat();
        let mut encoder = DeflateEncoder::new(head, Compression::fast());
        let body = encoder.write_all(&json).and_then(|()| encoder.finish());
        let body = body.expect("invariant: a vector takes all bytes");
        [&(body.len() as u32).to_be_bytes()[..], &body].concat()
    }

    fn decode(deflated: &[u8]) -> Option<Self> {
        let mut json = Vec::new();
        let mut decoder = DeflateDecoder::new(deflated).take(INFLATED_MAX_BYTES);
        decoder.read_to_end(&mut json).ok()?;
        serde_json::from_slice(&json).ok()
    }
}

/// Splits a message into frames, each as a node id and its compressed content. Stops at the first frame that cannot be
/// parsed.
fn frames(mut message: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    std::iter::from_fn(move || {
        let (length, rest) = message.split_first_chunk()?;
        let (body, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        message = rest;
        let (node, content) = body.strip_prefix(&[VERSION])?.split_first_chunk()?;
        Some((u64::from_be_bytes(*node), content))
    })
}

/// The sample frames that edge nodes have pushed to this member.
#[derive(Debug, Default)]
pub struct EdgeSamples(Mutex<HashMap<u64, (Instant, Vec<u8>)>>);

impl EdgeSamples {
    /// Stores the latest frame of an edge node. Returns false if the frame is invalid or there is no room for it.
    pub fn put(&self, frame: &[u8], now: Instant) -> bool {
        let mut samples_by_edge = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some((edge, _)) = frames(frame).next() else {
            return false;
        };
        samples_by_edge
            .retain(|node, (at, _)| *node != edge && now.duration_since(*at) < EDGE_SAMPLE_LIFETIME);
        let bytes: usize = samples_by_edge.values().map(|(_, frame)| frame.len()).sum();
        let has_room = bytes + frame.len() <= EDGE_SAMPLES_MAX_BYTES;
        if has_room {
            samples_by_edge.insert(edge, (now, frame.to_vec()));
        }
        has_room
    }

    pub fn append_to(&self, message: &mut Vec<u8>, now: Instant) {
        let mut samples_by_edge = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        samples_by_edge.retain(|_, (at, _)| now.duration_since(*at) < EDGE_SAMPLE_LIFETIME);
        samples_by_edge
            .values()
            .for_each(|(_, frame)| message.extend_from_slice(frame));
    }
}

/// The sampled requests of the whole cluster, and the nodes whose requests are missing from the sample.
#[derive(Clone, Debug, Default)]
pub struct ClusterSample {
    pub requests: Vec<Weighted>,
    /// How many nodes contributed.
    pub nodes: u64,
    /// Names of nodes that did not respond.
    pub unreached: Vec<String>,
    /// Names of nodes that do not sample requests.
    pub switched_off: Vec<String>,
    /// The names of nodes that started too recently to have sampled the whole ten-minute window.
    pub started_lately: Vec<String>,
    /// The names of those of them that have lost an earlier sample.
    pub restarted_lately: Vec<String>,
}

impl ClusterSample {
    /// Merges the frames in `messages` into one sample. `nodes` maps the id of every node that is expected to
    /// contribute to its name.
    pub fn of<'m>(nodes: &BTreeMap<u64, String>, messages: impl Iterator<Item = &'m [u8]>) -> Self {
        let mut samples = HashMap::<u64, NodeSample>::new();
        for (node, content) in messages.flat_map(frames) {
            if let Some(sample) = NodeSample::decode(content)
                && samples
                    .get(&node)
                    .is_none_or(|known| known.taken_at_ms < sample.taken_at_ms)
            {
                samples.insert(node, sample);
            }
        }
        let mut all = ClusterSample::default();
        for (node, name) in nodes {
            let Some(sample) = samples.remove(node) else {
                all.unreached.push(name.clone());
                continue;
            };
            let Some(age_s) = sample.age_s else {
                all.switched_off.push(name.clone());
                continue;
            };
            all.nodes += 1;
            if age_s < WINDOW.as_secs() {
                all.started_lately.push(name.clone());
                all.restarted_lately
                    .extend(sample.is_restarted.then(|| name.clone()));
            }
            let shared = |(request, weight)| (Arc::new(request), weight);
            all.requests.extend(sample.requests.into_iter().map(shared));
        }
        all.requests = merged(all.requests);
        thin(&mut all.requests, CLUSTER_ENTRIES_MAX);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::{request_to, weight_of};

    fn frame(node: u64, paths: impl Iterator<Item = String>, now_ms: u64, max_bytes: usize) -> Vec<u8> {
        let recent = RecentRequests::new(Instant::now());
        let mut entries = paths.map(|path| (Arc::new(request_to(&path)), 2)).collect();
        recent.try_add(&mut entries, Instant::now());
        NodeSample::frame(node, Some(&recent), now_ms, max_bytes)
    }

    fn collected(nodes: u64, messages: &[&[u8]]) -> ClusterSample {
        let nodes = (1..=nodes).map(|id| (id, format!("n{id}"))).collect();
        ClusterSample::of(&nodes, messages.iter().copied())
    }

    #[test]
    fn every_node_counts_once_and_missing_ones_are_named() {
        let one = |node, path: &str, now_ms| frame(node, [path.to_owned()].into_iter(), now_ms, 1_000);
        let (edges, now) = (EdgeSamples::default(), Instant::now());
        assert!(edges.put(&one(4, "/new", 2), now) && !edges.put(b"nonsense", now));
        let mut first = one(1, "/a", 0);
        edges.append_to(&mut first, now);
        let second = [NodeSample::frame(2, None, 0, 1_000), one(4, "/old", 1)].concat();
        let all = collected(4, &[&first, &second, &one(3, "/cut", 0)[..20]]);
        assert_eq!((all.nodes, weight_of(&all.requests, "/")), (2, 4));
        assert_eq!(weight_of(&all.requests, "/new"), 2);
        assert_eq!([all.switched_off, all.unreached], [["n2"], ["n3"]]);
        let mut later = Vec::new();
        edges.append_to(&mut later, now + EDGE_SAMPLE_LIFETIME);
        assert!(later.is_empty());
    }

    #[test]
    fn a_large_sample_is_thinned_to_fit() {
        let random = |_| (0..8).map(|_| format!("/{:x}", rand::random::<u128>())).collect();
        let frame = frame(1, (0..400).map(random), 0, 8_000);
        assert!(frame.len() <= 8_000, "{}", frame.len());
        assert_eq!(weight_of(&collected(1, &[&frame]).requests, "/"), 800);
    }

    #[test]
    fn a_frame_of_the_first_version_stays_readable() {
        let json =
            br#"{"age_s":700,"taken_at_ms":1,"requests":[[{"method":"GET","path":"/a","later":1},5]]}"#;
        let length = json.len() as u8;
        // A frame whose content is a single uncompressed deflate block.
        let head = [
            0,
            0,
            0,
            length + 14,
            1,
            0,
            0,
            0,
            0,
            0,
            0,
            0,
            1,
            1,
            length,
            0,
            !length,
            0xff,
        ];
        let all = collected(1, &[&[&head[..], json].concat()]);
        assert_eq!((weight_of(&all.requests, "/a"), all.started_lately.len()), (5, 0));
    }
}
