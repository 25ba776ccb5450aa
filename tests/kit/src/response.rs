//! An HTTP response: status, headers, body.

use serde_json::Value;

#[derive(Clone, Debug)]
pub struct Response {
    pub status: u16,
    /// Headers as sent, in order.
    pub headers: Vec<(String, String)>,
    /// The body without transfer encoding.
    pub body: Vec<u8>,
    /// One line per trailer.
    pub trailers: Vec<String>,
}

impl Response {
    /// The first header of this name, ignoring case.
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self
            .headers
            .iter()
            .find(|(known, _)| known.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }

    /// Like [`Response::header`], but panics if it is missing.
    #[track_caller]
    pub fn required_header(&self, name: &str) -> &str {
        match self.header(name) {
            Some(value) => value,
            None => panic!("no header {name} in {self:?}"),
        }
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The rest of the first line of the body that starts with `start`.
    pub fn echoed(&self, start: &str) -> Option<String> {
        let text = self.text();
        text.lines()
            .find_map(|line| line.strip_prefix(start).map(str::to_owned))
    }

    #[track_caller]
    pub fn json(&self) -> Value {
        match serde_json::from_slice(&self.body) {
            Ok(value) => value,
            Err(error) => panic!("{error} in the body of {} {:?}", self.status, self.text()),
        }
    }

    /// Panics unless the response has this status.
    #[track_caller]
    pub fn expecting(self, status: u16) -> Self {
        assert!(
            self.status == status,
            "expected {status}, got {}: {} {:?}",
            self.status,
            self.text(),
            self.headers
        );
        self
    }

    /// The value of `X-Troop-Revision`.
    #[track_caller]
    pub fn revision(&self) -> u64 {
        let text = self.required_header("X-Troop-Revision");
        match text.parse() {
            Ok(revision) => revision,
            Err(_) => panic!("X-Troop-Revision: {text} is no revision"),
        }
    }
}
