//! Authentication and access control of the Admin API. Each request has a [`Caller`] with a role, and each endpoint
//! declares the permission that it [`Needs`]. [`troop_writer::roles`] decides which entities a role can read and
//! change.

mod caller;
pub(crate) mod endpoint_rules;
mod last_uses;
pub(crate) mod relayed;
mod token;

pub use caller::Caller;
pub(crate) use caller::LOCAL;
pub(crate) use endpoint_rules::Needs;
pub use last_uses::TokenUses;
pub(crate) use last_uses::last_use_key;
pub use token::AdminToken;
pub(crate) use token::{StoredToken, TokenError, token_key, tokens};
