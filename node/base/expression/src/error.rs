//! The limits of an expression, and the errors of parsing one.

use thiserror::Error;

/// Longest expression. Parsing one takes memory of some hundred times its length.
pub(crate) const LENGTH_MAX_BYTES: usize = 64 * 1024;

/// Nested brackets. Each level takes a dozen stack frames when the expression is parsed or evaluated.
pub(crate) const DEPTH_MAX: usize = 64;

/// `&&` and `||` in one expression. A chain of them is parsed into a tree that is as deep as the chain is
/// long.
pub(crate) const OPERATORS_MAX: usize = 1_000;

#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ExpressionError {
    #[error("an expression has {LENGTH_MAX_BYTES} bytes at most")]
    TooLong,
    #[error("brackets are nested {DEPTH_MAX} deep at most")]
    TooDeep,
    #[error("an expression has {OPERATORS_MAX} `&&` and `||` at most")]
    TooManyTerms,
    /// A syntax error, an unknown field or a type mismatch. Kong: the text is the same.
    #[error("{0}")]
    Wrong(String),
    /// Impossible path segments, such as `2_1`. Kong: the text is the same.
    #[error("illformed http.path.segments.* field")]
    Segments,
}
