//! The language of expression routes, such as `http.path ^= "/api" && http.headers.x_tenant == "a"`.
//! Grammar and evaluation are those of the crate `atc-router`, which Kong itself uses, so an expression means
//! the same here. This crate adds the fields and limits, and compiles regexes into less memory (`regexes.rs`).
//!
//! ```text
//! text ─► normalize (old names, limits) ─► grammar ─► types of the fields ─► Expression
//! ```
//!
//! `atc-router` trusts its input: deep nesting overflows its stack, and some spellings of `not in` make it
//! panic. `normalize.rs` prevents both. The router evaluates expressions, the schema rejects invalid ones;
//! both use this crate. They also share [`RouteRegex`], for the `paths` and `headers` of other routes.

mod error;
mod expression;
mod field;
mod flavor;
mod normalize;
mod operands;
mod regexes;
mod route_regex;

pub use crate::error::ExpressionError;
pub use crate::expression::Expression;
pub use crate::field::{Field, Subsystem, field_schema};
pub use crate::flavor::Flavor;
pub use crate::operands::compared_values;
pub use crate::route_regex::{RouteRegex, RouteRegexError, size::regex_bytes};
pub use atc_router::{ast, context};
