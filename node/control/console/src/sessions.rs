//! Login sessions. The cookie holds a random id, and the corresponding Admin token or sign-in stays in this node's memory. A
//! restart therefore logs all users out, and a copied cookie is useless on other nodes.

use http::{HeaderMap, HeaderValue, header};
use std::{
    collections::HashMap,
    fmt,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};
use troop_admin::{Grant, SignedIn};
use troop_web::cookie::pairs_lossy;

/// The prefix of the session cookie's name. The port is appended, because browsers send a cookie to all ports of a
/// host, and several nodes may run there.
const COOKIE: &str = "troop_console";
/// The idle timeout of a session, which is one working day. Automatic page refreshes do not count as activity.
const IDLE_MAX: Duration = Duration::from_secs(8 * 60 * 60);
/// The maximum number of sessions, which is ample because only people log in. Beyond it, the session that was idle
/// longest is evicted.
const SESSIONS_MAX: usize = 1_000;

/// What authenticates the requests of a session to the Admin API.
#[derive(Clone)]
pub(crate) enum Token {
    /// A token that the user has typed, as the value of an `Authorization` header.
    Bearer(HeaderValue),
    SignedIn(SignedIn),
}

impl Token {
    /// Wraps the text as a bearer token. Returns `None` if it is not valid in a header.
    pub(crate) fn new(text: &str) -> Option<Self> {
        let mut bearer = troop_stdx::header_value(format!("Bearer {}", text.trim())).ok()?;
        bearer.set_sensitive(true);
        Some(Token::Bearer(bearer))
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token")
    }
}

/// The mutex lets the requests of one page wait for a single renewal, because a refresh token may be valid only once.
pub(crate) type SharedGrant = Arc<tokio::sync::Mutex<Grant>>;

struct Session {
    token: Token,
    /// The current tokens of a user who signed in at the identity provider.
    grant: Option<SharedGrant>,
    used: Instant,
}

impl Drop for Session {
    /// Ends the event streams of the session too.
    fn drop(&mut self) {
        if let Token::SignedIn(signed_in) = &self.token {
            signed_in.end();
        }
    }
}

#[derive(Default)]
pub(crate) struct Sessions(Mutex<HashMap<String, Session>>);

impl Sessions {
    /// Opens a session for `token`, and returns the `Set-Cookie` value with its id.
    pub(crate) fn open(&self, token: Token, headers: &HeaderMap, is_https: bool) -> HeaderValue {
        self.open_with(token, None, headers, is_https)
    }

    pub(crate) fn open_with(
        &self,
        token: Token,
        grant: Option<Grant>,
        headers: &HeaderMap,
        is_https: bool,
    ) -> HeaderValue {
        let grant = grant.map(|grant| Arc::new(grant.into()));
        let id = format!("{:032x}", rand::random::<u128>());
        let used = Instant::now();
        let mut sessions = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        sessions.retain(|_, session| session.used.elapsed() < IDLE_MAX);
        if sessions.len() >= SESSIONS_MAX {
            let oldest = sessions.iter().min_by_key(|(_, session)| session.used);
            let oldest = oldest.map(|(id, _)| id.clone());
            oldest.and_then(|id| sessions.remove(&id));
        }
        sessions.insert(id.clone(), Session { token, grant, used });
        cookie(&cookie_name(headers), &id, is_https)
    }

    /// Returns the Admin token of the session in the request's cookie. `is_user_action` is true for a user action rather than
    /// an automatic refresh, and resets the idle timer.
    pub(crate) fn token(&self, headers: &HeaderMap, is_user_action: bool, now: Instant) -> Option<Token> {
        let mut sessions = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let session = sessions.get_mut(&id(headers)?)?;
        if now.saturating_duration_since(session.used) >= IDLE_MAX {
            return None;
        }
        if is_user_action {
            session.used = now;
        }
        Some(session.token.clone())
    }

    pub(crate) fn grant(&self, headers: &HeaderMap) -> Option<SharedGrant> {
        let sessions = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        sessions.get(&id(headers)?)?.grant.clone()
    }

