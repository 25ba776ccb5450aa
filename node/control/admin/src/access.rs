//! Who may do what. A request has a [`Caller`] with a [`Role`]. What an endpoint needs is in
//! [`endpoint_rules`]; one without a rule needs the role `admin`. Roles that are limited to some entities read
//! through [`VisibleStore`], which hides all others, and their writes are checked record by record
//! ([`Approval`]), also against the hosts, paths and upstreams that other roles own ([`ownership`]).

mod approval;
mod caller;
mod claims;
pub(crate) mod endpoint_rules;
mod last_uses;
mod masks;
mod ownership;
mod protected_plugins;
mod role;
mod token;
mod visible;
mod writes;

pub(crate) use approval::Approval;
pub use caller::Caller;
pub use last_uses::TokenUses;
pub(crate) use last_uses::last_use_key;
pub(crate) use masks::{is_sent_back_unchanged, refuse_mask};
pub(crate) use ownership::{conflicts, refuse_overlap};
pub use role::{BUILT_IN_ROLES, Rights, Role};
pub(crate) use role::{EntityRights, StoredRole, is_role_name, roles};
pub use token::AdminToken;
pub(crate) use token::{StoredToken, TokenError, token_key, tokens};
pub(crate) use visible::{VisibleStore, VisibleView, masked, masked_write};
