//! The web console as an HTTP [`Service`]. It rejects cross-origin POST requests, looks up the session, and converts
//! the results of page handlers into responses.

use crate::{
    admin_api::{AdminApi, with_query},
    assets,
    closed_banners::ClosedBanners,
    form::Form,
    frame::Frame,
    layout,
    page_request::{PageError, PageRequest, Reply},
    pages,
    sessions::{Sessions, Token},
    sign_in::Visit,
    traffic::TrafficHistory,
};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderValue, Method, Request, StatusCode, Uri, header, request};
use percent_encoding::percent_decode_str;
use std::{sync::Arc, time::Instant};
use troop_admin::{ApiError, ClusterControl, Options, Response, Service, SignIn, SignedIn};

/// The request header with which the console's JavaScript marks an automatic page refresh.
const REFRESH: &str = "x-refresh";
const INVALID_TOKEN: &str = "This token is not valid: it is mistyped, revoked or has expired.";
const FOREIGN_PAGE: &str = "This change was sent by another web page. Open the console and repeat it there. If a proxy is in front of the console, it has to pass on the header Host.";
const TOO_LARGE: &str = "This is more than admin_client_max_body_size allows. The command line loads larger files: troop config apply FILE";

pub struct Console {
    api: Arc<dyn Service>,
    sessions: Sessions,
    traffic: Arc<TrafficHistory>,
    is_https: bool,
}

impl Console {
    /// Creates the console. `api` is the Admin API to call, with the same token requirement as for requests on this
    /// kind of listener.
    pub fn new(api: Arc<dyn Service>, is_https: bool) -> Arc<Self> {
        Arc::new(Console {
            api,
            sessions: Sessions::default(),
            traffic: Arc::default(),
            is_https,
        })
    }

    /// Records the traffic of all nodes for the graphs. Never returns.
    pub async fn record_traffic(self: Arc<Self>, cluster: Arc<dyn ClusterControl>) {
        self.traffic.record(&*cluster).await;
    }

    async fn respond_to(&self, request: Request<Bytes>) -> Response {
        let (mut head, body) = request.into_parts();
        name_host(&mut head);
        if let Some(file) = assets::find(head.uri.path()) {
            return file;
        }
        let method = match head.method {
            Method::GET | Method::HEAD => Method::GET,
            Method::POST => Method::POST,
            _ => return error(StatusCode::METHOD_NOT_ALLOWED, "This page takes GET and POST."),
        };
        if method == Method::POST && !is_same_origin(&head) {
            return error(StatusCode::FORBIDDEN, FOREIGN_PAGE);
        }
        let is_user_action = !head.headers.contains_key(REFRESH) && head.uri.path() != "/changes";
        let token = self.sessions.token(&head.headers, is_user_action, Instant::now());
        let visit = self.provider().map(|provider| Visit {
            provider,
            headers: &head.headers,
            is_https: self.uses_https(&head),
        });
        let signed_in = visit.as_ref().zip(self.sessions.grant(&head.headers));
        if let (Some((visit, grant)), Some(Token::SignedIn(session))) = (&signed_in, &token) {
            visit.renew(&mut *grant.lock().await, session).await;
        }
        let request = PageRequest {
            method,
            address: address(&head.uri),
            segments: segments(head.uri.path()),
            query: Form::parse(head.uri.query().unwrap_or_default().as_bytes()),
            form: Form::parse(&body),
            api: AdminApi::new(Arc::clone(&self.api), &head, token.as_ref()),
            traffic: Arc::clone(&self.traffic),
        };
        let closed = ClosedBanners::read(&head.headers);
        match request.segments.first().map(String::as_str) {
            Some("login") => match visit.as_ref().filter(|_| request.segments.len() > 1) {
                Some(visit) => self
                    .sign_in(visit, &head, &request)
                    .await
                    .unwrap_or_else(|reason| {
                        let problem = format!("The sign-in has failed: {reason}.");
                        layout::login(
                            StatusCode::UNAUTHORIZED,
                            &pages::login::page("/", Some(&problem), &Form::parse(b""), true),
                        )
                    }),
                None => self.log_in(&head, &request).await,
            },
            Some("logout") if request.method == Method::POST => {
                let cookie = self.sessions.close(&head.headers);
                let at_provider = match signed_in {
                    Some((visit, grant)) => visit.log_out(&*grant.lock().await),
                    None => None,
                };
                with_cookie(at_provider.unwrap_or_else(|| layout::see_other("/login")), cookie)
            }
            Some("close-banner") if request.method == Method::POST => {
                let cookie = closed.cookie_with(request.form.get("banner").unwrap_or_default());
                with_cookie(layout::see_other(&pages::login::next(&request)), cookie)
            }
            _ => self.show(&request, token.is_some(), closed).await,
        }
    }

