//! The trait through which the Admin API turns encryption at rest on and off.

use crate::node::traits::ControlError;
use futures_util::future::BoxFuture;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EncryptionChange {
    On,
    Off,
    /// All values are encrypted anew.
    NewDataKey,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncryptionStatus {
    /// `off`, `encrypting`, `on` or `decrypting`.
    pub state: &'static str,
    /// Fingerprint of the key that is needed to read the configuration or its history.
    pub key: Option<String>,
    /// Number of the data key of new values.
    pub data_key: Option<u32>,
    /// The history up to this revision has values in plain text.
    pub plain_history: Option<u64>,
    /// Nodes that do not have the key of this one, or do not respond.
    pub nodes_without_key: Vec<String>,
}

pub trait EncryptionControl: Send + Sync + 'static {
    fn status(&self) -> BoxFuture<'_, Result<EncryptionStatus, ControlError>>;

    /// Begins a change. Returns at once.
    fn change(&self, change: EncryptionChange) -> BoxFuture<'_, Result<(), ControlError>>;
}
