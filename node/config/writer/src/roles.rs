//! Access control for entities: which entities a [`Role`] can see and change. A role that is limited to some entities
//! reads through [`VisibleStore`], which hides all others. Its writes are checked entity by entity (`Approval`),
//! including against the hosts, paths and upstreams that other roles own ([`ownership`]).

mod approval;
mod blocks;
mod claims;
mod consulted;
mod masks;
mod members;
mod ownership;
pub mod privileges;
mod protected_plugins;
mod requester;
mod role;
mod shared_counters;
mod visible;
mod writes;

pub(crate) use approval::Approval;
pub(crate) use consulted::{Consulted, sees};
pub use masks::refuse_mask;
pub(crate) use masks::{is_sent_back_unchanged, refuse_masks};
pub use members::Members;
pub use ownership::{conflicts, order_role_change, refuse_overlap};
pub use requester::Requester;
pub use role::{ADMIN, BUILT_IN_ROLES, EntityRights, Rights, Role, StoredRole, is_role_name, roles};
pub use visible::{VisibleStore, VisibleView, masked, masked_write};
