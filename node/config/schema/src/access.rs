//! Declares how a field in a plugin's configuration decides which clients are admitted.

use crate::record::Record;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Access {
    /// Whoever knows the value can be admitted, as with a password or the key that signs a session. That holds while the
    /// record which has the field satisfies the condition. Other masked values, such as a script or the password of a
    /// database, admit no client.
    Credential(fn(&Record) -> bool),
    /// The field lists the clients, issuers or CAs that are admitted.
    AllowList,
    /// The field lists the clients that are refused.
    DenyList,
}
