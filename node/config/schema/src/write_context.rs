//! The current time and the source of random bytes for a write, both supplied by the caller.
//!
//! All timestamps and ids come from here, so that tests are deterministic and a replicated log entry contains the
//! values that its proposer chose.

use serde_json::{Number, Value};
use uuid::{Builder, Uuid};

/// The characters that generated keys and secrets consist of.
const ALPHABET: &[u8; 62] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
/// Kong: generated keys and secrets have 32 characters.
const TOKEN_LEN: usize = 32;
/// Random bytes from this value upwards are discarded to avoid modulo bias. It is the largest multiple of the
/// alphabet's size that fits into a byte.
const FAIR_BYTES: u8 = 248;

pub struct WriteContext<'a> {
    now_ms: u64,
    random: &'a mut dyn FnMut() -> [u8; 16],
}

impl<'a> WriteContext<'a> {
    /// Creates a context. `now_ms` is the time in milliseconds since 1970, and `random` must return 16 unpredictable
    /// bytes on each call.
    pub fn new(now_ms: u64, random: &'a mut dyn FnMut() -> [u8; 16]) -> Self {
        WriteContext { now_ms, random }
    }

    /// Returns the time of the write in milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Generates a random (version 4) UUID.
    pub fn uuid(&mut self) -> Uuid {
        Builder::from_random_bytes((self.random)()).into_uuid()
    }

    pub(crate) fn salt(&mut self) -> [u8; 16] {
        (self.random)()
    }

    /// Returns the time of the write in whole seconds since 1970, as JSON.
    pub(crate) fn seconds(&self) -> Value {
        Value::from(self.unix_seconds())
    }

    /// Returns the time of the write in seconds since 1970, with milliseconds as a fraction. A whole number is an integer, as
    /// it is after an export and an import.
    pub(crate) fn seconds_with_fraction(&self) -> Value {
        if self.now_ms.is_multiple_of(1000) {
            return self.seconds();
        }
        Number::from_f64(self.now_ms as f64 / 1000.0).map_or(Value::Null, Value::Number)
    }

    /// Returns the time of the write in whole seconds since 1970.
    pub fn unix_seconds(&self) -> u64 {
        self.now_ms / 1000
    }

    /// Generates a token of 32 random letters and digits.
    pub(crate) fn token(&mut self) -> String {
        let mut token = String::with_capacity(TOKEN_LEN);
        while token.len() < TOKEN_LEN {
            let fair = (self.random)().into_iter().filter(|byte| *byte < FAIR_BYTES);
            let letters = fair.map(|byte| char::from(ALPHABET[usize::from(byte) % ALPHABET.len()]));
            token.extend(letters.take(TOKEN_LEN - token.len()));
        }
        token
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_has_32_letters_or_digits() {
        let mut byte = 0u8;
        let mut random = || {
            byte = byte.wrapping_add(77);
            [byte; 16]
        };
        let token = WriteContext::new(0, &mut random).token();
        assert_eq!(token.len(), 32);
        assert!(token.bytes().all(|b| b.is_ascii_alphanumeric()));
    }

    #[test]
    fn times_are_seconds() {
        let mut random = || [0; 16];
        let context = WriteContext::new(1_500_000_000_123, &mut random);
        assert_eq!(context.seconds(), Value::from(1_500_000_000_u64));
        assert_eq!(context.seconds_with_fraction().to_string(), "1500000000.123");
    }

    #[test]
    fn a_time_with_a_fraction_has_one_form() {
        for (now_ms, text) in [(7_000, "7"), (7_250, "7.25")] {
            let seconds = WriteContext::new(now_ms, &mut || [0; 16]).seconds_with_fraction();
            assert_eq!(seconds.to_string(), text);
        }
    }
}
