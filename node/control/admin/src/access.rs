//! Who sends a request, and whether they may. A request has a [`Caller`] with a role, and each endpoint says what it
//! [`Needs`]. Which entities a role sees and may change is in [`troop_writer::roles`].

mod caller;
pub(crate) mod endpoint_rules;
mod last_uses;
mod token;

pub use caller::Caller;
pub(crate) use caller::LOCAL;
pub(crate) use endpoint_rules::Needs;
pub use last_uses::TokenUses;
pub(crate) use last_uses::last_use_key;
pub use token::AdminToken;
pub(crate) use token::{StoredToken, TokenError, token_key, tokens};
