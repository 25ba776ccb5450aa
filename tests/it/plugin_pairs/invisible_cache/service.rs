//! A service that marks its responses correctly, and whose pages show all that their marks allow them to depend on.

use serde_json::json;
use std::{
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};
use troop_tests::{http_server::HttpServer, received::Received};

/// The header with a number that no other response has. A 304 has none, so it leaves the stored number.
pub const SERIAL: &str = "X-Serial";

/// Applications make links and redirects of these, and never name them in `Vary`.
const ADDRESS: [&str; 5] = [
    "host",
    "x-forwarded-host",
    "x-forwarded-port",
    "x-forwarded-proto",
    "x-forwarded-path",
];

/// These say whose credential a request has. `x-token` is an `Authorization` that a plugin has renamed.
const CREDENTIALS: [&str; 6] = [
    "authorization",
    "apikey",
    "x-token",
    "x-consumer-username",
    "x-credential-identifier",
    "x-authenticated-userid",
];

/// The other headers that a page may depend on.
pub const VARIABLE: [&str; 8] = [
    "cookie",
    "accept-language",
    "x-user",
    "x-real-ip",
    "x-forwarded-for",
    "x-original-forwarded-for",
    "authorization",
    "x-credential-identifier",
];

/// Who may get a response from a shared cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Audience {
    Everybody,
    SameCredentials,
    #[default]
    Nobody,
}

/// Lines of `Cache-Control`, with their meaning.
pub const MARKS: [(&[&str], Audience); 16] = [
    (&["public, max-age=600"], Audience::Everybody),
    (&["s-maxage=600", "PUBLIC"], Audience::Everybody),
    (&["public, max-age=0, stale-if-error=600"], Audience::Everybody),
    (&["max-age=600"], Audience::SameCredentials),
    (&["max-age=600"], Audience::SameCredentials),
    (&["s-maxage=600"], Audience::SameCredentials),
    (&["max-age=600, must-revalidate"], Audience::SameCredentials),
    (&["max-age=600, proxy-revalidate"], Audience::SameCredentials),
    (&["max-age=600, x=\"a, public, b\""], Audience::SameCredentials),
    (
        &["s-maxage=600, x=\"\\\", public, \\\"\""],
        Audience::SameCredentials,
    ),
    (&["max-age=600, x-public, y=public"], Audience::SameCredentials),
    (&["s-maxage=0, stale-if-error=600"], Audience::SameCredentials),
    (&["private, max-age=600"], Audience::Nobody),
    (&["max-age=600, public", "Private=\"a, b\""], Audience::Nobody),
    (&["x=\"\\\\\", no-store, max-age=600"], Audience::Nobody),
    (&["max-age=0, x=\"a, max-age=600, b\""], Audience::Nobody),
];

#[derive(Clone, Debug, Default)]
pub struct Page {
    pub status: u16,
    pub cache_control: &'static [&'static str],
    pub audience: Audience,
    /// Each is sent as a line of `Vary`.
    pub vary: Vec<&'static str>,
}

pub struct Service {
    server: HttpServer,
    page: Arc<Mutex<Page>>,
}

impl Service {
    pub fn start() -> Self {
        let page = Arc::new(Mutex::new(Page {
            status: 200,
            ..Page::default()
        }));
        let (current, serials) = (Arc::clone(&page), AtomicU64::new(0));
        let server = HttpServer::start(move |request| {
            let page = current.lock().expect("no panic");
            let (status, mut headers, body) = page.respond(request);
            if status != 304 {
                headers.push((SERIAL, serials.fetch_add(1, Relaxed).to_string()));
            }
            (status, headers, body)
        });
        Service { server, page }
    }

    pub fn address(&self) -> SocketAddr {
        self.server.address()
    }

    /// From now on, every path has this page.
    pub fn serve(&self, page: &Page) {
        page.clone_into(&mut self.page.lock().expect("no panic"));
    }
}

impl Page {
    pub fn is_public(&self) -> bool {
        self.audience == Audience::Everybody
    }

    fn respond(&self, request: &Received) -> (u16, Vec<(&'static str, String)>, String) {
        let body = self.body(request);
        let tag = BuildHasherDefault::<DefaultHasher>::default().hash_one(&body);
        let tag = format!("\"{tag}\"");
        let mut headers = vec![
            ("Content-Type", "application/json".to_owned()),
            ("ETag", tag.clone()),
            ("X-Mark", "service".to_owned()),
        ];
        let lines = self.cache_control.iter();
        headers.extend(lines.map(|line| ("Cache-Control", (*line).to_owned())));
        headers.extend(self.vary.iter().map(|name| ("Vary", name.to_uppercase())));
        let matches = |name| request.header(name).map(|own| own == "*" || own == tag);
        let is_get = request.method == "GET";
        let (status, body) = match self.status {
            // It stands for a 101, after which the client would need another protocol.
            _ if request.header("Upgrade").is_some() => (400, String::new()),
            200 if matches("If-Match") == Some(false) => (412, String::new()),
            200 if matches("If-None-Match") == Some(true) && (is_get || request.method == "HEAD") => {
                (304, String::new())
            }
            200 if request.header("Range").is_some() && is_get => {
                let range = format!("bytes 2-{}/{}", body.len() - 1, body.len());
                headers.push(("Content-Range", range));
                (206, body[2..].to_owned())
            }
            status => (status, body),
        };
        (status, headers, body)
    }

    fn body(&self, request: &Received) -> String {
        let mut names = [&ADDRESS[..], &self.vary].concat();
        if !self.is_public() {
            names.extend(CREDENTIALS);
        }
        if !self.is_public()
            && !self
                .cache_control
                .iter()
                .any(|line| line.contains("s-maxage=600"))
        {
            names.push("cookie");
        }
        if self.audience == Audience::Nobody {
            names.extend(VARIABLE);
        }
        // As for CGI, `X_User` is `X-User`.
        let lines = request.headers.iter();
        let lines = lines.map(|(name, value)| (name.to_ascii_lowercase().replace('_', "-"), value));
        let mut shown: Vec<_> = lines.filter(|(name, _)| names.contains(&name.as_str())).collect();
        shown.sort_by(|(one, _), (other, _)| one.cmp(other));
        // One text, because plugins that rewrite JSON may change the order of members.
        let seen = format!(
            "{} {} {shown:?} {}",
            request.method,
            request.target,
            request.text()
        );
        json!({"list": [seen]}).to_string()
    }
}