    async fn show(&self, request: &PageRequest, is_logged_in: bool, closed: ClosedBanners) -> Response {
        let frame = Frame::read(request, is_logged_in, closed).await;
        let error = |status, message: &str| layout::error(status, message, &frame);
        let mut reply = pages::reply(request).await;
        if request.api.began_rollout() {
            // Redirect to the list of guarded changes, because neither the entity nor the history shows a pending
            // roll-out.
            reply = Ok(Reply::Changed("/guards".to_owned()));
        }
        if request.api.needs_login() {
            // The submitted form is preserved, so that it can be resent after the login. If the change was already
            // made, a plain redirect is enough.
            return if request.method == Method::POST && request.api.changed().is_none() {
                let problem = Some("This needs a login. What you typed is kept.");
                let page = pages::login::page(
                    &request.address,
                    problem,
                    &request.form,
                    self.provider().is_some(),
                );
                layout::login(StatusCode::UNAUTHORIZED, &page)
            } else {
                layout::see_other(&pages::login::address(&request.address))
            };
        }
        match reply {
            Ok(Reply::Page(mut page)) => {
                page.lacks_quorum = request.api.lacks_quorum();
                page.changed = request
                    .query
                    .get("changed")
                    .and_then(|revision| revision.parse().ok());
                layout::page(StatusCode::OK, &page, &frame)
            }
            Ok(Reply::Changed(address)) => {
                let changed = request
                    .api
                    .changed()
                    .map(|revision| with_query(&address, &format!("changed={revision}")));
                let address = changed.unwrap_or(address);
                match request.api.warnings() {
                    [] => layout::see_other(&address),
                    warnings => layout::warned(warnings, &address, &frame),
                }
            }
            Ok(Reply::SeeOther(address)) => layout::see_other(&address),
            Ok(Reply::Raw(response)) => *response,
            Err(PageError::NotFound) => error(StatusCode::NOT_FOUND, "There is no such page."),
            Err(PageError::Forbidden) => error(StatusCode::FORBIDDEN, "Your role may not make this change."),
            Err(PageError::Refused(refused)) => error(refused.status, refused.message()),
        }
    }

    /// Returns whether the browser uses HTTPS, perhaps to a proxy. A forged header only makes the sender's own cookie stricter.
    fn uses_https(&self, head: &request::Parts) -> bool {
        let text = |name| {
            let value = head.headers.get(name).and_then(|value| value.to_str().ok());
            value.unwrap_or_default().replace('"', "").to_ascii_lowercase()
        };
        self.is_https
            || text("x-forwarded-proto").starts_with("https")
            || text("forwarded").contains("proto=https")
            || text("origin").starts_with("https://")
    }

    fn provider(&self) -> Option<&dyn SignIn> {
        self.api.options().logins.as_ref()?.sign_in()
    }

    /// Sends the browser to the identity provider, or opens a session when it comes back.
    async fn sign_in(
        &self,
        visit: &Visit<'_>,
        head: &request::Parts,
        request: &PageRequest,
    ) -> Result<Response, String> {
        if request.segments[1] != "callback" {
            return visit.begin(&pages::login::next(request)).await;
        }
        let (grant, next) = visit.finish(&request.query).await?;
        let token = Token::SignedIn(SignedIn::of(&grant));
        let api = AdminApi::new(Arc::clone(&self.api), head, Some(&token));
        api.get("/endpoints")
            .await
            .map_err(|refused| refused.message().to_owned())?;
        let session = self
            .sessions
            .open_with(token, Some(grant), &head.headers, visit.is_https);
        Ok(with_cookie(
            with_cookie(layout::see_other(&next), session),
            visit.login_cookie(request.query.get("state").unwrap_or_default(), ""),
        ))
    }

    /// Handles the login page. A session is opened if the Admin API accepts the submitted token.
    async fn log_in(&self, head: &request::Parts, request: &PageRequest) -> Response {
        let next = pages::login::next(request);
        let preserved_form = pages::login::preserved_form(&request.form);
        if request.method == Method::GET {
            return layout::login(
                StatusCode::OK,
                &pages::login::page(&next, None, &preserved_form, self.provider().is_some()),
            );
        }
        let token = request.form.get("token").and_then(Token::new);
        let problem = match &token {
            None => Some(INVALID_TOKEN.to_owned()),
            Some(token) => {
                let api = AdminApi::new(Arc::clone(&self.api), head, Some(token));
                // The token is tested against `/endpoints`, which every role may read.
                let refused = api.get("/endpoints").await.err();
                refused.map(|refused| match refused.status {
                    // The Admin API's 401 message explains to API clients how to send a token, so it is replaced. With
                    // an identity provider, the message names the actual problem and is kept.
                    StatusCode::UNAUTHORIZED if self.api.options().logins.is_none() => {
                        INVALID_TOKEN.to_owned()
                    }
                    _ => refused.message().to_owned(),
                })
            }
        };
        match (token, problem) {
            (Some(token), None) => {
                let cookie = self.sessions.open(token, &head.headers, self.uses_https(head));
                let response = if preserved_form.pairs().next().is_none() {
                    layout::see_other(&next)
                } else {
                    layout::login(StatusCode::OK, &pages::login::repeat(&next, &preserved_form))
                };
                with_cookie(response, cookie)
            }
            (_, problem) => {
                let page = pages::login::page(
                    &next,
                    problem.as_deref(),
                    &preserved_form,
                    self.provider().is_some(),
                );
                layout::login(StatusCode::UNAUTHORIZED, &page)
            }
        }
    }
}

