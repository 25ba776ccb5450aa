//! The cookies of a browser for one host, without regard to paths and times.

use crate::{
    response::Response,
    wire::{self, Request},
};
use std::{collections::BTreeMap, net::SocketAddr};

#[derive(Clone, Debug, Default)]
pub struct CookieJar(pub BTreeMap<String, String>);

impl CookieJar {
    /// The request with the cookies.
    pub fn add_to(&self, request: Request) -> Request {
        let cookies: Vec<_> = self
            .0
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        match cookies.is_empty() {
            true => request,
            false => request.header("Cookie", &cookies.join("; ")),
        }
    }

    /// Sends a request with the cookies, and keeps those of the response.
    #[track_caller]
    pub fn send(&mut self, address: SocketAddr, request: Request) -> Response {
        let response = wire::send(address, &self.add_to(request)).expect("a response");
        let set = response
            .headers
            .iter()
            .filter(|(name, _)| name.eq_ignore_ascii_case("set-cookie"));
        for (_, cookie) in set {
            let pair = cookie.split(';').next().and_then(|pair| pair.split_once('='));
            let (name, value) = pair.expect("a cookie");
            if cookie.contains("Max-Age=0") {
                self.0.remove(name);
            } else {
                self.0.insert(name.to_owned(), value.to_owned());
            }
        }
        response
    }
}
