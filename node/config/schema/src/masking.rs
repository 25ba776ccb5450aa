//! Which values are hidden from readers without the right to see secrets, and in diffs, histories, events and errors.
//!
//! Kong's schemas call few fields `encrypted`, and those of other people's plugins hardly any. So more is derived:
//! whatever may come from a vault, values of headers, fields that are named like a secret, and credentials in URLs.
//! Names and references to vaults stay readable. `/schemas` reports none of this.

mod messages;
mod parts;
mod records;
mod traced;

pub use messages::MessageMask;
pub(crate) use messages::masked_errors;
pub use parts::{HiddenPart, hidden_parts};
pub use traced::traced_route_secrets;
