//! Authenticates a client by a token, a user name and password, or client credentials. Results are cached until the
//! token expires.

use super::{
    claims::Claims,
    client::{CallError, Form, ProviderCalls, Tokens},
    client_authentication::{Client, ClientAuthentication},
    cluster_storage::ClusterStorage,
    cookie_keys::CookieKeys,
    options::{Options, UserInfoUse},
    possession::UsedProofs,
    provider::{Provider, ProviderMetadata, ends_s},
    providers::Providers,
    refusal::{NotRenewed, Refusal},
    session::OpenSession,
    session_storage::SessionStorage,
    signature::{ClaimMap, TokenError, check_recipient, time},
    subject::Subject,
    token_kind::TokenKind,
};
use serde_json::Value;
use std::{
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};
use troop_client::HttpClient;
use troop_dependency::SharedCalls;
use troop_jose::unverified_claims;
use troop_plugin_api::BackgroundTasks;
use troop_plugins_shared::secret_cache::{SecretCache, SecretHash, SecretTable};
use troop_stdx::{clock::now_s, memory::Part};

static SUBJECTS: SecretTable<Outcome> = SecretTable::in_budget(Part::OpenidResults);
static SESSIONS: SecretTable<Arc<OpenSession>> = SecretTable::in_budget(Part::OpenidResults);
static RENEWED: SecretTable<Tokens> = SecretTable::in_budget(Part::OpenidRenewals);

/// How long a refusal is cached before the provider is asked about the same credential again.
const REFUSED_TIME: Duration = Duration::from_secs(5);

pub(crate) type Outcome = Result<Arc<Subject>, Refusal>;

pub(crate) struct Engine {
    pub options: Options,
    pub providers: Vec<Arc<Provider>>,
    pub cookie_keys: Arc<CookieKeys>,
    pub subjects: SecretCache<Outcome>,
    pub sessions: SecretCache<Arc<OpenSession>>,
    pub session_storage: SessionStorage,
    /// Renewed tokens, keyed by the tokens that they replaced, because requests with the old session cookie may still
    /// arrive.
    pub renewed: SecretCache<Tokens>,
    pub renewals: SharedCalls<SecretHash, Result<Tokens, NotRenewed>>,
    /// The shared storage through which the nodes agree on which node renews a session's tokens. `None` if sessions
    /// have no tokens to renew.
    pub lease_storage: Option<ClusterStorage>,
    /// After coordination with the other nodes has failed, this node renews tokens on its own until this time, in
    /// seconds since 1970. It is 0 if the last coordination has succeeded.
    pub uncoordinated_until_s: AtomicU64,
    pub used_proofs: UsedProofs,
    pub tasks: Arc<dyn BackgroundTasks>,
    lookups: SharedCalls<SecretHash, Outcome>,
}

/// The dependencies of an engine: providers, HTTP client, cookie keys, storage and background tasks.
pub(crate) struct Resources<'a> {
    pub providers: &'a Providers,
    pub http: HttpClient,
    pub cookie_keys: Arc<CookieKeys>,
    pub session_storage: SessionStorage,
    pub lease_storage: Option<ClusterStorage>,
    pub tasks: &'a Arc<dyn BackgroundTasks>,
}

impl<'a> Resources<'a> {
    /// Returns the resources for a plugin instance that stores its sessions, if any, in cookies and never renews
    /// tokens.
    pub fn new(
        providers: &'a Providers,
        http: HttpClient,
        cookie_keys: Arc<CookieKeys>,
        tasks: &'a Arc<dyn BackgroundTasks>,
    ) -> Self {
        Resources {
            providers,
            http,
            cookie_keys,
            session_storage: SessionStorage::Cookie,
            lease_storage: None,
            tasks,
        }
    }
}

/// A credential that only the provider can check.
enum ProviderQuery {
    Introspection(String),
    UserInfo(String),
    Password { name: String, password: String },
    ClientCredentials,
    Refresh(String),
}

/// The endpoint at which the provider has confirmed a token.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Endpoint {
    Introspection,
    UserInfo,
}

