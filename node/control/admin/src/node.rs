//! What the Admin API needs from the rest of the node, as traits and plain data. The program implements the traits;
//! tests have their own implementations.

pub(crate) mod encryption;
pub(crate) mod log_level;
pub(crate) mod logins;
pub(crate) mod members;
pub(crate) mod traits;
