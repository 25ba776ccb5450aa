//! Redirects to a fixed URL, or to the request's path on another host.

use bytes::Bytes;
use http::{HeaderValue, Uri, header::LOCATION};
use serde::Deserialize;
use troop_plugin_api::{
    AccessResult, Action, Exchange, Handler, Misconfigured, Phases, PluginError, Reply, ReplyBody,
};
use troop_plugins_shared::config::wrong;

pub(super) struct Redirector {
    status: u16,
    destination: Destination,
}

enum Destination {
    Fixed(HeaderValue),
    /// A base URL of the form `scheme://host[:port]`, to which the request's path and query are appended.
    Base(String),
}

#[derive(Deserialize)]
pub(super) struct Options {
    status_code: u16,
    location: String,
    keep_incoming_path: bool,
}

impl Redirector {
    pub fn configure(options: Options) -> Result<Self, Misconfigured> {
        let destination = if options.keep_incoming_path {
            Destination::Base(base(&options.location).ok_or_else(|| wrong("location", "not a URL"))?)
        } else {
            let value = troop_stdx::header_value(options.location);
            Destination::Fixed(value.map_err(|_| wrong("location", "not a valid header value"))?)
        };
        Ok(Redirector {
            status: options.status_code,
            destination,
        })
    }

    fn respond(&self, exchange: &Exchange<'_>) -> Result<Action, PluginError> {
        let location = match &self.destination {
            Destination::Fixed(location) => location.clone(),
            Destination::Base(base) => {
                let target = exchange.request.arrived().target();
                troop_stdx::header_value(format!("{base}{target}"))
                    .map_err(|e| PluginError::caused_by("redirect location is not a valid header value", e))?
            }
        };
        let reply = Reply {
            status: self.status,
            headers: vec![(LOCATION, location)],
            body: ReplyBody::Exact {
                content_type: None,
                bytes: Bytes::from_static(b"redirecting"),
            },
        };
        Ok(reply.into())
    }
}

fn base(location: &str) -> Option<String> {
    let uri: Uri = location.parse().ok()?;
    Some(format!("{}://{}", uri.scheme_str()?, uri.authority()?))
}

impl Handler for Redirector {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::Done(self.respond(exchange))
    }
}

#[cfg(test)]
mod tests {
    use crate::redirect::Redirect;
    use serde_json::{Value, json};
    use troop_plugins_testing::{TestExchange, configured};

    fn check(config: Value, target: &'static str, status: u16, location: &str) {
        let exchange = TestExchange {
            target,
            ..TestExchange::default()
        };
        let result = exchange.run(&*configured(&Redirect, config));
        assert_eq!(result.refused(), Some((status, "redirecting".to_owned())));
        let reply = result.action.expect("no failure").expect("a reply");
        assert_eq!(reply.headers[0].1, location);
    }

    #[test]
    fn a_client_is_redirected_to_the_location_or_to_its_own_path_there() {
        let destination = "https://t.test:8443/base?z=1";
        check(json!({"location": destination}), "/x?a=1", 301, destination);
        let keep = || json!({"location": destination, "keep_incoming_path": true, "status_code": 308});
        check(keep(), "/x/y?a=1", 308, "https://t.test:8443/x/y?a=1");
        check(keep(), "/x", 308, "https://t.test:8443/x");
    }
}
