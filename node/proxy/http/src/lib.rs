//! The protocol-independent parts of HTTP messages: headers, bodies, compression and error responses, with the limits
//! and timers that apply to them.

mod body_files;
pub mod body_memory;
pub mod chunked;
mod client_request;
pub mod compression;
mod compressor;
pub mod conditions;
pub mod error;
pub mod error_pages;
pub mod grpc;
mod header_overlay;
pub mod header_parser;
pub mod header_scan;
mod header_table;
mod header_view;
pub mod host;
mod interim_responses;
pub mod known_header;
mod limits;
pub mod location;
mod optional_body;
pub mod pace;
mod real_ip;
mod replay_buffer;
mod request_body;
mod request_id;
mod slow_bodies;
mod spool;
pub mod timer;
pub mod trailers;

pub use body_files::{BodyFileOptions, BodyFiles};
pub use body_memory::{BodyMemory, Demand, MemorySource};
pub use chunked::{ChunkedDecoder, Decoded};
pub use client_request::{ClientRequest, TargetScheme};
pub use compression::CompressionOptions;
pub use compressor::{Compressor, Compressors};
pub use error::{AcceptedFormat, Ambiguity, ErrorResponse, ProxyError, Refusal};
pub use error_pages::{ErrorPages, ErrorTemplate, ErrorTemplateError};
pub use header_overlay::HeaderOverlay;
pub use header_parser::SyntaxError;
pub use header_scan::HeaderScan;
pub use header_table::HeaderTable;
pub use host::{CheckedHost, HostCache};
pub use interim_responses::InterimResponses;
pub use known_header::KnownHeader;
pub use limits::{Limits, Timeouts};
pub use optional_body::OptionalBody;
pub use real_ip::RealIp;
pub use request_body::{
    BodyReader, ClientConnection, RequestBody, RequestBodyError,
    readers::{Backlog, CopyOwner, RepeatedBody},
};
pub use request_id::{RequestId, RequestIdGenerator};
pub use slow_bodies::{SlowBodies, SlowBody};
pub use spool::Spool;
pub use timer::{ConnectionState, ConnectionTimer, Timers, WallClock};
pub use trailers::{Trailers, TrailersError};
