//! Fetches and caches an identity provider's discovery document and keys.
//! Requests use the cached metadata. Stale metadata is refreshed in the background, and stays in use for [`STALE_MAX`] if
//! that fails. Plugin instances with the same settings share the cache, so together they call the provider at most once per
//! interval.

use bytes::Bytes;
use http::{
    Method, Request, Version,
    header::{ACCEPT, CONNECTION},
    request::Builder,
};
use serde_json::{Map, Value};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use thiserror::Error;
use troop_client::HttpClient;
use troop_dependency::{Freshness, OutsideCopy, RETRY_INTERVAL, Source};
use troop_jose::KeySet;
use troop_plugin_api::BackgroundTasks;
use troop_stdx::clock::now_s;
use troop_stdx::masked_url;
use troop_telemetry::{Attempts, background};

/// How long metadata stays in use after its lifetime while the provider fails. It is limited because an old key may have
/// been withdrawn, and long enough for an outage over a weekend.
const STALE_MAX: Duration = Duration::from_secs(7 * 24 * 3_600);

/// The minimum time between two key set fetches that are caused by an unknown key in a token that the provider itself
/// has just returned.
const RETURNED_INTERVAL: Duration = Duration::from_secs(1);

const WELL_KNOWN: &str = "/.well-known/";

/// The placeholder that Entra ID puts into its issuer URL where tokens have a tenant id.
const ANY_TENANT: &str = "{tenantid}";

/// The settings for locating an identity provider, calling it and caching its metadata.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ProviderOptions {
    /// The issuer, or the URL of its discovery document.
    pub issuer: String,
    /// The URL of the discovery document, if it cannot be derived from the issuer.
    pub document_url: Option<String>,
    /// Whether discovery is used. Without discovery, the issuer and the endpoints come from the configuration.
    pub has_document: bool,
    /// Whether the discovery document may declare any issuer. Otherwise its issuer must match `issuer` or one of
    /// `more_issuers`.
    pub names_itself: bool,
    /// Additional issuers that are accepted in this provider's tokens.
    pub more_issuers: Vec<String>,
    /// Endpoints that override the endpoints in the discovery document.
    pub endpoints: Endpoints,
    /// Endpoint overrides for clients that authenticate with a TLS certificate.
    pub certificate_endpoints: Endpoints,
    /// The URLs of additional JWK sets.
    pub key_urls: Vec<String>,
    /// Additional form fields for token requests.
    pub token_arguments: Vec<(String, String)>,
    /// Whether connections may stay open after a response.
    pub keeps_connections: bool,
    pub http_version: Version,
    /// How long the discovery document and the keys are cached before they are refreshed.
    pub lifetime: Duration,
    /// The minimum time between two fetches of the key set that are caused by an unknown key.
    pub interval: Duration,
}

impl ProviderOptions {
    /// Returns the default options: discovery is used, and the metadata is refreshed once a day.
    pub fn new(issuer: &str) -> Self {
        ProviderOptions {
            issuer: issuer.to_owned(),
            document_url: None,
            has_document: true,
            names_itself: false,
            more_issuers: Vec::new(),
            endpoints: Endpoints::default(),
            certificate_endpoints: Endpoints::default(),
            key_urls: Vec::new(),
            token_arguments: Vec::new(),
            keeps_connections: true,
            http_version: Version::HTTP_11,
            lifetime: Duration::from_secs(24 * 3_600),
            interval: Duration::from_secs(30),
        }
    }
}

/// The URLs of a provider's endpoints. A field is `None` if the provider has no such endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Endpoints {
    pub authorization: Option<String>,
    pub token: Option<String>,
    pub introspection: Option<String>,
    pub user_info: Option<String>,
    pub revocation: Option<String>,
    pub end_session: Option<String>,
}

/// A provider's metadata: the contents of its discovery document, and its keys.
pub(crate) struct ProviderMetadata {
    pub issuer: String,
    pub endpoints: Endpoints,
    /// The endpoints for clients that authenticate with a TLS certificate, where they differ (`mtls_endpoint_aliases`
    /// of RFC 8705).
    pub certificate_endpoints: Endpoints,
    pub keys: KeySet,
    /// How clients may authenticate at the token endpoint.
    pub client_authentication: Vec<String>,
    /// Whether the provider includes the `iss` parameter in authorization responses (RFC 9207).
    pub names_issuer: bool,
    /// `document` and `key_document` are the discovery document and the JWK set exactly as they were fetched.
    pub document: Map<String, Value>,
    key_document: Option<Value>,
    /// When the metadata was fetched, in seconds since 1970.
    pub read_at_s: u64,
    read_at: Instant,
}

