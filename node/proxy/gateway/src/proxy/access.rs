//! The phases between the route and the upstream: admission, the plugins, and the filters of the route.

pub(crate) mod admit;
mod blocks;
pub(crate) mod identity_headers;
pub(crate) mod plugins;
pub(super) mod policy;
pub(crate) mod request_filters;
pub(crate) mod withheld_token;
