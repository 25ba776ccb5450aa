//! Headers that can be copied from one message to another: all but those about a connection or a length.

use http::{HeaderName, header};

/// Headers about the connection, and those that follow from the body.
const NOT_OF_THE_CONTENT: [HeaderName; 7] = [
    header::CONNECTION,
    header::CONTENT_LENGTH,
    header::TE,
    header::TRAILER,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    HeaderName::from_static("keep-alive"),
];

/// Whether a message made by a plugin can have this header of another message.
pub fn is_about_content(name: &HeaderName) -> bool {
    !NOT_OF_THE_CONTENT.contains(name) && name.as_str() != "proxy-connection"
}