#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{what}: {reason}")]
pub(crate) struct ProviderError {
    what: &'static str,
    reason: String,
}

/// One plugin instance's handle to a provider: the shared metadata source, with the instance's refresh intervals.
pub(crate) struct Provider {
    source: Arc<ProviderSource>,
    lifetime: Duration,
    interval: Duration,
    /// A separate provider for each additional JWK set, so that the failure of one set does not affect the others.
    more_keys: Vec<Arc<Provider>>,
    /// The calls to the endpoints for tokens, introspection and user info. A provider may refuse only one of its clients.
    calls: Attempts,
}

/// The id and the secret of an OAuth client.
pub(crate) type ClientLogin<'a> = (&'a str, Option<&'a str>);

/// The cached metadata of a provider, which all plugin instances with the same settings share.
pub(crate) struct ProviderSource {
    metadata: OutsideCopy<Discovery>,
    more_keys: Vec<Arc<ProviderSource>>,
    wants_issuer: [AtomicBool; 3],
}

/// Fetches a provider's metadata.
struct Discovery {
    options: ProviderOptions,
    /// The URL of the JWK set, if it is configured instead of being taken from the discovery document.
    key_url: Option<String>,
    http: Arc<HttpClient>,
    /// Whether the provider has ever published a usable key. One that signs only with client secrets never does.
    had_keys: Arc<AtomicBool>,
}

/// The endpoints at which a client authenticates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientEndpoint {
    Token,
    Introspection,
    Revocation,
}

impl ClientEndpoint {
    pub fn name(self) -> &'static str {
        ["token", "introspection", "revocation"][self as usize]
    }

    pub fn url(self, endpoints: &Endpoints) -> &Option<String> {
        [&endpoints.token, &endpoints.introspection, &endpoints.revocation][self as usize]
    }
}

impl ProviderSource {
    pub fn new(
        options: ProviderOptions,
        http: Arc<HttpClient>,
        tasks: &Arc<dyn BackgroundTasks>,
    ) -> Arc<Self> {
        let of_keys = |url: &String| {
            let options = ProviderOptions {
                has_document: false,
                ..options.clone()
            };
            Arc::new(ProviderSource::alone(
                options,
                Some(url.clone()),
                Arc::clone(&http),
                tasks,
            ))
        };
        let more_keys = options.key_urls.iter().map(of_keys).collect();
        Arc::new(ProviderSource {
            more_keys,
            ..ProviderSource::alone(options, None, http, tasks)
        })
    }

    fn alone(
        options: ProviderOptions,
        key_url: Option<String>,
        http: Arc<HttpClient>,
        tasks: &Arc<dyn BackgroundTasks>,
    ) -> Self {
        let issuer = masked_url(&options.issuer).into_owned();
        let failure = match &key_url {
            Some(url) => format!("the keys at {} cannot be read", masked_url(url)),
            None => format!("the identity provider {issuer} fails"),
        };
        ProviderSource {
            metadata: OutsideCopy::new(
                Discovery {
                    options,
                    key_url,
                    http,
                    had_keys: Arc::default(),
                },
                failure,
                tasks,
            ),
            more_keys: Vec::new(),
            // Keycloak accepts the endpoint URL as the audience for the token and introspection endpoints, so only
            // revocation starts with the issuer.
            wants_issuer: [false, false, true].map(AtomicBool::new),
        }
    }

    fn options(&self) -> &ProviderOptions {
        &self.metadata.source().options
    }

    /// The issuer in the configuration.
    pub fn issuer(&self) -> &str {
        &self.options().issuer
    }

    /// Returns the most recently fetched metadata, if any.
    pub fn known(&self) -> Option<Arc<ProviderMetadata>> {
        self.metadata.last()
    }

    /// Returns the most recently fetched version of each JWK set.
    pub fn key_documents(&self) -> Vec<Value> {
        let sources = self.more_keys.iter().map(|source| &**source).chain([self]);
        sources
            .filter_map(|source| source.known()?.key_document.clone())
            .collect()
    }

