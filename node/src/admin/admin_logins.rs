//! Authenticates Admin API users with tokens from an OpenID Connect provider. A claim in the token, or for the console
//! at UserInfo, names the user's roles or groups.

use anyhow::{Result, anyhow};
use futures_util::future::BoxFuture;
use serde_json::{Map, Value};
use std::{fmt, sync::Arc};
use troop_admin::{Begun, Grant, Login, Logins, SignIn};
use troop_plugin_api::{BackgroundTasks, LookupError};
use troop_plugins::{CodeFlow, IssuedTokens, TokenIssuer};
use troop_runtime::{Shutdown, TaskSet};
use troop_schema::Record;
use troop_settings::Settings;
use uuid::Uuid;

/// The claims that can hold a user's name, in order of preference, with the most readable first.
const NAMES: [&str; 3] = ["preferred_username", "email", "sub"];
/// The length at which a user's name is truncated. The name is stored in the history with every change.
const NAME_MAX_CHARS: usize = 100;

pub struct AdminLogins {
    issuer: TokenIssuer,
    audience: String,
    flow: CodeFlow,
    role_claim: Vec<String>,
}

impl AdminLogins {
    /// Creates the token verifier, or returns `None` if no identity provider is configured.
    pub fn of(
        settings: &Settings,
        (tasks, shutdown): (&TaskSet, &Shutdown),
    ) -> Result<Option<Arc<dyn Logins>>> {
        let provider = settings
            .admin_openid_issuer
            .as_ref()
            .zip(settings.admin_openid_audience.as_ref());
        let Some((issuer, audience)) = provider else {
            return Ok(None);
        };
        let tasks: Arc<dyn BackgroundTasks> = Arc::new(Tasks(tasks.clone(), shutdown.clone()));
        let issuer = TokenIssuer::new(issuer, audience, None, &tasks)
            .map_err(|reason| anyhow!("admin_openid_issuer: {reason}"))?;
        let role_claim = settings
            .admin_openid_role_claim
            .split('.')
            .map(str::to_owned)
            .collect();
        let client_id = settings.admin_openid_client_id.as_ref().unwrap_or(audience);
        let secret = settings
            .admin_openid_client_secret
            .as_ref()
            .map(|secret| secret.expose().to_owned());
        let flow = CodeFlow::new(
            &issuer,
            client_id.clone(),
            secret,
            settings.admin_openid_scopes.clone(),
        );
        Ok(Some(Arc::new(AdminLogins {
            issuer,
            audience: audience.clone(),
            flow,
            role_claim,
        })))
    }

    /// Returns the user of new tokens, and until when the provider vouches for that. Providers differ in whether the roles are
    /// in the ID token, in the access token, or only at UserInfo.
    async fn user_of(&self, tokens: &IssuedTokens) -> Result<(Login, u64), String> {
        let mut sources = Vec::new();
        if let Some(id) = &tokens.id {
            sources.extend(self.flow.claims(id, self.flow.client_id()).await);
        }
        sources.extend(self.flow.claims(&tokens.access, &self.audience).await);
        let has_roles = |claims: &Map<String, Value>| !login(claims, &self.role_claim).roles.is_empty();
        if !sources.iter().any(has_roles) {
            let info = self.flow.user_info(&tokens.access).await?;
            let subject = sources.first().map(|claims| claims.get("sub").cloned());
            sources.extend(
                info.filter(|info| subject.is_none_or(|subject| subject.as_ref() == info.get("sub"))),
            );
        }
        let expires_s = sources.iter().filter_map(|claims| claims.get("exp")?.as_f64());
        let expires_s = expires_s.map(|end_s| end_s as u64).chain(tokens.ends_s).min();
        let expires_s = expires_s
            .filter(|_| !sources.is_empty())
            .ok_or("the provider has sent no valid token")?;
        let logins = Vec::from_iter(sources.iter().map(|claims| login(claims, &self.role_claim)));
        let mut claims = Map::new();
        sources.into_iter().rev().for_each(|source| claims.extend(source));
        let user = Login {
            name: login(&claims, &self.role_claim).name,
            email: logins.iter().find_map(|login| login.email.clone()),
            roles: logins
                .into_iter()
                .map(|login| login.roles)
                .find(|roles| !roles.is_empty())
                .unwrap_or_default(),
        };
        Ok((user, expires_s))
    }
}

impl Logins for AdminLogins {
    fn login<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<Login, String>> {
        Box::pin(async move { Ok(login(&self.issuer.claims(token).await?, &self.role_claim)) })
    }

    fn sign_in(&self) -> Option<&dyn SignIn> {
        Some(self)
    }
}

impl SignIn for AdminLogins {
    fn begin<'a>(&'a self, redirect_uri: String, next: &'a str) -> BoxFuture<'a, Result<Begun, String>> {
        Box::pin(async move {
            let (url, state, secret) = self.flow.begin(redirect_uri, next).await?;
            Ok(Begun { url, state, secret })
        })
    }

