//! A response on its way into the cache, in two forms: as the service sent it, and as the filters before the cache left
//! it. Only its last chunk decides which one is stored.

use super::{
    cache::{BODY_MAX_BYTES, StoredResponse},
    coalescing::Fetch,
};
use http::HeaderMap;
use std::sync::Arc;
use troop_plugin_api::Chunk;
use troop_stdx::budget::{Charge, Need, UNCHARGED_MAX_BYTES};

#[derive(Clone)]
pub(super) struct Storing {
    pub fetch: Arc<Fetch>,
    pub unfiltered: Option<Form>,
    pub filtered: Option<Form>,
    pub charge: Option<Charge>,
    /// Whether a filter before the cache has asked if the response is a hit. Such a filter may skip hits.
    pub is_asked_for_hit: bool,
}

impl Storing {
    /// The form to store. `None` if the body broke off or is too large.
    ///
    /// Kong stores what the filters made of a response, and some scripts skip hits for that reason. What such a script
    /// did to the head is kept. A changed body or status is not, because it may be for one client, and the other filters
    /// would change it twice. The filters are then not told of hits, so that all of them run again.
    pub fn finish(self) -> Option<StoredResponse> {
        let mut unfiltered = self.unfiltered?.finish()?;
        if self.is_asked_for_hit {
            match self.filtered.and_then(Form::finish) {
                Some(own) if own.status == unfiltered.status && own.body == unfiltered.body => {
                    return Some(own);
                }
                _ => unfiltered.conceals_hit = true,
            }
        }
        Some(unfiltered)
    }

    /// Whether there is memory to add the chunk to a form. If not, the response is sent without being stored.
    pub fn reserve(&mut self, chunk: &Chunk) -> bool {
        let fits = self.grow(chunk);
        if !fits {
            self.fetch.end(false);
        }
        fits
    }

    fn grow(&mut self, chunk: &Chunk) -> bool {
        let forms = self.unfiltered.iter().chain(&self.filtered);
        let Some(held) = forms.map(|form| form.body.len()).reduce(usize::saturating_add) else {
            return false;
        };
        let bytes = held + chunk.data.len().min(BODY_MAX_BYTES);
        let charge = self.charge.as_mut().filter(|_| bytes > 2 * UNCHARGED_MAX_BYTES);
        charge.is_none_or(|charge| charge.grow_or_report(bytes, Need::Optional))
    }
}

#[derive(Clone)]
pub(super) struct Form {
    /// Without its body.
    response: StoredResponse,
    body: Vec<u8>,
    is_complete: bool,
}

impl Form {
    pub fn of(response: StoredResponse, has_body: bool) -> Form {
        Form {
            response,
            body: Vec::new(),
            is_complete: !has_body,
        }
    }

    /// Gives the form up when its body becomes too large.
    pub fn add(form: &mut Option<Form>, chunk: &Chunk) {
        *form = form
            .take()
            .filter(|form| form.body.len() + chunk.data.len() <= BODY_MAX_BYTES);
        if let Some(form) = form {
            form.body.extend_from_slice(&chunk.data);
            form.is_complete = chunk.last;
        }
    }

    /// Keeps the trailers for the filters of hits.
    pub fn set_trailers(&mut self, trailers: Option<Box<HeaderMap>>) {
        self.response.trailers = trailers;
    }

    /// `None` if the body broke off.
    fn finish(self) -> Option<StoredResponse> {
        self.is_complete.then(|| StoredResponse {
            // Without spare capacity, which the cache would not count.
            body: self.body.into_boxed_slice().into(),
            ..self.response
        })
    }
}
