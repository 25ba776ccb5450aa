//! Ends the way of a browser that does not keep its session, and would go back and forth between gateway and provider
//! for ever. A cookie counts the logins in a row after which no session came back. Logins that are only begun, as in
//! many tabs, do not count.

use super::{cookies::SET_COOKIE, engine::Engine, refusal::Refusal, session::Session};
use serde_json::json;
use std::time::Duration;
use troop_plugin_api::Exchange;
use troop_stdx::clock::now_s;

const ROUNDS_MAX: u64 = 5;
/// A login is forgotten if no other follows within this time.
const ROUND_TIME: Duration = Duration::from_secs(60);

impl Engine {
    /// The logins in vain before this request.
    ///
    /// # Errors
    /// They are too many.
    pub fn rounds(&self, exchange: &Exchange<'_>, is_https: bool) -> Result<u64, Refusal> {
        let known = self.options.login.cookie.read(&exchange.request, is_https);
        let known = known.and_then(|text| self.cookie_keys.open(&self.purpose("logins"), &text));
        let known: Option<(u64, u64)> = known.and_then(|data| serde_json::from_slice(&data).ok());
        match known.filter(|(last_s, _)| now_s().saturating_sub(*last_s) < ROUND_TIME.as_secs()) {
            Some((_, ROUNDS_MAX..)) => Err(Refusal::invalid("the browser does not keep its session")),
            known => Ok(known.map_or(0, |(_, rounds)| rounds)),
        }
    }

    /// Counts a browser that is sent on to its page, after these earlier rounds.
    pub fn count_round(&self, exchange: &mut Exchange<'_>, rounds: u64, is_https: bool) {
        let data = json!([now_s(), rounds + 1]).to_string();
        let text = self
            .cookie_keys
            .seal(&self.purpose("logins"), data.as_bytes())
            .ok();
        let cookie = &self.options.login.cookie;
        let values = text.and_then(|text| cookie.write(&text, Some(ROUND_TIME), is_https));
        for value in values.into_iter().flatten() {
            exchange.response_headers.add(SET_COOKIE, value);
        }
    }

    /// The browser has come back with this session.
    pub fn forget_rounds(&self, exchange: &mut Exchange<'_>, session: &Session, now_s: u64, is_https: bool) {
        if now_s.saturating_sub(session.began_s) > ROUND_TIME.as_secs() {
            return;
        }
        for value in self.options.login.cookie.remove(&exchange.request, 0, is_https) {
            exchange.response_headers.add(SET_COOKIE, value);
        }
    }
}