    /// Ends the session, and returns a `Set-Cookie` value that deletes its cookie.
    pub(crate) fn close(&self, headers: &HeaderMap) -> HeaderValue {
        if let Some(id) = id(headers) {
            let mut sessions = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            sessions.remove(&id);
        }
        let text = format!(
            "{}=; Path=/; Max-Age=0; HttpOnly; SameSite=Lax",
            cookie_name(headers)
        );
        troop_stdx::header_value(text.as_bytes()).expect("invariant: a port is a number")
    }
}

pub(crate) fn cookie(name: &str, id: &str, is_https: bool) -> HeaderValue {
    let secure = if is_https { "; Secure" } else { "" };
    // With `SameSite=Strict`, a link from an email or a chat would lead to the login page despite a valid session.
    // `Lax` is safe because GET requests change nothing, and cross-site forms are rejected by their `Origin`.
    let text = format!("{name}={id}; Path=/; HttpOnly; SameSite=Lax{secure}");
    troop_stdx::header_value(text.as_bytes()).expect("invariant: an id is hexadecimal or Base64")
}

pub(crate) fn cookie_name(headers: &HeaderMap) -> String {
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let port = host.and_then(|host| host.rsplit_once(':')?.1.parse::<u16>().ok());
    port.map_or_else(|| COOKIE.to_owned(), |port| format!("{COOKIE}_{port}"))
}

fn id(headers: &HeaderMap) -> Option<String> {
    cookie_value(headers, &cookie_name(headers))
}

pub(crate) fn cookie_value(headers: &HeaderMap, name: &str) -> Option<String> {
    let lines = headers.get_all(header::COOKIE).into_iter();
    let (_, id) = lines
        .flat_map(|line| pairs_lossy(line.as_bytes()))
        .find(|(cookie, _)| *cookie == name)?;
    Some(id.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_cookie(cookie: &HeaderValue) -> HeaderMap {
        let cookie = cookie.to_str().unwrap().split(';').next().unwrap();
        let mut headers = HeaderMap::new();
        headers.insert(header::COOKIE, format!("a=b; {cookie}").parse().unwrap());
        headers
    }

    #[test]
    fn a_session_has_its_token_until_it_is_closed() {
        let sessions = Sessions::default();
        let opened = sessions.open(Token::new("secret").unwrap(), &HeaderMap::new(), true);
        let text = opened.to_str().unwrap();
        assert!(text.contains("HttpOnly") && text.contains("SameSite=Lax") && text.contains("Secure"));
        assert!(!text.contains("secret"), "{text}");
        let headers = with_cookie(&opened);
        let token = || sessions.token(&headers, true, Instant::now());
        assert!(matches!(token(), Some(Token::Bearer(value)) if value == "Bearer secret"));
        sessions.close(&headers);
        assert!(token().is_none());
    }

    #[test]
    fn a_login_ends_although_a_page_stays_open() {
        let sessions = Sessions::default();
        let headers = with_cookie(&sessions.open(Token::new("secret").unwrap(), &HeaderMap::new(), false));
        let (start, hour) = (Instant::now(), Duration::from_secs(60 * 60));
        let token = |is_user_action, hours| {
            sessions
                .token(&headers, is_user_action, start + hour * hours)
                .is_some()
        };
        assert!(token(true, 4) && token(false, 8) && token(false, 11));
        assert!(!token(false, 13) && !token(true, 13));
    }

    #[test]
    fn the_number_of_sessions_is_limited() {
        let sessions = Sessions::default();
        let token = Token::new("secret").unwrap();
        let first = with_cookie(&sessions.open(token.clone(), &HeaderMap::new(), false));
        let second = with_cookie(&sessions.open(token.clone(), &HeaderMap::new(), false));
        for _ in 2..=SESSIONS_MAX {
            sessions.open(token.clone(), &HeaderMap::new(), false);
        }
        assert!(sessions.token(&first, true, Instant::now()).is_none());
        assert!(sessions.token(&second, true, Instant::now()).is_some());
    }
}
