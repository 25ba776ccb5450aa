//! Names of metrics and log fields (defined only here), log output, access and audit log lines, trace contexts, and
//! Prometheus's text format. Above `debug`, a request logs only failures and its access log line, which a pure function
//! ([`LineFormat`]) writes into the caller's buffer. The crate opens no files and takes the time as an argument. Only
//! [`incident`], [`background`], [`Attempts`] and logging read the clock, and only logging has threads
//! ([`LogWriter`], [`WriteWatch`]) and writes to the standard streams ([`init_logging`]).

mod access;
mod attempts;
mod audit;
pub mod background;
mod calendar;
pub mod captured;
mod exposition;
mod failure;
pub mod field;
mod histogram;
pub mod incident;
mod line_limit;
mod line_output;
mod log_writer;
mod logging;
pub mod metric;
pub mod otlp;
mod repeats;
mod standard_streams;
pub mod trace;
mod write_watch;

pub use access::{
    AccessLine, FormatError, LineFormat, SessionFormat, SessionLine, holds_url, masked_target,
    request_variables, session_variables,
};
pub use attempts::{Attempt, Attempts};
pub use audit::{AuditChain, AuditEntry, AuditError};
pub use calendar::{read_iso, write_iso, write_time_local};
pub use exposition::{Exposition, Labels};
pub use histogram::Histogram;
pub use line_output::LineOutput;
pub use log_writer::{LogWriter, dropped_log_lines};
pub use logging::{LogFormat, LogLevelHandle, LoggingError, init_logging};
pub use metric::Kind;
pub use standard_streams::{FlushLogsOnDrop, flush_logs, write_stderr, write_stdout};
pub use write_watch::WriteWatch;