fn error(status: StatusCode, message: &str) -> Response {
    layout::error(status, message, &Frame::default())
}

/// Adds a missing `Host` header from the URI's authority, which is where HTTP/2 carries the host.
fn name_host(head: &mut request::Parts) {
    let host = head
        .uri
        .authority()
        .and_then(|authority| troop_stdx::header_value(authority.as_str()).ok());
    if let Some(host) = host.filter(|_| !head.headers.contains_key(header::HOST)) {
        head.headers.insert(header::HOST, host);
    }
}

/// The CSRF check: returns whether the `Origin` header matches `Host`. Without this check, a form on another site could
/// change the configuration of a node that requires no login.
fn is_same_origin(head: &request::Parts) -> bool {
    let text = |name| head.headers.get(name).and_then(|value| value.to_str().ok());
    let page = text(header::ORIGIN).and_then(|origin| Some(origin.split_once("://")?.1));
    page.is_some() && page == text(header::HOST)
}

/// Returns the request's path and query with exactly one leading slash. A browser would interpret `//a/b` as the path
/// `/b` on the host `a`.
fn address(uri: &Uri) -> String {
    let address = uri.path_and_query().map_or("/", |address| address.as_str());
    format!("/{}", address.trim_start_matches('/'))
}

fn segments(path: &str) -> Vec<String> {
    let segments = path.split('/').filter(|segment| !segment.is_empty());
    segments
        .map(|segment| percent_decode_str(segment).decode_utf8_lossy().into_owned())
        .collect()
}

fn with_cookie(mut response: Response, cookie: HeaderValue) -> Response {
    response.headers_mut().append(header::SET_COOKIE, cookie);
    response
}

