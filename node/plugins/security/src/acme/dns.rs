//! The DNS-01 challenge (RFC 8555 §8.4), which proves control of a name with a TXT record. Wildcard certificates
//! require it.

mod api;
mod cloudflare;
pub(super) mod fields;
mod httpreq;
mod lookup;
mod name_server;
mod placement;
pub(super) mod propagation;
pub(super) mod provider;
pub(super) mod published;
mod rfc2136;
mod route53;
mod tsig;
mod txt_record;
mod zone;
