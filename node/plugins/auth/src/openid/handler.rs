//! The request handler of the OpenID Connect plugins. It checks, in this order, for a logout, a login callback, a
//! session and other credentials, and starts a login if it finds none. The first credential that is found decides.

use super::{
    claims::Claims,
    engine::{Engine, Outcome},
    logout::LogoutOptions,
    oauth2_tokens,
    options::Hiding,
    presented::{Presented, SECRETS},
    refusal::Refusal,
    request_facts::{is_https, is_page_load},
    subject::{Subject, SubjectRules, name_refused_consumer},
};
use crate::authentication::{AuthError, consumer_headers_and, finish, is_satisfied};
use futures_util::FutureExt as _;
use http::{HeaderName, header::AUTHORIZATION};
use std::sync::Arc;
use troop_jose::unverified_claims;
use troop_plugin_api::{AccessResult, Action, Exchange, Handler, Phases, PluginError, Reason, Refused};
use troop_plugins_shared::stop::refuse;
use troop_schema::typedef;

pub(crate) struct OpenId {
    engine: Arc<Engine>,
    /// Names of arguments and headers whose values are not logged.
    secrets: Vec<String>,
    identity_headers: Vec<HeaderName>,
    /// The rules for tokens of the `oauth2` plugin, or `None` if such tokens are not accepted.
    oauth2_rules: Option<SubjectRules>,
}

impl OpenId {
    pub fn new(engine: Arc<Engine>) -> Self {
        let places = &engine.options.places;
        let headers = places.bearer_headers.iter().chain(&places.token_headers);
        let arguments = places.bearer_arguments.iter().map(String::as_str);
        // Cookies are masked in logs, because anyone who reads a session cookie can take over the session.
        let has_cookies = engine.options.methods.session || !places.bearer_cookies.is_empty();
        let cookies = ["cookie", "set-cookie"].into_iter().filter(|_| has_cookies);
        // `Authorization` is not an identity header: clients may send it, and a service that reads it verifies it.
        let for_service = engine.options.subject.request_headers.iter();
        let for_service = for_service.filter(|(name, _)| *name != AUTHORIZATION);
        let identity_headers = consumer_headers_and(for_service.clone().map(|(name, _)| name.clone()));
        // Headers that pass a token to the service count as secrets, because clients may send a token in the same
        // header for this or an earlier plugin to read.
        let tokens = for_service.filter_map(|(name, source)| source.is_token().then_some(name));
        let configured = headers
            .chain(tokens)
            .map(HeaderName::as_str)
            .chain(arguments)
            .chain(cookies);
        let secrets = SECRETS.into_iter().chain(configured).map(str::to_owned).collect();
        let options = &engine.options;
        OpenId {
            oauth2_rules: options
                .methods
                .oauth2
                .then(|| oauth2_tokens::rules(&options.subject)),
            engine,
            secrets,
            identity_headers,
        }
    }

    /// The fast path: returns `true` if the request needs no authentication by this plugin, or was admitted with a
    /// cached token.
    fn passes_fast_path(&self, exchange: &mut Exchange<'_>) -> bool {
        let options = &self.engine.options;
        let is_preflight = exchange.request.method() == "OPTIONS";
        if is_satisfied(exchange, options.anonymous.as_deref())
            || (options.skips_authenticated
                && exchange
                    .identity()
                    .is_some_and(|known| known.credential.is_some()))
        {
            return true;
        }
        (is_preflight && !options.on_preflight)
            || self.is_open(exchange.request.raw_path())
            || self.admit_cached(exchange)
    }

    /// Admits a client whose token is cached. Nearly all requests with tokens take this path, which allocates no
    /// future.
    fn admit_cached(&self, exchange: &mut Exchange<'_>) -> bool {
        let options = &self.engine.options;
        // A request with cookies takes the slow path, because it may have a session, which takes precedence, or a
        // pending login.
        let is_browser =
            (options.methods.login || options.methods.session) && exchange.request.has_header("cookie");
        let request = &exchange.request;
        let may_log_out = |logout: &LogoutOptions| {
            (logout.form_argument.is_some() && request.method() == "POST")
                || logout.matches_request(request.method(), request.raw_path(), request.query(), false)
        };
        // A request with a query or cookies takes the slow path, because a second token there would make it invalid.
        let may_have_several =
            options.places.refuses_several && (!request.query().is_empty() || request.has_header("cookie"));
        if is_browser
            || may_have_several
            || options.logout.as_ref().is_some_and(may_log_out)
            || options.hiding == Hiding::All
            || options.possession.is_needed()
            || !options.methods.accepted().tokens
            || !options.places.bearer.header
        {
            return false;
        }
        let Some(token) = options.places.token_in_header(exchange) else {
            return false;
        };
        let Some(Ok(subject)) = self.engine.cached(&token) else {
            return false;
        };
        let admitted = subject.admit(&options.subject, exchange).now_or_never();
        matches!(admitted, Some(Ok(())))
    }

    /// Whether the path is exempt from authentication. The normalized path is matched, as in routing.
    fn is_open(&self, path: &str) -> bool {
        let open_paths = &self.engine.options.open_paths;
        !open_paths.is_empty() && open_paths.is_match(&String::from_utf8_lossy(&typedef::normalize(path)))
    }

