//! The messages of the node that an edge follows. Entries that have arrived together are one message, so that an
//! edge syncs them once.

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use tonic::{Status, Streaming};
use troop_proto::peer::{self as wire, follow_reply::Part};
use troop_raft_store::options::FEED_BATCH_BYTES;

#[derive(Debug)]
pub(crate) enum News {
    /// An encoded `EntryList`.
    Entries(Bytes),
    Status(wire::SourceStatus),
    /// Somebody waits until this revision is served.
    Awaited(u64),
    Purged,
}

pub(crate) struct Source {
    replies: Streaming<wire::FollowReply>,
    /// Read while entries were joined.
    held: Option<News>,
}

impl Source {
    pub(crate) fn new(replies: Streaming<wire::FollowReply>) -> Self {
        Source { replies, held: None }
    }

    /// Nothing is lost when the future is dropped.
    pub(crate) async fn next(&mut self) -> Result<News, Status> {
        let first = match self.held.take() {
            Some(held) => held,
            None => self.read().await?,
        };
        let News::Entries(entries) = first else {
            return Ok(first);
        };
        let mut joined = None;
        let mut length = entries.len();
        while length < FEED_BATCH_BYTES
            && let Some(more) = self.read().now_or_never()
        {
            let more = match more? {
                News::Entries(more) => more,
                other => {
                    self.held = Some(other);
                    break;
                }
            };
            let joined = joined.get_or_insert_with(|| BytesMut::from(&entries[..]));
            joined.extend_from_slice(&more);
            length = joined.len();
        }
        Ok(News::Entries(joined.map_or(entries, BytesMut::freeze)))
    }

    async fn read(&mut self) -> Result<News, Status> {
        let reply = self.replies.message().await?;
        let reply = reply.ok_or_else(|| Status::unavailable("it has closed the stream"))?;
        Ok(
            match reply
                .part
                .ok_or_else(|| Status::invalid_argument("an empty message"))?
            {
                Part::Entries(entries) => News::Entries(entries),
                Part::Status(status) => News::Status(status),
                Part::AwaitedRevision(revision) => News::Awaited(revision),
                Part::Purged(_) => News::Purged,
            },
        )
    }
}
