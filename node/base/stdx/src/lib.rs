//! Small utilities that the standard library lacks. Nothing here depends on the gateway.
//! Only [`clock`] reads the time, and crates of pure logic do not call it: they get the time as an argument.
//!
//! | file | subject |
//! |---|---|
//! | `backoff.rs` | [`Backoff`]: exponential backoff with jitter |
//! | `addr.rs` | [`ClientAddr`], [`ListenAddr`]: an IP address or a unix socket |
//! | `budget.rs` | [`budget`]: bytes that threads draw on, with a share for each owner |
//! | `causes.rs` | [`with_causes`]: the text of an error with its causes |
//! | `clock.rs` | [`clock`]: wall, monotonic and trusted time |
//! | `descriptors.rs` | [`descriptors`]: a reserve of file descriptors |
//! | `escape.rs` | [`escaped`]: any text, made safe to print |
//! | `header_value.rs` | [`header_value()`]: an HTTP header value from text that may be UTF-8 |
//! | `large_change.rs` | [`LargeChange`]: when freed memory is returned at once |
//! | `masked_urls.rs` | [`masked_url`]: a URL with asterisks for its secrets |
//! | `memory.rs` | [`memory`]: the size of each cache, history and buffer, and what it holds |
//! | `network.rs` | [`Network`]: an IP address or a range of addresses |
//! | `pem.rs` | [`PemSource`]: a certificate or key, as a file or as text |
//! | `plural.rs` | [`counted`]: a number with its noun |
//! | `spelling.rs` | [`nearest`]: the name that a misspelt one means |
//! | `units.rs` | parsing of `10s`, `500ms`, `64k` |

mod addr;
mod backoff;
pub mod budget;
mod causes;
pub mod clock;
pub mod descriptors;
mod escape;
mod header_value;
mod large_change;
mod masked_urls;
pub mod memory;
mod network;
mod pem;
mod plural;
mod spelling;
mod units;

pub use crate::addr::{ClientAddr, ListenAddr, RELAY_SOURCE};
pub use crate::backoff::Backoff;
pub use crate::causes::with_causes;
pub use crate::escape::{escaped, escaped_lines};
pub use crate::header_value::header_value;
pub use crate::large_change::LargeChange;
pub use crate::masked_urls::{MASK, masked_url, url_without_credentials, with_masked_urls};
pub use crate::network::{CLIENT_PREFIX, Network};
pub use crate::pem::PemSource;
pub use crate::plural::counted;
pub use crate::spelling::{distance, nearest};
pub use crate::units::{UnitError, parse_duration, parse_size};