    async fn run(&self, exchange: &mut Exchange<'_>) -> Result<Action, PluginError> {
        let options = &self.engine.options;
        let refusal = match self.authenticate(exchange).await {
            Ok(action) => return Ok(action),
            Err(refusal) => refusal,
        };
        let mut reply = options.refusals.reply(&refusal);
        self.engine.name_metadata(exchange, &mut reply);
        if let Refusal::Failed(reason) = &refusal {
            // The credentials could not be checked at all, so the request does not fall back to the anonymous consumer.
            tracing::warn!(reason, "a client cannot be authenticated");
            exchange.shared.explain_failure(reason.as_str());
            return Ok(reply.into());
        }
        let refused = refusal.into_refused();
        tracing::debug!(
            reason = refused.reason.as_str(),
            detail = refused.detail.as_deref(),
            "a client is not let in"
        );
        finish(
            exchange,
            Err(AuthError::refusal(reply, refused)),
            options.anonymous.as_deref(),
        )
        .await
    }

    async fn authenticate(&self, exchange: &mut Exchange<'_>) -> Result<Action, Refusal> {
        let (engine, options) = (&self.engine, &self.engine.options);
        let is_https = is_https(exchange);
        if let Some(reply) = engine.resource_metadata(exchange).await? {
            return Ok(reply.into());
        }
        if let Some(reply) = engine.logout(exchange, is_https).await? {
            return Ok(reply.into());
        }
        if let Some(reply) = engine.finish_login(exchange, is_https).await? {
            return Ok(reply.into());
        }
        if options.methods.session
            && let Some(subject) = engine.by_session(exchange, is_https).await?
        {
            return admit(&subject, &options.subject, exchange).await;
        }
        if let Some(presented) = options.places.find(options.methods.accepted(), exchange).await {
            let is_token = matches!(presented, Presented::Token(_));
            let (subject, rules) = self.identify(presented, exchange).await?;
            if is_token {
                engine.check_possession(exchange, &subject, is_https).await?;
            }
            // Credentials that were exchanged for new tokens are removed before `admit` sets headers, so the service
            // gets the new tokens. A token that the client sent is removed afterwards, so the service never gets it.
            match options.hiding {
                Hiding::All if !is_token => options.places.hide(exchange).await,
                Hiding::Exchanged if !is_token => options.places.hide_exchanged(exchange).await,
                _ => {}
            }
            let action = admit(&subject, rules, exchange).await?;
            if options.hiding == Hiding::All && is_token {
                options.places.hide(exchange).await;
            }
            return Ok(action);
        }
        if options.methods.login && is_page_load(exchange) {
            let redirect = engine.begin_login(exchange, is_https).await?;
            let reason = Refused::because(Reason::MissingCredential, "the browser is sent to the login");
            return Ok(refuse(exchange, redirect, reason));
        }
        Err(Refusal::Missing)
    }

    async fn identify(
        &self,
        presented: Presented,
        exchange: &mut Exchange<'_>,
    ) -> Result<(Arc<Subject>, &SubjectRules), Refusal> {
        if let (Some(rules), Presented::Token(token)) = (&self.oauth2_rules, &presented)
            && self.engine.cached(token).is_none_or(|outcome| outcome.is_err())
            && let Some(subject) = oauth2_tokens::subject(rules, exchange, token).await?
        {
            return Ok((Arc::new(subject), rules));
        }
        Ok((self.ask(presented, exchange).await?, &self.engine.options.subject))
    }

    async fn ask(&self, presented: Presented, exchange: &mut Exchange<'_>) -> Outcome {
        let engine = &self.engine;
        let client = engine.client_of(exchange).map(|(_, client)| client);
        let needed = || client.ok_or_else(|| Refusal::Failed("no client is configured".to_owned()));
        match presented {
            Presented::Token(token) => self.by_token(token, exchange).await,
            Presented::Several => Err(Refusal::invalid("different tokens")),
            Presented::Refresh(token) => engine.by_refresh_token(needed()?, token).await,
            Presented::Pair {
                name,
                secret,
                is_client: false,
            } => engine.by_password(needed()?, name, secret).await,
            Presented::Pair { name, secret, .. } => engine.by_client_credentials(name, secret).await,
        }
    }

    async fn by_token(&self, token: String, exchange: &mut Exchange<'_>) -> Outcome {
        let outcome = self.engine.by_token(token.clone()).await;
        // These refusals occur only after the signature was verified or the provider confirmed the token, so its claims
        // can be trusted to identify the consumer.
        if let Err(Refusal::Invalid(_, refused)) = &outcome
            && matches!(
                refused.reason,
                Reason::Expired | Reason::NotYetValid | Reason::WrongAudience
            )
            && let Some(access) = unverified_claims(&token)
        {
            let claims = Claims {
                access,
                ..Claims::default()
            };
            name_refused_consumer(&self.engine.options.subject.consumer, &claims, exchange).await;
        }
        outcome
    }
}

async fn admit(
    subject: &Subject,
    rules: &SubjectRules,
    exchange: &mut Exchange<'_>,
) -> Result<Action, Refusal> {
    subject.admit(rules, exchange).await?;
    Ok(Action::Continue)
}

impl Handler for OpenId {
    fn identity_headers(&self) -> &[HeaderName] {
        &self.identity_headers
    }

    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn secrets(&self) -> &[String] {
        &self.secrets
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        if self.passes_fast_path(exchange) {
            self.engine.hide_cookies(exchange);
            return AccessResult::CONTINUE;
        }
        AccessResult::later(async move {
            let action = self.run(exchange).await;
            self.engine.hide_cookies(exchange);
            action
        })
    }
}

#[cfg(test)]
mod tests;