    /// Starts a refresh of the discovery document and the keys immediately. The old metadata stays in use until the
    /// refresh completes.
    pub fn refresh(self: &Arc<Self>) {
        _ = self.metadata.renew(Duration::ZERO);
        self.more_keys.iter().for_each(ProviderSource::refresh);
    }
}

impl Source for Discovery {
    type Value = ProviderMetadata;
    type Error = ProviderError;

    async fn fetch(&self) -> Result<ProviderMetadata, ProviderError> {
        self.read().await.inspect_err(|error| {
            let issuer = &*masked_url(&self.options.issuer);
            tracing::warn!(issuer, %error, "an identity provider cannot be used");
        })
    }

    fn withdraws(former: &ProviderMetadata, new: &ProviderMetadata) -> bool {
        !new.has_all_keys_of(former)
    }
}

impl Discovery {
    async fn read(&self) -> Result<ProviderMetadata, ProviderError> {
        let what = "discovery document";
        let options = &self.options;
        // `issuer` may be the full URL of a discovery document, possibly with a custom name or a query, so everything
        // from `/.well-known/` on is cut off.
        let base = options.issuer.split(WELL_KNOWN).next().unwrap_or_default();
        let document = if options.has_document {
            let url = match &options.document_url {
                Some(url) => url.clone(),
                None if base.len() < options.issuer.len() => options.issuer.clone(),
                None => format!("{}{WELL_KNOWN}openid-configuration", base.trim_end_matches('/')),
            };
            self.object(what, &url).await?
        } else {
            Map::new()
        };
        let text = |name: &str| document.get(name).and_then(Value::as_str).map(str::to_owned);
        let issuer = match text("issuer") {
            Some(issuer) => issuer,
            None if options.has_document => return Err(error(what, "it names no issuer")),
            None => base.to_owned(),
        };
        let belongs = issuer.trim_end_matches('/') == base.trim_end_matches('/');
        let is_allowed = |configured: &String| allows(configured, &issuer) || allows(&issuer, configured);
        if !belongs && !options.names_itself && !options.more_issuers.iter().any(is_allowed) {
            let issuer = masked_url(&issuer);
            let reason =
                format!("it belongs to {issuer}; if that is right, allow this issuer in the configuration");
            return Err(error(what, &reason));
        }
        let (mut keys, mut key_document) = (KeySet::default(), None);
        if let Some(url) = self.key_url.clone().or_else(|| text("jwks_uri")) {
            let set = Value::Object(self.object("keys", &url).await?);
            keys.add(&set).map_err(|reason| error("keys", reason))?;
            self.report_withdrawal_of_all(&keys, &url);
            key_document = Some(set);
        }
        let aliases = document.get("mtls_endpoint_aliases").and_then(Value::as_object);
        let certificate_endpoints = match aliases {
            Some(aliases) => Endpoints::read(&options.certificate_endpoints, aliases),
            None => options.certificate_endpoints.clone(),
        };
        let methods = document.get("token_endpoint_auth_methods_supported");
        let methods = methods.and_then(Value::as_array).into_iter().flatten();
        let names_issuer = document.get("authorization_response_iss_parameter_supported");
        Ok(ProviderMetadata {
            endpoints: Endpoints::read(&options.endpoints, &document),
            certificate_endpoints,
            client_authentication: methods.filter_map(Value::as_str).map(str::to_owned).collect(),
            names_issuer: names_issuer.and_then(Value::as_bool).unwrap_or_default(),
            issuer,
            keys,
            key_document,
            document,
            read_at_s: now_s(),
            read_at: Instant::now(),
        })
    }

    /// Names a provider that has lost its last usable key. Such a key set is obeyed, because it may be a revocation.
    fn report_withdrawal_of_all(&self, keys: &KeySet, url: &str) {
        let what = format!("the key set {} has no usable key any more", masked_url(url));
        if !keys.is_empty() {
            self.had_keys.store(true, Relaxed);
            background::succeeded(&what);
        } else if self.had_keys.load(Relaxed) {
            let in_use = Arc::downgrade(&self.had_keys);
            let effect = "tokens that its keys have signed are refused";
            background::failed_while(&what, &effect, move || in_use.strong_count() > 0);
        }
    }

