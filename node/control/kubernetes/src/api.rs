//! The client of the API server: requests, lists and watches. Connections come from `troop-client`.
//!
//! `kube::Client` is not used: it reads responses of any size, and logs one that it cannot parse, be it a Secret.

mod client;
mod credentials;
mod error;
mod json;
mod kubeconfig;
mod position;
#[cfg(test)]
mod tests;
mod watching;

pub use client::{Api, Source};
pub use error::ApiError;
pub use position::Position;
pub use watching::{Update, watch};
