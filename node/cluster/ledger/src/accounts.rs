//! An account holds what one caller has used of one quota or budget. Accounts decide on requests, so they are in memory.

mod account;
mod exchange;
pub(crate) mod family;
mod in_memory;
mod shares;
mod sync;
mod table;

pub use account::{Account, AccountKey, Amounts, Column, KeyedShare};
pub use exchange::{AccountExchange, connect};
pub use family::Family;
pub use in_memory::Accounts;
pub use shares::{Changes, SHARES_MAX};
pub use sync::AccountSync;
pub use table::Table;
pub(crate) use table::row_key;