    fn request(&self, method: Method, url: &str) -> Builder {
        let request = Request::builder()
            .method(method)
            .uri(url)
            .version(self.options.http_version);
        if self.options.keeps_connections {
            request
        } else {
            request.header(CONNECTION, "close")
        }
    }

    async fn object(&self, what: &'static str, url: &str) -> Result<Map<String, Value>, ProviderError> {
        let request = self
            .request(Method::GET, url)
            .header(ACCEPT, "application/json, application/jwk-set+json")
            .body(Bytes::new());
        let request = request.map_err(|_| error(what, "not a URL"))?;
        let response = self.http.send_repeatable(request).await;
        let url = masked_url(url);
        let response = response.map_err(|failure| error(what, &format!("{url}: {failure}")))?;
        if response.status() != 200 {
            return Err(error(
                what,
                &format!("{url}: status {}", response.status().as_u16()),
            ));
        }
        serde_json::from_slice(response.body()).map_err(|_| error(what, &format!("{url}: not a JSON object")))
    }
}

impl Provider {
    pub fn new(
        source: Arc<ProviderSource>,
        options: &ProviderOptions,
        clients: &[ClientLogin<'_>],
    ) -> Arc<Self> {
        let more_keys = source.more_keys.iter();
        Arc::new(Provider {
            more_keys: more_keys
                .map(|keys| Provider::new(Arc::clone(keys), options, &[]))
                .collect(),
            calls: Attempts::for_settings(
                (Arc::as_ptr(&source), clients),
                format!(
                    "calls to the identity provider {} fail",
                    masked_url(&options.issuer)
                ),
            ),
            source,
            lifetime: options.lifetime,
            interval: options.interval,
        })
    }

    /// Whether `issuer` is an accepted `iss` value for this provider's tokens.
    pub fn issues(&self, metadata: &ProviderMetadata, issuer: &str) -> bool {
        let more = &self.source.options().more_issuers;
        // Google uses its issuer both with and without `https://`.
        let is_google = metadata.issuer == "https://accounts.google.com" && issuer == "accounts.google.com";
        metadata.issuer == issuer || is_google || more.iter().any(|configured| allows(configured, issuer))
    }

    /// Whether this issuer is listed in the configuration, as opposed to only in the discovery document.
    pub fn is_configured_with(&self, issuer: &str) -> bool {
        let options = self.source.options();
        options.issuer == issuer
            || options
                .more_issuers
                .iter()
                .any(|configured| allows(configured, issuer))
    }

    /// Returns the flag that records whether `endpoint` last accepted the issuer, rather than its URL, as the audience
    /// of a client assertion.
    pub fn wants_issuer(&self, endpoint: ClientEndpoint) -> &AtomicBool {
        &self.source.wants_issuer[endpoint as usize]
    }

    /// Returns a number that rises whenever the provider has withdrawn a key. What was verified before that no longer
    /// counts.
    pub fn key_generation(&self) -> u64 {
        let sources = self.source.more_keys.iter().chain([&self.source]);
        sources.map(|source| source.metadata.generation()).sum()
    }

    pub fn more_keys(&self) -> &[Arc<Provider>] {
        &self.more_keys
    }

    /// The issuer in the configuration.
    pub fn configured_issuer(&self) -> &str {
        self.source.issuer()
    }

    /// Returns the additional form fields for token requests.
    pub fn token_arguments(&self) -> &[(String, String)] {
        &self.source.options().token_arguments
    }

    /// Starts building a request to the provider, with the configured HTTP version and keep-alive setting.
    pub fn request(&self, method: Method, url: &str) -> Builder {
        self.source.metadata.source().request(method, url)
    }

    pub fn http(&self) -> &Arc<HttpClient> {
        &self.source.metadata.source().http
    }

    pub fn calls(&self) -> &Attempts {
        &self.calls
    }

    /// Starts fetching the provider's metadata in the background, so that the first request does not have to wait for
    /// it.
    pub fn prepare(&self) {
        if self.source.known().is_none() {
            _ = self.source.metadata.renew(self.interval);
        }
        self.more_keys.iter().for_each(|keys| keys.prepare());
    }

    /// Returns the cached metadata, if any, and starts a background refresh if it is stale.
    pub fn known(&self) -> Option<Arc<ProviderMetadata>> {
        let copy = &self.source.metadata;
        copy.current(|metadata| self.freshness(metadata), self.renewal_interval())
    }

    /// `interval` limits the fetches that clients can cause, and must not keep metadata beyond its lifetime.
    fn renewal_interval(&self) -> Duration {
        self.interval.min(self.lifetime.max(RETRY_INTERVAL))
    }

    fn freshness(&self, metadata: &ProviderMetadata) -> Freshness {
        match metadata.read_at.elapsed().checked_sub(self.lifetime) {
            None => Freshness::Fresh,
            Some(stale) if stale < STALE_MAX => Freshness::Due,
            Some(_) => Freshness::Ended,
        }
    }

    /// Returns the cached metadata, or fetches it from the provider if none is cached.
    ///
    /// # Errors
    /// The provider does not respond, or its response is invalid.
    pub async fn metadata(&self) -> Result<Arc<ProviderMetadata>, ProviderError> {
        let copy = &self.source.metadata;
        let found = copy
            .get(|metadata| self.freshness(metadata), self.renewal_interval())
            .await;
        let found = found.ok_or_else(|| error("identity provider", "this node stops"))?;
        found.map_err(Arc::unwrap_or_clone)
    }

    /// Returns metadata that is newer than `than`, to look for an unknown key. Returns `None` if the provider was
    /// called too recently or does not respond. With `for_returned` the rate limit is shorter, because the token came
    /// from the provider itself, whereas any client can send tokens with unknown keys.
    pub async fn newer(
        &self,
        than: &Arc<ProviderMetadata>,
        for_returned: bool,
    ) -> Option<Arc<ProviderMetadata>> {
        let current = self
            .source
            .known()
            .filter(|metadata| !Arc::ptr_eq(metadata, than));
        if current.is_some() {
            return current;
        }
        let interval = if for_returned {
            RETURNED_INTERVAL.min(self.interval)
        } else {
            self.interval
        };
        self.source.metadata.renew(interval)?.result().await?.ok()
    }
}

impl ProviderMetadata {
    fn has_all_keys_of(&self, former: &ProviderMetadata) -> bool {
        let keys = self.published_keys();
        former.published_keys().iter().all(|key| keys.contains(key))
    }

