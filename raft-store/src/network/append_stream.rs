//! The leader's end of a replication stream. It splits each openraft request into short messages, and merges their
//! replies into one reply for openraft. If the stream breaks, openraft is also told how much of the pending request has
//! arrived.

use super::transfer::entries;
use futures_util::{
    FutureExt as _, Stream, StreamExt as _,
    stream::{self, BoxStream},
};
use tokio::sync::{mpsc, oneshot};
use tonic::{Response, Status};
use troop_proto::peer::{self as wire, append_reply};

type Replies = BoxStream<'static, Result<wire::AppendReply, Status>>;

pub(super) struct AppendStream {
    received: oneshot::Sender<wire::ReceivedPieces>,
    /// For each request in flight, the number of replies to expect. HTTP/2 flow control bounds this queue.
    replies_due: mpsc::UnboundedReceiver<usize>,
}

impl AppendStream {
    /// Returns the stream of messages to send, and the state for merging their replies. A large entry is held back
    /// until the response headers arrive, which say how much of it the member already has.
    pub(super) fn new(
        requests: impl Stream<Item = wire::AppendRequest> + Send,
    ) -> (impl Stream<Item = wire::AppendRequest> + Send, Self) {
        let ((received, member_progress), (due, replies_due)) =
            (oneshot::channel(), mpsc::unbounded_channel());
        let member_progress = member_progress.map(Result::unwrap_or_default).shared();
        let messages = requests.then(move |request| {
            let (member_progress, due) = (member_progress.clone(), due.clone());
            async move {
                let received = if entries::has_large_entry(&request) {
                    member_progress.await
                } else {
                    wire::ReceivedPieces::default()
                };
                let messages = entries::for_member(request, &received);
                // Sending fails only after the reply stream has ended, when the count is no longer needed.
                let _ = due.send(
                    messages
                        .iter()
                        .filter(|message| entries::gets_reply(message))
                        .count(),
                );
                stream::iter(messages)
            }
        });
        (
            messages.flatten(),
            AppendStream {
                received,
                replies_due,
            },
        )
    }

    pub(super) fn replies(
        self,
        response: Response<impl Stream<Item = Result<wire::AppendReply, Status>> + Send + 'static>,
    ) -> Response<Replies> {
        // Sending fails only after the request stream has ended, when the header is no longer needed.
        let _ = self
            .received
            .send(entries::read_header(response.metadata()).unwrap_or_default());
        let (mut replies_due, mut left, mut withheld) = (self.replies_due, 0_usize, None);
        let pass_on = move |reply: Option<Result<wire::AppendReply, Status>>| {
            let Some(Ok(wire::AppendReply {
                result: Some(append_reply::Result::Flushed(_)),
            })) = reply
            else {
                return [withheld.take(), reply];
            };
            if left == 0 {
                left = replies_due.try_recv().unwrap_or(1);
            }
            left -= 1;
            withheld = reply;
            [withheld.take_if(|_| left == 0), None]
        };
        response.map(|replies| {
            let with_end = replies.map(Some).chain(stream::iter([None]));
            with_end
                .map(pass_on)
                .flat_map(|replies| stream::iter(replies.into_iter().flatten()))
                .boxed()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::PIECE_BYTES;

    fn log_id(index: u64) -> Option<wire::LogId> {
        Some(wire::LogId {
            index,
            ..wire::LogId::default()
        })
    }

    #[tokio::test]
    async fn a_request_gets_one_reply_and_a_broken_stream_tells_how_far_it_got() {
        let request = |indexes: std::ops::Range<u64>| wire::AppendRequest {
            entries: Vec::from_iter(indexes.map(|index| wire::Entry {
                log_id: log_id(index),
                payload: Some(wire::entry::Payload::Normal(vec![0; PIECE_BYTES * 2 / 3].into())),
            })),
            ..wire::AppendRequest::default()
        };
        let (messages, stream) = AppendStream::new(stream::iter([1..4, 4..5, 5..9].map(request)));
        assert_eq!(messages.count().await, 8);
        let flushed = |index| wire::AppendReply {
            result: Some(append_reply::Result::Flushed(wire::Flushed {
                upto: log_id(index),
            })),
        };
        let arriving = (1..=6)
            .map(flushed)
            .map(Ok)
            .chain([Err(Status::unavailable("broken"))]);
        let replies = stream.replies(Response::new(stream::iter(arriving))).into_inner();
        let replies: Vec<_> = replies.map(Result::ok).collect().await;
        assert_eq!(
            replies,
            [Some(3), Some(4), Some(6), None].map(|index| index.map(flushed))
        );
    }
}
