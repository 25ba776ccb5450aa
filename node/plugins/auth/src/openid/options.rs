//! The configuration of an instance. The plugins for OpenID Connect differ in their fields and defaults, which become
//! these options.

use super::{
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
    /// With the cookie of a login.
    pub session: bool,
    /// With a signed token, which is checked here.
    pub bearer: bool,
    /// With a token that the provider checks.
    pub introspection: bool,
    /// Whether the provider checks signed tokens too.
    pub introspects_signed: bool,
    /// With a token for which the provider returns user info.
    pub user_info: bool,
    /// With a token of the plugin `oauth2`.
    pub oauth2: bool,
    pub refresh_token: bool,
    pub password: bool,
    pub client_credentials: bool,
    /// By a login at the provider, in a browser.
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
    /// If the provider returns none, the client is let in without it.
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

pub(crate) struct Options {
    pub providers: Vec<ProviderOptions>,
    /// At least one if there are other methods than `bearer`.
    pub clients: Vec<Client>,
    /// The query argument with which a request may choose a client.
    pub client_argument: Option<String>,
    pub methods: Methods,
    pub places: CredentialPlaces,
    pub token_rules: TokenRules,
    /// Access tokens must name one of these audiences.
    pub audiences: Option<Vec<String>>,
    /// Whether ID tokens are accepted where access tokens belong.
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
    pub hides_credentials: bool,
    /// Whether clients are left alone that another plugin has authenticated.
    pub skips_authenticated: bool,
    /// Paths that need no authentication.
    pub open_paths: RegexSet,
    pub cache_lifetime: Duration,
}

impl Options {
    /// Signed tokens of one provider, and what most plugins have in common.
    pub fn new(providers: Vec<ProviderOptions>, clients: Vec<Client>, realm: &str) -> Self {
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
            audiences: None,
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
            hides_credentials: false,
            skips_authenticated: false,
            open_paths: RegexSet::empty(),
            cache_lifetime: Duration::from_secs(3_600),
        }
    }
}