    fn published_keys(&self) -> &[Value] {
        let keys = self.key_document.as_ref().and_then(|set| set["keys"].as_array());
        keys.map_or(&[], Vec::as_slice)
    }
}

impl Endpoints {
    /// Reads the endpoints from a discovery document. Configured endpoints take precedence.
    fn read(configured: &Self, document: &Map<String, Value>) -> Self {
        let endpoint = |configured: &Option<String>, name: &str| {
            let named = || document.get(name).and_then(Value::as_str).map(str::to_owned);
            configured.clone().or_else(named)
        };
        Endpoints {
            authorization: endpoint(&configured.authorization, "authorization_endpoint"),
            token: endpoint(&configured.token, "token_endpoint"),
            introspection: endpoint(&configured.introspection, "introspection_endpoint"),
            user_info: endpoint(&configured.user_info, "userinfo_endpoint"),
            revocation: endpoint(&configured.revocation, "revocation_endpoint"),
            end_session: endpoint(&configured.end_session, "end_session_endpoint"),
        }
    }
}

/// Whether `issuer` equals the first argument, or matches it with a tenant id in place of its `{tenantid}` placeholder.
fn allows(configured: &str, issuer: &str) -> bool {
    let tenant = configured
        .split_once(ANY_TENANT)
        .and_then(|(start, end)| issuer.strip_prefix(start)?.strip_suffix(end));
    configured == issuer || tenant.is_some_and(|tenant| !tenant.is_empty() && !tenant.contains('/'))
}

fn error(what: &'static str, reason: &str) -> ProviderError {
    ProviderError {
        what,
        reason: reason.to_owned(),
    }
}

/// Returns the time, in seconds since 1970, at which `lifetime` ends if it starts now, capped at `limit_s`.
pub(crate) fn ends_s(lifetime: Duration, limit_s: Option<u64>) -> u64 {
    let end = now_s().saturating_add(lifetime.as_secs());
    limit_s.map_or(end, |limit| end.min(limit))
}
