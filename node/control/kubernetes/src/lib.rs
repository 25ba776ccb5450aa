//! The Kubernetes controller: turns Ingresses, Gateway API resources and Kong's resources into entities.
//!
//! ```text
//! API server ─ api ─► Resources ─ translators ─► entities ─► store;  statuses, Events, Services ─► API server
//! ```

pub mod api;
pub mod cluster_secret;
pub mod controller;
pub mod endpoints;
pub mod engine;
mod entities;
mod feedback;
pub mod gateway_api;
pub mod ingress;
pub mod ingress_kinds;
pub mod ingress_rule;
pub mod kong;
mod masking;
pub mod members;
pub mod model;
mod nginx;
pub mod reference_grant;
pub mod supervision;
#[cfg(test)]
pub mod testing;
pub mod translators;
pub mod webhook;