impl Service for Console {
    fn respond(&self, request: Request<Bytes>) -> BoxFuture<'_, Response> {
        Box::pin(self.respond_to(request))
    }

    fn refuse(&self, _: &request::Parts, error: ApiError) -> Response {
        let message = match &error {
            ApiError::BodyTooLarge => TOO_LARGE.to_owned(),
            error => error.to_string(),
        };
        self::error(error.into_response().status(), &message)
    }

    fn options(&self) -> &Options {
        self.api.options()
    }

    fn close(&self) {
        self.api.close();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example_api::{ExampleApi, json_response, response_to, text};
    use futures_util::FutureExt as _;
    use serde_json::json;
    use troop_admin::{Caller, Login, Logins, Rights, Role};

    /// A fake Admin API that responds with 401 unless the request has a token.
    fn with_login(request: &Request<Bytes>) -> Response {
        if request.headers().contains_key(header::AUTHORIZATION) {
            json_response(200, &json!({ "data": ["/services/{services}"] }))
        } else {
            json_response(401, &json!({ "message": "this needs an Admin token" }))
        }
    }

    #[test]
    fn what_was_typed_survives_a_login_that_has_ended() {
        let away = response_to(with_login, "/history", None);
        assert_eq!(
            (away.status(), &away.headers()[header::LOCATION]),
            (
                StatusCode::SEE_OTHER,
                &HeaderValue::from_static("/login?next=%2Fhistory")
            )
        );
        let path = "/entities/services/new";
        let refused = response_to(with_login, path, Some("name=a%22b&tags=x"));
        assert_eq!(refused.status(), StatusCode::UNAUTHORIZED);
        let page = text(&refused);
        assert!(page.contains("name=\"kept:name\" value=\"a&quot;b\""), "{page}");
        let login = "/login?next=%2Fentities%2Fservices%2Fnew";
        let again = response_to(
            with_login,
            login,
            Some("kept:name=a%22b&kept:tags=x&token=secret"),
        );
        assert!(again.headers().contains_key(header::SET_COOKIE));
        let page = text(&again);
        for part in [
            "action=\"/entities/services/new\"",
            "name=\"name\" value=\"a&quot;b\"",
            "name=\"tags\" value=\"x\"",
        ] {
            assert!(page.contains(part), "{part}: {page}");
        }
        assert!(!page.contains("secret"), "{page}");
    }

    /// A fake Admin API for a user who may only read entities.
    fn for_a_reader(request: &Request<Bytes>) -> Response {
        let revision = json!({ "revision": 7, "changes": 0, "records": [] });
        let document = match request.uri().path() {
            "/endpoints" => json!({ "data": ["/services/{services}", "/upstreams/{upstreams}"] }),
            "/schemas/services" | "/schemas/upstreams" => json!({ "fields": [] }),
            "/upstreams/1" => json!({ "id": "1", "name": "pool" }),
            "/upstreams/1/health" => {
                json!({ "data": [{ "id": "2", "target": "a:1", "weight": 1, "health": "HEALTHY" }] })
            }
            "/troop/history" => json!({ "data": [revision], "first_revision": 1 }),
            "/troop/history/7" => json!({ "revision": 7, "changes": [] }),
            "/troop/lists/services" | "/troop/lists/routes" | "/troop/lists/upstreams" => {
                json!({ "data": [], "total": 0 })
            }
            "/troop/effective-plugins" => json!({ "data": [], "more": false, "sees_all": true }),
            "/services/1" => json!({ "id": "1", "name": "shop", "enabled": true }),
            _ => json!({ "data": [] }),
        };
        let mut response = json_response(200, &document);
        let role = Role {
            name: "read-only".to_owned(),
            rights: Rights::Entities(Default::default()),
        };
        response.extensions_mut().insert(Caller {
            name: "ann".to_owned(),
            role: Arc::new(role),
            token: None,
        });
        response
    }

    #[test]
    fn a_page_names_who_is_logged_in_and_offers_a_reader_no_changes() {
        let console = Console::new(ExampleApi::new(for_a_reader), false);
        let send = |request: request::Builder, form: &'static str| {
            let request = request
                .header(header::HOST, "a.test")
                .header(header::ORIGIN, "http://a.test")
                .body(Bytes::from(form));
            console.respond(request.unwrap()).now_or_never().unwrap()
        };
        let opened = send(Request::post("/login"), "token=x");
        let cookie = &opened.headers()[header::SET_COOKIE];
        for path in [
            "/history?changed=7",
            "/history/7",
            "/entities/services",
            "/entities/services/1",
            "/entities/upstreams/1",
            "/routing",
        ] {
            let response = send(Request::get(path).header(header::COOKIE, cookie), "");
            let page = text(&response);
            assert_eq!(response.status(), StatusCode::OK, "{path}: {page}");
            assert!(page.contains("ann, read-only"), "{path}: {page}");
            for change in [
                "Undo", "/new", "/edit", "/delete", "/enabled", "Send it", "/start",
            ] {
                assert!(!page.contains(change), "{path} offers {change}: {page}");
            }
        }
    }

    #[derive(Debug)]
    struct Provider;

    impl Logins for Provider {
        fn login<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Login, String>> {
            unreachable!("the example asks nobody")
        }
    }

    #[test]
    fn a_login_says_why_the_token_of_an_identity_provider_is_refused() {
        let options = Options {
            logins: Some(Arc::new(Provider)),
            ..Options::default()
        };
        let respond = |_: &Request<Bytes>| json_response(401, &json!({ "message": "it is for others" }));
        let console = Console::new(ExampleApi::with(respond, options), false);
        let request = Request::post("/login")
            .header(header::HOST, "a.test")
            .header(header::ORIGIN, "http://a.test")
            .body(Bytes::from("token=x"));
        let refused = console.respond(request.unwrap()).now_or_never().unwrap();
        assert!(text(&refused).contains("it is for others"));
    }

    #[test]
    fn a_file_that_is_too_large_is_answered_with_the_way_to_load_it() {
        let console = Console::new(ExampleApi::new(with_login), false);
        let (head, ()) = Request::new(()).into_parts();
        let refused = console.refuse(&head, ApiError::BodyTooLarge);
        assert_eq!(refused.status(), StatusCode::PAYLOAD_TOO_LARGE);
        assert!(text(&refused).contains("troop config apply FILE"));
    }

    #[test]
    fn a_form_is_never_sent_to_another_host() {
        let uri = Uri::from_static("http://a.test//evil.test/x?y=//z");
        assert_eq!(address(&uri), "/evil.test/x?y=//z");
    }

    #[test]
    fn the_cookie_of_a_node_has_its_port_over_http_2_too() {
        let (mut head, ()) = Request::get("https://a.test:8445/")
            .body(())
            .unwrap()
            .into_parts();
        name_host(&mut head);
        assert_eq!(head.headers[header::HOST], "a.test:8445");
        let token = crate::sessions::Token::new("t").unwrap();
        let cookie = Sessions::default().open(token, &head.headers, true);
        assert!(cookie.to_str().unwrap().starts_with("troop_console_8445="));
    }
}
