//! Decides which values are hidden from readers who may not see secrets, and in diffs, histories, events and errors.
//!
//! Kong's schemas mark few fields as `encrypted`, and third-party plugins hardly any. So troop also masks fields that
//! accept vault references, header values, and credentials in URLs. Each field declares its `Masking`; for other people's
//! plugins, `undeclared_fields.rs` fills it in. Names and vault references stay readable. `/schemas` reports none of this.

mod kept;
mod messages;
mod parts;
mod records;
mod traced;

pub use kept::has_mask;
pub(crate) use kept::keep_secrets;
pub use messages::MessageMask;
pub(crate) use messages::masked_errors;
pub use parts::{HiddenPart, hidden_parts};
pub use traced::{header_secrets, is_searched_in_logs, traced_route_secrets};
