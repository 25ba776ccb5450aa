//! The response body as the codecs of HTTP/2 and HTTP/3 get it.
//!
//! A codec polls a body only while the client leaves it a window. A body that may be read ahead of a slow client is
//! therefore shared with the task of its stream, which goes on reading when the codec does not.

use crate::{
    proxy::{client::BufferedResponse, respond::response_body::ResponseBody},
    upstream::http1::response_body::ResponseBodyError,
};
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use std::{
    cell::RefCell,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
};

pub(super) enum StreamBody {
    Own(ResponseBody),
    Shared(Rc<RefCell<ResponseBody>>),
}

impl BufferedResponse for RefCell<ResponseBody> {
    fn buffer(&self, cx: &mut Context<'_>) {
        self.borrow_mut().buffer(cx);
    }
}

impl Body for StreamBody {
    type Data = Bytes;
    type Error = ResponseBodyError;

    #[inline]
    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ResponseBodyError>>> {
        match self.get_mut() {
            StreamBody::Own(body) => Pin::new(body).poll_frame(cx),
            StreamBody::Shared(body) => Pin::new(&mut *body.borrow_mut()).poll_frame(cx),
        }
    }

    #[inline]
    fn is_end_stream(&self) -> bool {
        match self {
            StreamBody::Own(body) => body.is_end_stream(),
            StreamBody::Shared(body) => body.borrow().is_end_stream(),
        }
    }

    #[inline]
    fn size_hint(&self) -> SizeHint {
        match self {
            StreamBody::Own(body) => body.size_hint(),
            StreamBody::Shared(body) => body.borrow().size_hint(),
        }
    }
}
