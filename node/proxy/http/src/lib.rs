//! What an HTTP message is made of, whatever its connection: headers, bodies, compression and error responses, with the
//! limits and timers that apply to them.

pub mod body_files;
pub mod body_memory;
pub mod chunked;
pub mod client_request;
pub mod compression;
pub mod compressor;
pub mod conditions;
pub mod early_hints;
pub mod error;
pub mod error_pages;
pub mod grpc;
pub mod header_overlay;
pub mod header_parser;
pub mod header_scan;
pub mod header_table;
mod header_view;
pub mod host;
pub mod known_header;
pub mod limits;
pub mod location;
pub mod optional_body;
pub mod pace;
pub mod real_ip;
mod replay_buffer;
pub mod request_body;
pub mod request_id;
pub mod slow_bodies;
pub mod spool;
pub mod timer;
pub mod trailers;