impl Engine {
    pub fn start(options: Options, resources: Resources<'_>) -> Arc<Self> {
        let Resources { tasks, .. } = resources;
        let http = Arc::new(resources.http);
        let clients = options.clients.iter();
        let logins = Vec::from_iter(clients.map(|client| (client.id.as_str(), client.secret.as_deref())));
        let configured = options.providers.iter();
        let providers: Vec<_> = configured
            .map(|options| resources.providers.provider(options, &logins, &http, tasks))
            .collect();
        providers.iter().for_each(|provider| provider.prepare());
        Arc::new(Engine {
            providers,
            cookie_keys: resources.cookie_keys,
            options,
            subjects: SUBJECTS.cache(),
            sessions: SESSIONS.cache(),
            session_storage: resources.session_storage,
            renewed: RENEWED.cache(),
            renewals: SharedCalls::new(tasks),
            lease_storage: resources.lease_storage,
            uncoordinated_until_s: AtomicU64::new(0),
            used_proofs: UsedProofs::default(),
            lookups: SharedCalls::new(tasks),
            tasks: Arc::clone(tasks),
        })
    }

    /// Returns the first configured provider, which handles logins and grants, together with its metadata.
    pub async fn provider(&self) -> Result<(Arc<Provider>, Arc<ProviderMetadata>), Refusal> {
        let provider = self
            .providers
            .first()
            .ok_or_else(|| failed("no identity provider"))?;
        let metadata = provider
            .metadata()
            .await
            .map_err(|error| failed(&error.to_string()))?;
        Ok((Arc::clone(provider), metadata))
    }

    /// Returns the cached authentication result for a token.
    pub fn cached(&self, token: &str) -> Option<Outcome> {
        let found = self.subjects.get(self.token_key(token))?;
        Some(found.value.clone())
    }

    /// Returns the cache key of a token. It changes when a provider withdraws a key, so that every token is verified
    /// again.
    fn token_key(&self, token: &str) -> SecretHash {
        let generation: u64 = self
            .providers
            .iter()
            .map(|provider| provider.key_generation())
            .sum();
        self.subjects
            .hash_bytes("token", [token.as_bytes(), &generation.to_be_bytes()])
    }

    pub async fn by_token(self: &Arc<Self>, token: String) -> Outcome {
        let methods = self.options.methods;
        let key = self.token_key(&token);
        if let Some(found) = self.subjects.get(key) {
            return found.value.clone();
        }
        let is_signed = unverified_claims(&token).is_some();
        if is_signed && methods.bearer && !methods.introspects_signed {
            let subject = Arc::new(self.verified(&token).await?);
            self.cache_outcome(key, &Ok(Arc::clone(&subject)));
            return Ok(subject);
        }
        // A signed token reaches this point only if it is to be introspected instead of being verified locally.
        if methods.introspection || (is_signed && methods.bearer) {
            self.ask(
                key,
                self.options.clients.first(),
                ProviderQuery::Introspection(token),
            )
            .await
        } else if methods.user_info {
            self.ask(key, self.options.clients.first(), ProviderQuery::UserInfo(token))
                .await
        } else {
            Err(Refusal::invalid("not a signed token"))
        }
    }

    /// Authenticates a user with the password grant.
    pub async fn by_password(self: &Arc<Self>, client: &Client, name: String, password: String) -> Outcome {
        let key = self.subjects.hash("password", &[&client.id, &name, &password]);
        self.ask(key, Some(client), ProviderQuery::Password { name, password })
            .await
    }

