//! Explains which route a request would match, and why other routes do not. The request is not sent, and is only
//! evaluated against the current configuration.

use crate::proxy::{client::port_connection::server_name, route::ambiguous_path::MatchedPath};
use http::Uri;
use std::sync::Arc;
use thiserror::Error;
use troop_compiled::{CompiledConfig, PortNumber, Route};
use troop_http::Ambiguity;
use troop_router::{
    Attribute, EvaluatedRoute, ExplainRequest, ExplainResult, RequestHead, Tls, UNSPECIFIED_ADDRESS,
    normalize_path,
};

/// The maximum number of routes in the result, which lists the matching route, the routes that it outranks, and a few
/// near matches.
const ROUTES_MAX: usize = 20;

#[derive(Debug, Error, PartialEq, Eq)]
pub enum ExplainError {
    #[error("url: expected http://host/path or https://host/path")]
    Url,
    #[error("url: a request with this path is refused before it is routed")]
    Path,
    #[error("url: a request with this path is refused, because {0}")]
    Ambiguous(#[from] Ambiguity),
}

/// Returns routes ordered by how well they match the request. The first route without any mismatch is the one that the
/// router picks.
pub(crate) fn explain(
    config: &CompiledConfig,
    request: &ExplainRequest,
) -> Result<Vec<ExplainResult>, ExplainError> {
    let url: Uri = request.url.parse().map_err(|_| ExplainError::Url)?;
    let authority = url.authority().ok_or(ExplainError::Url)?;
    let (tls, default_port) = match url.scheme_str() {
        Some("http") => (Tls::Plain, 80),
        Some("https") => (
            Tls::Https {
                sni: Some(authority.host()),
            },
            443,
        ),
        _ => return Err(ExplainError::Url),
    };
    let path = normalize_path(url.path()).map_err(|_| ExplainError::Path)?;
    let names: Vec<String> = request
        .headers
        .iter()
        .map(|(name, _)| name.to_ascii_lowercase().replace('_', "-"))
        .collect();
    let values = request.headers.iter().map(|(_, value)| value.as_str());
    let headers: Vec<(&str, &str)> = names.iter().map(String::as_str).zip(values).collect();
    let port = authority.port_u16().unwrap_or(default_port);
    let of_listeners = config.listeners.ports.get(PortNumber::Tcp(port));
    let router = of_listeners.map_or(Some(&config.router), |listener_port| {
        let listener = listener_port.find(&server_name(Some(authority.host())))?;
        config.listeners.router(listener).filter(|_| listener.serves())
    });
    let lower_case = path.to_ascii_lowercase();
    let mut head = RequestHead {
        method: &request.method.to_ascii_uppercase(),
        host: authority.as_str(),
        port: of_listeners.map_or(port, |listener_port| listener_port.settings.public_port),
        path: &path,
        query: url.query().unwrap_or_default(),
        headers: &headers[..],
        tls,
        source: UNSPECIFIED_ADDRESS,
        destination: UNSPECIFIED_ADDRESS,
    };
    if let Some(router) = router
        && let Some(found) = router.find(&head)
    {
        let matched = MatchedPath {
            config,
            found: &found,
            raw: url.path(),
            normalized: &path,
        };
        if matched
            .check(&|path| router.find(&RequestHead { path, ..head }))?
            .is_some()
        {
            head.path = &lower_case;
        }
    }
    let routes = router.map(|router| router.explain(&head, ROUTES_MAX));
    Ok(routes.into_iter().flatten().map(explain_result).collect())
}

fn explain_result(evaluated: EvaluatedRoute<'_, Route>) -> ExplainResult {
    let text = |name: &Option<Arc<str>>| name.as_deref().map(str::to_owned);
    let route = evaluated.payload;
    let hints = match evaluated.misses.is_empty() {
        true => outcomes(route),
        false => evaluated.hints,
    };
    ExplainResult {
        id: evaluated.route,
        name: text(&route.settings.name),
        service: route
            .service
            .as_ref()
            .map(|service| (service.id, text(&service.name))),
        misses: evaluated.misses.into_iter().map(Attribute::as_str).collect(),
        hints,
        is_near: evaluated.is_near,
    }
}

/// Describes what happens to a route's requests, such as a traffic split or a redirect. The result is empty if all
/// requests simply go to the route's service.
fn outcomes(route: &Route) -> Vec<String> {
    let Some(backends) = &route.backends else {
        let response = generated_response(route).map(|response| format!("it responds with {response}"));
        return response.into_iter().collect();
    };
    let sentence = |(part, backend): (f64, &Arc<Route>)| {
        let percent = (part * 10_000.0).round() / 100.0;
        match (generated_response(backend), &backend.service) {
            (None, Some(service)) => {
                let name = service
                    .name
                    .as_deref()
                    .map_or_else(|| service.id.to_string(), str::to_owned);
                format!("{percent}% go to the service {name}")
            }
            (response, _) => format!("{percent}% get {}", response.unwrap_or_default()),
        }
    };
    backends.parts().map(sentence).collect()
}

fn generated_response(route: &Route) -> Option<String> {
    let policy = route.policy.as_ref()?;
    let redirect = policy
        .redirect()
        .map(|redirect| format!("a redirect ({})", redirect.status));
    redirect.or(policy
        .status
        .map(|status| format!("{status} for lack of a service")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explain_needs_a_complete_url() {
        for (url, expected) in [
            ("http://a.test/x?y=1", Ok(Vec::new())),
            ("https://a.test:8443/", Ok(Vec::new())),
            ("/x", Err(ExplainError::Url)),
            ("ftp://a.test/", Err(ExplainError::Url)),
            ("", Err(ExplainError::Url)),
            ("http://a.test/../x", Err(ExplainError::Path)),
        ] {
            let request = ExplainRequest {
                url: url.to_owned(),
                ..ExplainRequest::default()
            };
            assert_eq!(explain(&CompiledConfig::default(), &request), expected, "{url}");
        }
    }
}
