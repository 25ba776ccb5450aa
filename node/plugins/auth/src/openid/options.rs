//! The options of the OpenID Connect engine. Each OpenID Connect plugin has its own fields and defaults, and converts
//! them into these options.

use super::{
    audience::{AudienceRules, Recipients},
    client_authentication::Client,
    login::LoginOptions,
    logout::LogoutOptions,
    possession::PossessionOptions,
    presented::{Accepted, CredentialPlaces},
    provider::ProviderOptions,
    refusal::RefusalOptions,
    session::SessionOptions,
    signature::TokenRules,
    subject::SubjectRules,
};
use regex::RegexSet;
use std::time::Duration;

/// How clients may authenticate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Methods {
    /// Whether a session cookie from an earlier login is accepted.
    pub session: bool,
    /// Whether signed bearer tokens are accepted and verified locally.
    pub bearer: bool,
    /// Whether tokens are accepted by introspection at the provider.
    pub introspection: bool,
    /// Whether signed tokens are also introspected, instead of being verified locally.
    pub introspects_signed: bool,
    /// Whether a token is accepted if the provider's user info endpoint accepts it.
    pub user_info: bool,
    /// Whether tokens issued by the `oauth2` plugin are accepted.
    pub oauth2: bool,
    pub refresh_token: bool,
    pub password: bool,
    pub client_credentials: bool,
    /// Whether browsers are redirected to the provider to log in.
    pub login: bool,
}

impl Methods {
    pub fn accepted(self) -> Accepted {
        Accepted {
            tokens: self.bearer || self.introspection || self.user_info || self.oauth2,
            refresh_tokens: self.refresh_token,
            passwords: self.password,
            client_credentials: self.client_credentials,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UserInfoUse {
    Never,
    /// User info is requested, but the client is admitted even if the provider returns none.
    IfPossible,
    Required,
}

impl UserInfoUse {
    pub fn required_if(is_needed: bool) -> Self {
        if is_needed {
            UserInfoUse::Required
        } else {
            UserInfoUse::Never
        }
    }
}

/// Which of the credentials that clients send are removed from the request to the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hiding {
    Nothing,
    /// Passwords, client secrets and refresh tokens. An access token stays, because it was issued for the service.
    Exchanged,
    All,
}

pub(crate) struct Options {
    pub providers: Vec<ProviderOptions>,
    /// The OAuth clients. At least one is needed for any method other than `bearer`.
    pub clients: Vec<Client>,
    /// The query argument with which a request may choose a client.
    pub client_argument: Option<String>,
    pub methods: Methods,
    pub places: CredentialPlaces,
    pub token_rules: TokenRules,
    pub audience: AudienceRules,
    /// Whether an ID token is accepted in place of an access token.
    pub accepts_id_tokens: bool,
    pub possession: PossessionOptions,
    pub checks_active: bool,
    /// Whether user info is read after each grant, and whether a failure refuses the client.
    pub user_info: UserInfoUse,
    pub scopes: Vec<String>,
    pub subject: SubjectRules,
    pub session: SessionOptions,
    pub login: LoginOptions,
    pub logout: Option<LogoutOptions>,
    pub refusals: RefusalOptions,
    pub anonymous: Option<String>,
    pub on_preflight: bool,
    pub hiding: Hiding,
    /// Whether requests that another plugin has already authenticated are skipped.
    pub skips_authenticated: bool,
    /// Paths that need no authentication.
    pub open_paths: RegexSet,
    pub cache_lifetime: Duration,
}

impl Options {
    /// Returns the defaults that most plugins share, in which only signed bearer tokens for `clients` are accepted.
    pub fn new(providers: Vec<ProviderOptions>, clients: Vec<Client>, realm: &str) -> Self {
        let ids = clients.iter().map(|client| client.id.clone());
        let recipients = Recipients::Clients(ids.collect());
        Options {
            providers,
            clients,
            client_argument: None,
            methods: Methods {
                bearer: true,
                ..Methods::default()
            },
            places: CredentialPlaces::in_header(),
            token_rules: TokenRules::default(),
            audience: AudienceRules::new(recipients, "audience_required"),
            accepts_id_tokens: false,
            possession: PossessionOptions::default(),
            checks_active: true,
            user_info: UserInfoUse::Never,
            scopes: vec!["openid".to_owned()],
            subject: SubjectRules::default(),
            session: SessionOptions::new("session"),
            login: LoginOptions::new("authorization"),
            logout: None,
            refusals: RefusalOptions::new(realm),
            anonymous: None,
            on_preflight: true,
            hiding: Hiding::Exchanged,
            skips_authenticated: false,
            open_paths: RegexSet::empty(),
            cache_lifetime: Duration::from_secs(3_600),
        }
    }
}
