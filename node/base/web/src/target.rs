//! The characters that must be percent-encoded in the target of a request. `%` is not one of them, so that encoded
//! characters are not encoded twice.

use percent_encoding::{AsciiSet, CONTROLS};

/// What neither a path nor a query may have.
pub const NOT_IN_TARGET: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'<')
    .add(b'>')
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

pub const NOT_IN_PATH: &AsciiSet = &NOT_IN_TARGET.add(b'?');
