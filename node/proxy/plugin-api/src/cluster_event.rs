//! Events that plugins and people send to all nodes, as the log carries them.
//! The first byte is the version of the format. Then come the 16 bytes of the sender's id, zeros for people,
//! and the data.

use bytes::{BufMut, Bytes, BytesMut};
use uuid::Uuid;

const VERSION: u8 = 1;
const HEAD_BYTES: usize = 17;

/// What distinguishes their channels from those that the nodes use themselves.
const PREFIX: &str = "event:";

/// The longest name of a channel.
pub const CHANNEL_MAX_BYTES: usize = 255;

/// The most data of an event. Every node keeps it in its history; Kong's workers send as much to each other.
pub const DATA_MAX_BYTES: usize = 65_535;

/// An event without its channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterEvent {
    /// The node whose plugin sent it, which does not get it. `None` for one that somebody sent through the
    /// Admin API, which all nodes get.
    pub sender: Option<Uuid>,
    /// What was sent.
    pub data: Bytes,
}

impl ClusterEvent {
    /// The channel of the log for a channel of plugins.
    pub fn log_channel(channel: &str) -> String {
        format!("{PREFIX}{channel}")
    }

    /// The channel of plugins, if this channel of the log is one of theirs.
    pub fn channel(log_channel: &str) -> Option<&str> {
        log_channel.strip_prefix(PREFIX)
    }

    /// The event for the log.
    pub fn to_bytes(&self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(HEAD_BYTES + self.data.len());
        bytes.put_u8(VERSION);
        bytes.put_slice(self.sender.unwrap_or_default().as_bytes());
        bytes.put_slice(&self.data);
        bytes.freeze()
    }

    /// The event in the log; `None` if this program does not know its format.
    pub fn read(bytes: &Bytes) -> Option<Self> {
        if bytes.first() != Some(&VERSION) {
            return None;
        }
        let sender = Uuid::from_slice(bytes.get(1..HEAD_BYTES)?).ok()?;
        Some(ClusterEvent {
            sender: Some(sender).filter(|sender| !sender.is_nil()),
            data: bytes.slice(HEAD_BYTES..),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_an_event_stay_as_they_are() {
        let event = ClusterEvent {
            sender: Some(Uuid::from_u128(0x0102)),
            data: Bytes::from_static(b"a\xff"),
        };
        let bytes = event.to_bytes();
        assert_eq!(&bytes[..], b"\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\x02a\xff");
        assert_eq!(ClusterEvent::read(&bytes), Some(event));
        let of_people = ClusterEvent {
            sender: None,
            data: Bytes::new(),
        };
        assert_eq!(ClusterEvent::read(&of_people.to_bytes()), Some(of_people));
    }

    #[test]
    fn other_formats_are_not_read() {
        for bytes in [&b""[..], b"\x02\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0x", b"\x01\0"] {
            assert_eq!(ClusterEvent::read(&Bytes::copy_from_slice(bytes)), None);
        }
    }

    #[test]
    fn channels_of_nodes_are_not_channels_of_plugins() {
        assert_eq!(
            ClusterEvent::channel(&ClusterEvent::log_channel("a:b")),
            Some("a:b")
        );
        assert_eq!(ClusterEvent::channel("log_level"), None);
    }
}
