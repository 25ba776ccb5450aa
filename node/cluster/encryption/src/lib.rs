//! Encryption at rest. [`EncryptedStore`] is a [`Store`](troop_store::Store) over another one. What is written
//! through it gets to the log, the state, snapshots and other nodes as ciphertext, and is plain text again when it
//! is read. The data keys are in the replicated state, encrypted with the operator's key, which every node has in
//! its settings. The store below and the state machine know nothing of keys.

mod change;
mod cipher;
mod conversion;
mod data_key;
mod key_ring;
mod known_forms;
mod ledger_keys;
mod operator_key;
pub mod rewriter;
mod store;
mod stored_row;
mod transaction;
mod view;

pub use change::{Change, ChangeError, Step};
pub use conversion::Conversion;
pub use key_ring::{KeyError, Keys, Status, is_decided, is_used, ring_key};
pub use known_forms::KnownForms;
pub use ledger_keys::LedgerKeys;
pub use operator_key::OperatorKey;
pub use store::EncryptedStore;
pub use view::DecryptedView;