    pub async fn by_client_credentials(self: &Arc<Self>, id: String, secret: String) -> Outcome {
        let has_certificate = |configured: &Client| {
            let auth_method = configured.authentication;
            configured.id == id && auth_method.is_some_and(ClientAuthentication::needs_certificate)
        };
        if self.options.clients.iter().any(has_certificate) {
            // Calls to the provider present this client's certificate, so the provider might accept them whatever
            // secret the caller sent.
            return Err(Refusal::invalid("this client has no secret"));
        }
        let key = self.subjects.hash("client", &[&id, &secret]);
        let configured = self.options.clients.first();
        let authentication = configured.and_then(|client| client.authentication);
        let client = Client {
            authentication: authentication
                .filter(|auth_method| ClientAuthentication::needs_secret(*auth_method)),
            ..Client::new(id, Some(secret))
        };
        self.ask(key, Some(&client), ProviderQuery::ClientCredentials)
            .await
    }

    pub async fn by_refresh_token(self: &Arc<Self>, client: &Client, token: String) -> Outcome {
        let key = self.subjects.hash("refresh", &[&token]);
        self.ask(key, Some(client), ProviderQuery::Refresh(token)).await
    }

    /// Has the provider check a credential, and caches the result. Concurrent requests with the same credential share
    /// one call.
    async fn ask(
        self: &Arc<Self>,
        key: SecretHash,
        client: Option<&Client>,
        query: ProviderQuery,
    ) -> Outcome {
        if let Some(found) = self.subjects.get(key) {
            return found.value.clone();
        }
        let client = client.cloned().ok_or_else(|| failed("no client is configured"))?;
        let call = self.lookups.join("identity provider", key, || {
            let engine = Arc::clone(self);
            Some(async move {
                let outcome = engine.run_query(&client, query).await.map(Arc::new);
                if let Err(Refusal::Failed(reason)) = &outcome {
                    tracing::warn!(reason, "an identity provider cannot check a credential");
                }
                engine.cache_outcome(key, &outcome);
                outcome
            })
        });
        match call {
            Some(call) => call
                .result()
                .await
                .unwrap_or_else(|| Err(failed("this node stops"))),
            None => Err(failed("the identity provider was not asked")),
        }
    }

