//! The lines of the audit log, each chained to the line before by a SHA-256 hash. A line is a JSON object. Its
//! last member, `hash`, is the hash of the text before it, which contains the hash of the previous line. So a
//! line that was changed, removed or inserted later breaks the chain, except at the end of the log.

use crate::calendar::write_iso;
use aws_lc_rs::digest::{SHA256, digest};
use serde::Serialize;
use serde_json::Value;
use thiserror::Error;

/// The text that precedes the hash at the end of a line. The hash has `HASH_DIGITS` hexadecimal digits.
const HASH_MEMBER: &str = ",\"hash\":\"";
const HASH_DIGITS: usize = 64;
const END: &str = "\"}";

/// One request to the Admin API. It holds no secret, no query and no body.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct AuditEntry {
    /// The name of the caller's token, or `admin` if no token is required. It is missing if the caller could not be
    /// identified.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub who: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// Id of the token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    pub from: String,
    pub method: String,
    pub path: String,
    /// The response status. It is missing if the client disconnected before the response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    /// The configuration revision that the request created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// Why the request was refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
    /// The number of further similar requests that were not logged separately.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub more: Option<u64>,
}

#[derive(Serialize)]
struct Line<'a> {
    number: u64,
    time: &'a str,
    #[serde(flatten)]
    entry: &'a AuditEntry,
    previous: &'a str,
}

/// The current end of the audit log's hash chain, from which the next line continues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditChain {
    next: u64,
    previous: String,
}

#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum AuditError {
    #[error("it is no line of an audit log")]
    Unreadable,
    #[error("line {0} was changed")]
    Changed(u64),
    #[error("line {found} follows line {before}: lines between them are missing")]
    Gap { before: u64, found: u64 },
    #[error("line {0} does not continue the line before it")]
    Broken(u64),
}

impl Default for AuditChain {
    /// Returns an empty chain, for the first line of the first log.
    fn default() -> Self {
        AuditChain {
            next: 1,
            previous: "0".repeat(HASH_DIGITS),
        }
    }
}

impl AuditChain {
    /// Returns the state of the chain after `line`, and verifies that line's hash.
    ///
    /// # Errors
    /// Fails if the text is not an audit log line or has been modified.
    pub fn after(line: &str) -> Result<Self, AuditError> {
        let (text, hash) = split(line).ok_or(AuditError::Unreadable)?;
        let document: Value = serde_json::from_str(line).map_err(|_| AuditError::Unreadable)?;
        let number = document["number"].as_u64().ok_or(AuditError::Unreadable)?;
        if hash_of(text) != hash {
            return Err(AuditError::Changed(number));
        }
        Ok(AuditChain {
            next: number.saturating_add(1),
            previous: hash.to_owned(),
        })
    }

    /// Number of the next line.
    pub fn next_number(&self) -> u64 {
        self.next
    }

    /// Hash of the last line.
    pub fn hash(&self) -> &str {
        &self.previous
    }

    /// Formats the next line of the log, including its line feed, and advances the chain.
    pub fn append(&mut self, unix_ms: u64, entry: &AuditEntry) -> String {
        let mut time = Vec::new();
        write_iso(unix_ms, &mut time);
        let line = Line {
            number: self.next,
            time: &String::from_utf8_lossy(&time),
            entry,
            previous: &self.previous,
        };
        let mut json = Vec::with_capacity(512);
        serde_json::to_writer(&mut json, &line).expect("invariant: texts and numbers can be written as JSON");
        let mut text = String::from_utf8(json).expect("invariant: JSON is UTF-8");
        // Escape the text before hashing it, because no byte may change afterwards.
        if let std::borrow::Cow::Owned(escaped) = troop_stdx::escaped(&text) {
            text = escaped;
        }
        text.pop();
        let hash = hash_of(&text);
        text.push_str(HASH_MEMBER);
        text.push_str(&hash);
        text.push_str(END);
        text.push('\n');
        self.next += 1;
        self.previous = hash;
        text
    }

