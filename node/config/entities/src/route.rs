//! A route.

pub(crate) mod matching;
