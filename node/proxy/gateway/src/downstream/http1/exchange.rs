//! One request with its response.
//!
//! This takes some kilobytes of memory. An idle connection does not hold them, and a worker uses them again for
//! the next request instead of allocating and freeing them.

use crate::{
    downstream::http1::{
        close_reason::CloseReason, connection::Http1Connection, request::ParsedRequest,
        response::send_response,
    },
    proxy::{self, response_headers::AfterResponse},
};
use std::{
    cell::{Cell, RefCell},
    convert::Infallible,
    future::{Future, poll_fn},
    pin::{Pin, pin},
    rc::Rc,
    task::{Context, Poll},
};

/// Spare places of a worker: as many as it has requests at once under high load.
const SPARE_MAX: usize = 64;

thread_local! {
    static SPARE: RefCell<Vec<Place>> = const { RefCell::new(Vec::new()) };
}

type ExchangeResult = Result<AfterResponse, CloseReason>;

pub(super) struct Exchange {
    /// `None` at the end.
    place: Option<Place>,
}

/// The memory of one exchange after the other.
struct Place {
    exchanges: Pin<Box<dyn Future<Output = Infallible>>>,
    slot: Rc<Slot>,
}

/// Where a request goes in and its result comes out.
#[derive(Default)]
struct Slot {
    request: Cell<Option<(Rc<Http1Connection>, ParsedRequest)>>,
    result: Cell<Option<ExchangeResult>>,
}

impl Exchange {
    pub fn start(connection: &Rc<Http1Connection>, request: ParsedRequest) -> Self {
        let spare = SPARE.try_with(|spare| spare.borrow_mut().pop()).ok().flatten();
        let place = spare.unwrap_or_else(Place::new);
        place.slot.request.set(Some((Rc::clone(connection), request)));
        Exchange { place: Some(place) }
    }
}

impl Future for Exchange {
    type Output = ExchangeResult;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<ExchangeResult> {
        let Some(place) = &mut self.place else {
            return Poll::Pending;
        };
        // Always pending: in the end it waits for another request.
        let _ = place.exchanges.as_mut().poll(cx);
        let Some(result) = place.slot.result.take() else {
            return Poll::Pending;
        };
        if let Some(place) = self.place.take() {
            place.keep();
        }
        Poll::Ready(result)
    }
}

impl Place {
    fn new() -> Self {
        let slot = Rc::<Slot>::default();
        Place {
            exchanges: Box::pin(serve_requests(Rc::clone(&slot))),
            slot,
        }
    }

    fn keep(self) {
        // At the end of the thread there is no place for it.
        let _ = SPARE.try_with(|spare| {
            let mut spare = spare.borrow_mut();
            if spare.len() < SPARE_MAX {
                spare.push(self);
            }
        });
    }
}

async fn serve_requests(slot: Rc<Slot>) -> Infallible {
    loop {
        let next = poll_fn(|_| slot.request.take().map_or(Poll::Pending, Poll::Ready));
        let (connection, request) = next.await;
        let result = exchange(&connection, request).await;
        // Whoever closes the connection must be the only one who holds it.
        drop(connection);
        slot.result.set(Some(result));
    }
}

async fn exchange(connection: &Rc<Http1Connection>, request: ParsedRequest) -> ExchangeResult {
    let mut response = None;
    {
        let body = connection.start_body(&request);
        let mut serving = pin!(proxy::serve(connection.client(), request.head, body));
        poll_fn(|cx| match serving.as_mut().poll(cx) {
            Poll::Ready(ready) => {
                response = Some(ready);
                Poll::Ready(Ok(()))
            }
            Poll::Pending => connection.poll_while_waiting(cx).map(Err),
        })
        .await?;
    }
    let response = response.as_mut().expect("invariant: set when it was ready");
    send_response(connection, response).await
}