    fn finish<'a>(
        &'a self,
        secret: &'a str,
        state: &'a str,
        code: &'a str,
    ) -> BoxFuture<'a, Result<(Grant, String), String>> {
        Box::pin(async move {
            let (tokens, next) = self.flow.finish(secret, state, code).await?;
            let (login, expires_s) = self.user_of(&tokens).await?;
            let grant = Grant {
                login,
                expires_s,
                refresh_token: tokens.refresh,
                id_token: tokens.id,
            };
            Ok((grant, next))
        })
    }

    fn renew<'a>(&'a self, grant: &'a mut Grant) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Some(refresh_token) = &grant.refresh_token else {
                return;
            };
            let renewed = match self.flow.renew(refresh_token).await {
                Ok(tokens) => {
                    // The old refresh token may be used up, whatever happens next.
                    grant.refresh_token.clone_from(&tokens.refresh);
                    self.user_of(&tokens).await
                }
                Err(failure) => {
                    grant.refresh_token.take_if(|_| failure.is_final);
                    Err(failure.reason)
                }
            };
            match renewed {
                Ok((login, expires_s)) => {
                    // Providers may leave the profile out of renewed tokens.
                    let name = std::mem::take(&mut grant.login.name);
                    grant.login = Login { name, ..login };
                    grant.expires_s = expires_s;
                }
                Err(reason) => tracing::info!(reason, "a session of the console was not renewed"),
            }
        })
    }

    fn logout_url(&self, grant: &Grant, then: String) -> Option<String> {
        self.flow.logout_url(grant.id_token.as_deref(), then)
    }
}

fn login(claims: &Map<String, Value>, role_claim: &[String]) -> Login {
    let name = NAMES
        .iter()
        .find_map(|name| claims.get(*name)?.as_str())
        .unwrap_or("unknown");
    let plain = name
        .chars()
        .filter(|letter| !letter.is_control())
        .take(NAME_MAX_CHARS);
    let mut names = role_claim.iter();
    let first = names.next().and_then(|name| claims.get(name));
    let within = names.fold(first, |value, name| value?.get(name));
    // Also try the whole setting as one claim name, because Auth0 uses URLs, which contain dots, as claim names.
    let roles = claims.get(&role_claim.join(".")).or(within);
    Login {
        // The prefix distinguishes this user from an Admin token with the same name.
        name: format!("openid:{}", plain.collect::<String>()),
        roles: match roles {
            Some(Value::String(one)) => vec![one.clone()],
            Some(Value::Array(all)) => all
                .iter()
                .filter_map(|role| Some(role.as_str()?.to_owned()))
                .collect(),
            // Zitadel maps each role to the organizations that have granted it.
            Some(Value::Object(by_name)) => {
                let granted = by_name
                    .iter()
                    .filter(|(_, value)| !value.is_null() && **value != false);
                granted.map(|(name, _)| name.clone()).collect()
            }
            _ => Vec::new(),
        },
        // Cognito sends the flag as a text.
        email: claims
            .get("email_verified")
            .filter(|flag| **flag == true || *flag == "true")
            .and_then(|_| Some(claims.get("email")?.as_str()?.to_owned())),
    }
}

impl fmt::Debug for AdminLogins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AdminLogins")
    }
}

/// Runs the background tasks of the OpenID Connect client. That client needs no entities, so record lookups always
/// return `None`.
struct Tasks(TaskSet, Shutdown);

impl BackgroundTasks for Tasks {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.0.spawn(name, self.1.clone().run_until_stopped(task));
    }

    fn closing(&self) -> BoxFuture<'static, ()> {
        let shutdown = self.1.clone();
        Box::pin(async move { shutdown.stopping().await })
    }

    fn record(&self, _: &'static str, _: Uuid) -> BoxFuture<'static, Result<Option<Record>, LookupError>> {
        Box::pin(std::future::ready(Ok(None)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_claim_names_the_role() {
        let check = |claim: &str, claims: Value, name: &str, roles: &[&str]| {
            let Value::Object(claims) = claims else {
                unreachable!()
            };
            let path: Vec<String> = claim.split('.').map(str::to_owned).collect();
            let found = login(&claims, &path);
            let roles: Vec<String> = roles.iter().map(|role| (*role).to_owned()).collect();
            assert_eq!((found.name, found.roles), (format!("openid:{name}"), roles));
        };
        check(
            "roles",
            json!({ "sub": "1", "email": "ann@a.test", "roles": ["x", "admin"] }),
            "ann@a.test",
            &["x", "admin"],
        );
        check(
            "troop.role",
            json!({ "sub": "a\nb", "troop": { "role": "read-only" } }),
            "ab",
            &["read-only"],
        );
        check(
            "https://shop.test/roles",
            json!({ "sub": "1", "https://shop.test/roles": ["admin"] }),
            "1",
            &["admin"],
        );
        check("roles", json!({ "roles": 5 }), "unknown", &[]);
    }
}
