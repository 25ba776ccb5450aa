//! A read-only view of a message head, independent of the codec that parsed it.

use crate::edit::Edits;

/// The head of a request or response as it was received.
///
/// Header names are in lower case. Values are raw bytes, since HTTP does not guarantee text.
pub trait Head {
    /// The request method as received; empty for a response.
    fn method(&self) -> &str;

    /// Path and query as received; empty for a response.
    fn target(&self) -> &str;

    /// The first value of a header.
    fn first(&self, name: &str) -> Option<&[u8]>;

    /// Calls `visit` for each value of a header, in order.
    fn each_of(&self, name: &str, visit: &mut dyn FnMut(&[u8]));

    /// Calls `visit` with the name and value of each header, in order.
    fn each(&self, visit: &mut dyn FnMut(&str, &[u8]));
}

/// The head of a request as earlier handlers left it. Its target is the one that was received.
#[derive(Clone, Copy)]
pub struct EditedHead<'a> {
    head: &'a dyn Head,
    headers: &'a Edits,
    method: Option<&'a str>,
}

impl<'a> EditedHead<'a> {
    /// `head` with these changes to its headers.
    pub fn new(head: &'a dyn Head, headers: &'a Edits) -> Self {
        EditedHead {
            head,
            headers,
            method: None,
        }
    }

    /// Sets the method.
    #[must_use]
    pub fn with_method(mut self, method: &'a str) -> Self {
        self.method = Some(method);
        self
    }
}

impl Head for EditedHead<'_> {
    fn method(&self) -> &str {
        self.method.unwrap_or_else(|| self.head.method())
    }

    fn target(&self) -> &str {
        self.head.target()
    }

    fn first(&self, name: &str) -> Option<&[u8]> {
        self.headers.first(self.head, name)
    }

    fn each_of(&self, name: &str, visit: &mut dyn FnMut(&[u8])) {
        self.headers.each_of(self.head, name, visit);
    }

    fn each(&self, visit: &mut dyn FnMut(&str, &[u8])) {
        self.headers.each(self.head, visit);
    }
}

/// Whether a service may take two header names for the same. Many ignore which mark stands between the words: for CGI
/// and PHP, `X-User`, `x_user` and `X.User` are all `HTTP_X_USER`.
pub fn is_same_field(one: &[u8], other: &[u8]) -> bool {
    let is_same = |(one, other): (&u8, &u8)| {
        one.eq_ignore_ascii_case(other) || !(one.is_ascii_alphanumeric() || other.is_ascii_alphanumeric())
    };
    one.len() == other.len() && one.iter().zip(other).all(is_same)
}
