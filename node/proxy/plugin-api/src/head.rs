//! A read-only view of a message head, independent of the codec that parsed it.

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

    /// The size of all headers as lines of HTTP/1.1, each with colon, space and line end.
    fn header_bytes(&self) -> usize {
        let mut bytes = 0;
        self.each(&mut |name, value| bytes += name.len() + value.len() + ": \r\n".len());
        bytes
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