    /// Checks that a line continues the chain, and advances the chain.
    ///
    /// # Errors
    /// Returns what is wrong with the line.
    pub fn check(&mut self, line: &str) -> Result<(), AuditError> {
        let after = AuditChain::after(line)?;
        let found = after.next - 1;
        if found > self.next {
            let before = self.next - 1;
            return Err(AuditError::Gap { before, found });
        }
        let document: Value = serde_json::from_str(line).map_err(|_| AuditError::Unreadable)?;
        if found != self.next || document["previous"] != self.previous.as_str() {
            return Err(AuditError::Broken(found));
        }
        *self = after;
        Ok(())
    }
}

/// Splits a line into the hashed text and the hash.
fn split(line: &str) -> Option<(&str, &str)> {
    let rest = line.trim_end_matches('\n').strip_suffix(END)?;
    let (text, hash) = rest.split_at_checked(rest.len().checked_sub(HASH_DIGITS)?)?;
    Some((text.strip_suffix(HASH_MEMBER)?, hash))
}

fn hash_of(text: &str) -> String {
    let mut digits = [0; HASH_DIGITS];
    hex::encode_to_slice(digest(&SHA256, text.as_bytes()), &mut digits)
        .expect("invariant: the length is that of a digest");
    String::from_utf8_lossy(&digits).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(path: &str) -> AuditEntry {
        AuditEntry {
            who: Some("ci".into()),
            role: Some("admin".into()),
            token: Some("Abc".into()),
            from: "10.0.0.1".into(),
            method: "POST".into(),
            path: path.into(),
            status: Some(201),
            revision: Some(7),
            ..AuditEntry::default()
        }
    }

    fn lines() -> Vec<String> {
        let mut chain = AuditChain::default();
        ["/a", "/b", "/c", "/d"]
            .map(|path| chain.append(1_790_000_000_123, &entry(path)))
            .into()
    }

    fn check(lines: &[&str]) -> Result<(), AuditError> {
        let mut chain = AuditChain::default();
        lines.iter().try_for_each(|line| chain.check(line))
    }

    /// Audit logs are kept for years, so their byte format must not change.
    #[test]
    fn the_bytes_of_a_line_stay_as_they_are() {
        let expected = concat!(
            r#"{"number":1,"time":"2026-09-21T14:13:20.123+00:00","who":"ci","role":"admin","token":"Abc","#,
            r#""from":"10.0.0.1","method":"POST","path":"/a","status":201,"revision":7,"#,
            r#""previous":"0000000000000000000000000000000000000000000000000000000000000000""#,
        );
        let line = &lines()[0];
        let (text, hash) = split(line).unwrap();
        assert_eq!(text, expected);
        assert_eq!(hash, hash_of(expected));
    }

    #[test]
    fn a_changed_removed_inserted_or_moved_line_breaks_the_chain() {
        let lines = lines();
        let [a, b, c, d] = [0, 1, 2, 3].map(|at| lines[at].as_str());
        assert_eq!(check(&[a, b, c, d]), Ok(()));
        let changed = b.replace("10.0.0.1", "10.0.0.2");
        assert_eq!(check(&[a, &changed, c]), Err(AuditError::Changed(2)));
        let missing = AuditError::Gap { before: 1, found: 3 };
        assert_eq!(check(&[a, c]), Err(missing));
        assert_eq!(check(&[a, b, b]), Err(AuditError::Broken(2)));
        // Forge a line with a recomputed hash, as an attacker with write access to the file would.
        let mut other = AuditChain::after(a).unwrap();
        let forged = other.append(0, &entry("/x"));
        assert_eq!(check(&[a, &forged, c]), Err(AuditError::Broken(3)));
        for text in ["", "{}", "é", "{\"number\":1}"] {
            assert_eq!(check(&[text]), Err(AuditError::Unreadable), "{text}");
        }
    }

    #[test]
    fn a_chain_continues_after_its_last_line() {
        let lines = lines();
        let mut chain = AuditChain::after(&lines[1]).unwrap();
        assert_eq!(chain.next_number(), 3);
        assert_eq!(chain.check(&lines[2]), Ok(()));
    }
}
