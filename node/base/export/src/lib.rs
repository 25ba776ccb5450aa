//! Sends log entries and spans to other servers, in the background. Requests never wait for it.
//!
//! | file | subject |
//! |---|---|
//! | `queue.rs` | a queue with limits, its batches and their retries |
//! | `memory.rs` | the memory that queues share |
//! | `collector.rs`, `endpoint.rs` | OTLP over HTTP and gRPC |
//! | `exporter.rs` | the spans that the node itself records |

mod collector;
mod endpoint;
mod exporter;
mod memory;
mod queue;
mod retry_info;

pub use collector::{Collector, Destination, DestinationError, Spans};
pub use endpoint::{Endpoint, EndpointError};
pub use exporter::Exporter;
pub use memory::QueueMemory;
pub use queue::{BoundedQueue, Delivery, DroppedRecords, QueueOptions, Queued, SendError};
