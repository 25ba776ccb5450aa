//! The gateway's memory budget for request and response bodies. Each service gets a share of it, and so does each route
//! without a service.

use crate::{
    protections::admission::held_input::InputCharge,
    proxy::{ProxyOutcome, RequestState, client::Client},
};
use arc_swap::ArcSwap;
use bytes::Bytes;
use std::sync::Arc;
use troop_compiled::CompiledConfig;
use troop_http::{Limits, MemorySource, OptionalBody, ProxyError, Refusal};
use troop_plugin_api::{Reply, ReplyBody, keys};
use troop_stdx::{
    budget::{Budget, Charge, Charged, Need, UNCHARGED_MAX_BYTES},
    memory::{self, Part, Sizes},
};
use troop_telemetry::incident::{self, IncidentKind};
use uuid::Uuid;

/// The owner id under which all HTTP/3 connections together are charged to the budget. No entity has this id.
const HTTP3_OWNER: u128 = u128::MAX;
/// HTTP/3 connections may use at most the budget divided by this, because their clients can fall back to TCP.
const HTTP3_DIVISOR: usize = 4;

/// A reservation in the memory budget for HTTP/3 handshakes, windows or incomplete frames. Dropping it releases the
/// memory.
pub(crate) struct Http3Memory(Charge);

impl Http3Memory {
    pub fn new(budget: &Arc<Budget>) -> Self {
        Http3Memory(budget.charge(HTTP3_OWNER))
    }

    /// Resizes the reservation to `bytes`. Returns false, and leaves it unchanged, if the budget has no room.
    pub fn resize_required(&mut self, bytes: usize) -> bool {
        self.resize(bytes, self.share_bytes(), Need::Required)
    }

    /// Resizes a reservation for handshakes, and returns false if there is no room. Handshakes leave the last quarter
    /// of HTTP/3's share to established connections, because a client that is refused loses no request.
    pub fn resize_for_handshakes(&mut self, bytes: usize) -> bool {
        self.resize(bytes, self.share_bytes() * 3 / 4, Need::Required)
    }

    /// Resizes a reservation for memory that only saves time, and returns false if there is no room. Such
    /// memory may take only half of HTTP/3's share, which leaves the rest for required memory.
    pub fn resize_optional(&mut self, bytes: usize) -> bool {
        self.resize(bytes, self.share_bytes() / 2, Need::Optional)
    }

    fn share_bytes(&self) -> usize {
        self.0.budget().max_bytes() / HTTP3_DIVISOR
    }

    /// Grows the reservation only if all reservations of HTTP/3 together stay within `total_max_bytes`. A lack of
    /// required memory is reported as an incident.
    fn resize(&mut self, bytes: usize, total_max_bytes: usize, need: Need) -> bool {
        let charge = &mut self.0;
        if bytes <= charge.bytes() {
            charge.shrink(bytes);
            return true;
        }
        let fits = charge.other_bytes().saturating_add(bytes) <= total_max_bytes && charge.grow(bytes, need);
        if !fits && matches!(need, Need::Required) {
            charge.report_shortage();
        }
        fits
    }
}

pub(crate) fn new(limits: &Limits, config: &Arc<ArcSwap<CompiledConfig>>) -> Arc<Budget> {
    let config = Arc::clone(config);
    let report = move |budget: &Budget, owner: u128| {
        incident::report(IncidentKind::MemoryShort, owner, || {
            detail(&config.load(), budget, owner)
        });
    };
    let max_bytes = Sizes::within(limits.memory_max_bytes).max_bytes(Part::Bodies);
    let budget = Budget::new(max_bytes, Box::new(report));
    budget.set_enforced(limits.protects_memory);
    memory::track(Part::Bodies, &budget, Budget::used_bytes);
    budget
}

fn detail(config: &CompiledConfig, budget: &Budget, owner: u128) -> String {
    let name = |owner: u128| {
        let id = Uuid::from_u128(owner);
        match config.service(id).map(|service| service.name.as_deref()) {
            Some(Some(name)) => format!("service {name}"),
            Some(None) => format!("service {id}"),
            None if owner == HTTP3_OWNER => "connections of HTTP/3".to_owned(),
            None if id.is_nil() => "requests without a route yet".to_owned(),
            None => format!("route {id}"),
        }
    };
    let (largest, bytes) = budget.largest_owner().unwrap_or((owner, 0));
    let lacking = match owner {
        HTTP3_OWNER => format!(
            "handshakes or headers of HTTP/3, which may take {} MiB,",
            (budget.max_bytes() / HTTP3_DIVISOR) >> 20
        ),
        _ => format!("bodies of {}", name(owner)),
    };
    format!(
        "{lacking} find no room; {} of {} MiB are held by {}",
        bytes >> 20,
        budget.max_bytes() >> 20,
        name(largest)
    )
}

impl MemorySource for Client {
    fn charge(&self) -> Charge {
        let (service, route) = self.body_owner.get();
        let owner = if service.is_nil() { route } else { service };
        self.worker.body_budget.charge(owner.as_u128())
    }
}

impl Client {
    /// Returns an empty charge for input that this connection holds before any request has taken it.
    pub fn input_charge(&self) -> InputCharge {
        self.worker.admission.held_input.charge(&self.slot)
    }
}

impl RequestState<'_> {
    /// Charges the request's bodies to its service and route from now on. Before routing, both ids are nil.
    #[inline]
    pub fn set_body_owner(&self) {
        self.client
            .body_owner
            .set((self.routing.service, self.routing.route));
    }

    /// Charges the body of a plugin's response to the memory budget, because it stays in memory until the client has
    /// read it. Cache hits are exempt, because the cache accounts for its memory itself.
    pub fn charged_reply(
        &self,
        plugin: &'static str,
        mut reply: Box<Reply>,
        request_body: &mut OptionalBody,
    ) -> ProxyOutcome {
        if let ReplyBody::Exact { bytes, .. } = &mut reply.body
            && bytes.len() > UNCHARGED_MAX_BYTES
            && !self.shared.has(keys::PROXY_CACHE_HIT)
        {
            // Free the request body first. It is no longer needed and may be holding the required memory.
            request_body.set(None);
            let mut charge = self.client.charge();
            if !charge.grow_or_report(bytes.len(), Need::Required) {
                return ProxyError::Refused(Refusal::MemoryShort).into();
            }
            *bytes = Bytes::from_owner(Charged(std::mem::take(bytes), charge));
        }
        ProxyOutcome::PluginResponse(plugin, reply)
    }
}