    async fn run_query(&self, client: &Client, query: ProviderQuery) -> Result<Subject, Refusal> {
        let (provider, metadata) = self.provider().await?;
        let calls = ProviderCalls {
            provider: &provider,
            metadata: &metadata,
            client,
        };
        let scope = self.options.scopes.join(" ");
        let query = match query {
            // Google, Entra ID and Auth0 have no introspection endpoint, so their user info endpoint is the only way to
            // check an opaque token.
            ProviderQuery::Introspection(token)
                if self.options.methods.user_info && !calls.can_introspect() =>
            {
                ProviderQuery::UserInfo(token)
            }
            query => query,
        };
        let grant: Form<'_> = match &query {
            ProviderQuery::Introspection(token) => {
                let found = calls.introspect(token, self.options.checks_active).await;
                return self.opaque(&provider, &metadata, token, found, Endpoint::Introspection);
            }
            ProviderQuery::UserInfo(token) => {
                let found = calls.user_info(token).await;
                return self.opaque(&provider, &metadata, token, found, Endpoint::UserInfo);
            }
            ProviderQuery::Password { name, password } => vec![
                ("grant_type", "password"),
                ("username", name),
                ("password", password),
                ("scope", &scope),
            ],
            // The `openid` scope applies only to users, so it is not requested for a client.
            ProviderQuery::ClientCredentials if scope == "openid" => {
                vec![("grant_type", "client_credentials")]
            }
            ProviderQuery::ClientCredentials => vec![("grant_type", "client_credentials"), ("scope", &scope)],
            ProviderQuery::Refresh(token) => vec![("grant_type", "refresh_token"), ("refresh_token", token)],
        };
        let tokens = calls.tokens(grant).await;
        let mut tokens = tokens.map_err(|error| match (&query, error) {
            // In this grant the client credentials come from the request, so a rejection is the caller's fault and not
            // a gateway failure.
            (ProviderQuery::ClientCredentials, error @ CallError::Client) => {
                Refusal::invalid(error.to_string())
            }
            (ProviderQuery::ClientCredentials, error @ CallError::Rejected { status: 401, .. }) => {
                Refusal::invalid(error.to_string())
            }
            (ProviderQuery::Refresh(_), error) if error.ends_refresh_token() => {
                Refusal::invalid(error.to_string())
            }
            (_, error) => refusal(error),
        })?;
        let mut claims = self.claims(&calls, &mut tokens, None).await?;
        claims.user = self.user_info(&calls, &tokens, &claims).await?;
        Ok(self.subject(&provider, claims, tokens))
    }

    /// Builds the subject for an opaque token from the provider's introspection or user info response.
    fn opaque(
        &self,
        provider: &Provider,
        metadata: &ProviderMetadata,
        token: &str,
        found: Result<ClaimMap, CallError>,
        endpoint: Endpoint,
    ) -> Result<Subject, Refusal> {
        let found = found.map_err(refusal)?;
        // Providers also report their ID tokens and refresh tokens as active, so the kind of token has to be checked.
        self.check_kind(TokenKind::stated(&found))?;
        self.check_kind(TokenKind::of_token(token))?;
        let issuer = found.get("iss").and_then(Value::as_str);
        if issuer.is_some_and(|issuer| !provider.issues(metadata, issuer)) {
            return Err(invalid(&TokenError::issuer(issuer, [&*metadata.issuer])));
        }
        // The provider has confirmed the token, so what a JWT says about itself counts too.
        let in_token = unverified_claims(token).unwrap_or_default();
        let statements = [&found, &in_token];
        let rules = self.options.token_rules.for_response();
        for claims in statements {
            rules
                .check_times(claims, now_s())
                .map_err(|error| invalid(&error))?;
        }
        let audience = self
            .options
            .audience
            .check_confirmed(&statements, endpoint == Endpoint::UserInfo);
        audience.map_err(|error| invalid(&error))?;
        let ends_s = statements
            .into_iter()
            .filter_map(|claims| time(claims, "exp"))
            .min();
        let tokens = Tokens {
            access: token.to_owned(),
            ends_s,
            ..Tokens::default()
        };
        let mut claims = Claims::default();
        match endpoint {
            Endpoint::Introspection => claims.access = found,
            Endpoint::UserInfo => claims.user = found,
        }
        Ok(self.subject(provider, claims, tokens))
    }

    /// Verifies a signed token locally and returns its subject.
    async fn verified(&self, token: &str) -> Result<Subject, Refusal> {
        let issuer =
            unverified_claims(token).and_then(|claims| Some(claims.get("iss")?.as_str()?.to_owned()));
        let of_issuer = |provider: &&Arc<Provider>| Some(provider.configured_issuer()) == issuer.as_deref();
        let provider = match self.providers.as_slice() {
            [only] => Some(only),
            all => all.iter().find(of_issuer),
        };
        let issuers = self.providers.iter().map(|provider| provider.configured_issuer());
        let provider = provider.ok_or_else(|| invalid(&TokenError::issuer(issuer.as_deref(), issuers)))?;
        let rules = &self.options.token_rules;
        let claims = rules.verify(token, provider, &self.secrets()).await;
        let claims = claims.map_err(|error| invalid(&error))?;
        self.check_kind(TokenKind::of_token(token))?;
        let audience = self.options.audience.check_signed(&claims);
        audience.map_err(|error| invalid(&error))?;
        let claims = Claims {
            access: claims,
            ..Claims::default()
        };
        let tokens = Tokens {
            access: token.to_owned(),
            ends_s: time(&claims.access, "exp"),
            ..Tokens::default()
        };
        Ok(self.subject(provider, claims, tokens))
    }

    fn subject(&self, provider: &Provider, claims: Claims, tokens: Tokens) -> Subject {
        let issuer = provider.configured_issuer();
        Subject::new(&self.options.subject, issuer, claims, tokens)
    }

    fn check_kind(&self, kind: Option<TokenKind>) -> Result<(), Refusal> {
        let reason = match kind {
            Some(TokenKind::Id) if !self.options.accepts_id_tokens => "an ID token is no access token",
            Some(TokenKind::Other) => "not an access token",
            _ => return Ok(()),
        };
        Err(Refusal::invalid(reason))
    }

    /// Verifies the tokens that the provider has just returned, and extracts their claims. `nonce` is the nonce of the
    /// login, which the ID token must contain.
    pub async fn claims(
        &self,
        calls: &ProviderCalls<'_>,
        tokens: &mut Tokens,
        nonce: Option<&str>,
    ) -> Result<Claims, Refusal> {
        let rules = self.options.token_rules.of_returned();
        let provider = self
            .providers
            .first()
            .ok_or_else(|| failed("no identity provider"))?;
        let secrets: Vec<&str> = calls.client.secret.as_deref().into_iter().collect();
        let mut claims = Claims::default();
        if let Some(token) = &tokens.id {
            let id = rules.verify(token, provider, &secrets).await;
            let id = id.map_err(|error| invalid(&error))?;
            check_recipient(&id, &calls.client.id).map_err(|error| invalid(&error))?;
            if nonce.is_some() && id.get("nonce").and_then(Value::as_str) != nonce {
                return Err(invalid(&TokenError::claim(
                    "nonce",
                    "the nonce is not that of the login",
                )));
            }
            claims.id = id;
        } else if nonce.is_some() {
            return Err(Refusal::invalid("the identity provider returned no ID token"));
        }
        // A failure is not an error here, because some providers issue access tokens that only their own services can
        // verify.
        match rules.verify(&tokens.access, provider, &secrets).await {
            Ok(access) => {
                tokens.ends_s = tokens.ends_s.into_iter().chain(time(&access, "exp")).min();
                claims.access = access;
            }
            Err(_) => tokens.is_opaque = true,
        }
        Ok(claims)
    }

    /// Fetches the user info if the configuration asks for it, and returns an empty map otherwise.
    pub async fn user_info(
        &self,
        calls: &ProviderCalls<'_>,
        tokens: &Tokens,
        claims: &Claims,
    ) -> Result<ClaimMap, Refusal> {
        let is_wanted = self.options.user_info != UserInfoUse::Never;
        if !is_wanted || tokens.access.is_empty() || calls.metadata.endpoints.user_info.is_none() {
            return Ok(ClaimMap::new());
        }
        let user = match calls.user_info(&tokens.access).await {
            Ok(user) if !claims.id.is_empty() && user.get("sub") != claims.id.get("sub") => Err(invalid(
                &TokenError::claim("sub", "the user info is about another user"),
            )),
            user => user.map_err(refusal),
        };
        match user {
            // Entra ID returns no user info for access tokens that were issued for third-party APIs.
            Err(reason) if self.options.user_info == UserInfoUse::IfPossible => {
                tracing::warn!(%reason, "an identity provider returns no user info; the user is let in without it");
                Ok(ClaimMap::new())
            }
            user => user,
        }
    }

    fn secrets(&self) -> Vec<&str> {
        let clients = self.options.clients.iter();
        clients.filter_map(|client| client.secret.as_deref()).collect()
    }

    fn cache_outcome(&self, key: SecretHash, outcome: &Outcome) {
        let ends_s = match outcome {
            Ok(subject) => ends_s(self.options.cache_lifetime, subject.tokens.ends_s),
            Err(Refusal::Failed(_)) => return,
            Err(_) => ends_s(REFUSED_TIME, None),
        };
        self.subjects.put(key, outcome.clone(), ends_s);
    }
}

pub(crate) fn failed(reason: &str) -> Refusal {
    Refusal::Failed(reason.to_owned())
}

pub(crate) fn invalid(error: &TokenError) -> Refusal {
    match error {
        TokenError::Provider(_) => Refusal::Failed(error.to_string()),
        _ => Refusal::Invalid(error.to_string(), error.refused()),
    }
}

pub(crate) fn refusal(error: CallError) -> Refusal {
    match error {
        CallError::Refused(reason) => Refusal::invalid(reason),
        CallError::Client | CallError::Rejected { .. } | CallError::Failed(_) => {
            Refusal::Failed(error.to_string())
        }
    }
}
