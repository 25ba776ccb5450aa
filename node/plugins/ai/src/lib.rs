//! The plugins for language models, and their shared code: models and providers, request and response formats, and
//! token counting.
//!
//! Internally, a model call is a chat in OpenAI's format. `client_api.rs` converts other client APIs to that format,
//! and `formats.rs` converts it to the providers' formats.

pub mod ai_budget;
pub mod ai_mcp_proxy;
pub mod ai_prompt_decorator;
pub mod ai_prompt_guard;
pub mod ai_prompt_template;
pub mod ai_proxy;
pub mod ai_proxy_advanced;
pub mod ai_rate_limiting_advanced;
pub mod ai_request_transformer;
pub mod ai_response_transformer;
pub(crate) mod answer;
pub(crate) mod block_order;
pub(crate) mod budgets;
pub(crate) mod call;
pub(crate) mod call_limits;
pub(crate) mod chat;
pub(crate) mod client_api;
pub(crate) mod conditions;
pub(crate) mod formats;
pub(crate) mod google;
pub(crate) mod json;
pub(crate) mod members;
pub(crate) mod message;
pub(crate) mod model;
pub(crate) mod model_list;
pub(crate) mod native;
pub(crate) mod options;
pub(crate) mod request;
pub(crate) mod schema;
pub(crate) mod stream;
pub(crate) mod threads;
mod token_limits;
pub(crate) mod tokens;
pub(crate) mod unsigned_thoughts;
mod warnings;

pub use budgets::{released_file as budget_file, spending::Spending};
