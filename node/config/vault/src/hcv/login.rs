//! The token for Vault: a configured one, or that of a login by AppRole or Kubernetes.
//!
//! All reads share one login. It is repeated before its token expires, and when Vault no longer knows the token.

use super::api::{Api, escaped};
use crate::{failure::Failure, fields::Fields, files::Files};
use http::StatusCode;
use serde_json::json;
use std::{sync::Arc, time::Duration};
use tokio::{sync::Mutex, time::Instant};

/// Reads that wait for a login share its failure. Vault locks a role out after a few of them.
const LOGIN_PAUSE: Duration = Duration::from_secs(1);

const KUBERNETES_TOKEN_FILE: &str = "/run/secrets/kubernetes.io/serviceaccount/token";

pub(crate) struct Login {
    api: Arc<Api>,
    method: AuthMethod,
    files: Files,
    session: Mutex<Session>,
}

enum AuthMethod {
    Token(String),
    Kubernetes {
        path: String,
        role: String,
        token_file: String,
    },
    AppRole(AppRole),
}

struct AppRole {
    path: String,
    role_id: String,
    secret_id: Option<String>,
    secret_id_file: Option<String>,
    is_wrapped: bool,
}

#[derive(Default)]
struct Session {
    /// The result of the last login, and until when it is used.
    login: Option<(Result<String, Failure>, Option<Instant>)>,
    /// A wrapping token with the secret id that was in it. It can be unwrapped only once.
    unwrapped: Option<(String, String)>,
}

impl Login {
    pub(super) fn new(fields: Fields<'_>, api: Arc<Api>, files: Files) -> Result<Self, String> {
        let path = |name, default| fields.text_or(name, default).trim_matches('/').to_owned();
        let method = match fields.text("auth_method").as_deref() {
            Some("kubernetes") => AuthMethod::Kubernetes {
                path: path("kube_auth_path", "kubernetes"),
                role: fields.required("kube_role")?,
                token_file: fields.text_or("kube_api_token_file", KUBERNETES_TOKEN_FILE),
            },
            Some("approle") => AuthMethod::AppRole(AppRole {
                path: path("approle_auth_path", "approle"),
                role_id: fields
                    .credential("approle_role_id")?
                    .ok_or("its approle_role_id is not set")?,
                secret_id: fields.credential("approle_secret_id")?,
                secret_id_file: fields.text("approle_secret_id_file"),
                is_wrapped: fields.switch("approle_response_wrapping") == Some(true),
            }),
            _ => AuthMethod::Token(fields.credential("token")?.ok_or("its token is not set")?),
        };
        Ok(Login {
            api,
            method,
            files,
            session: Mutex::default(),
        })
    }

    /// Whether a new login could help. Vault answers 403 both for an unknown token and for a path that its policies lack.
    pub async fn is_lost(&self, token: &str) -> Result<bool, Failure> {
        if matches!(self.method, AuthMethod::Token(_)) {
            return Ok(false);
        }
        let (status, _) = self.api.call("auth/token/lookup-self", Some(token), None).await?;
        Ok(status == StatusCode::FORBIDDEN)
    }

    /// Another one than `lost`.
    pub async fn token(&self, lost: Option<&str>) -> Result<String, Failure> {
        let mut session = self.session.lock().await;
        if let Some((result, until)) = &session.login
            && until.is_none_or(|until| Instant::now() < until)
            && lost.is_none_or(|lost| result.as_deref() != Ok(lost))
        {
            return result.clone();
        }
        let (result, lasts) = match self.log_in(&mut session).await {
            Ok((token, lease)) => (Ok(token), lease.map(|lease| lease / 4 * 3)),
            Err(failure) => (Err(failure), Some(LOGIN_PAUSE)),
        };
        session.login = Some((
            result.clone(),
            lasts.and_then(|lasts| Instant::now().checked_add(lasts)),
        ));
        result
    }

    /// The token, and its lifetime if it has one. Files are read each time, because other programs renew them.
    async fn log_in(&self, session: &mut Session) -> Result<(String, Option<Duration>), Failure> {
        let (path, body) = match &self.method {
            AuthMethod::Token(token) => return Ok((token.clone(), None)),
            AuthMethod::Kubernetes {
                path,
                role,
                token_file,
            } => {
                let jwt = self
                    .files
                    .read_credential("kube_api_token_file", token_file)
                    .await?;
                (path, json!({"role": role, "jwt": jwt}))
            }
            AuthMethod::AppRole(role) => {
                let secret_id = self.secret_id(role, session).await?;
                (
                    &role.path,
                    json!({"role_id": role.role_id, "secret_id": secret_id}),
                )
            }
        };
        let target = escaped(&format!("auth/{path}/login"));
        let (status, body) = self.api.call(&target, None, Some(body)).await?;
        let lease_s = body["auth"]["lease_duration"]
            .as_u64()
            .filter(|seconds| *seconds > 0);
        match body["auth"]["client_token"].as_str() {
            Some(token) if status.is_success() => Ok((token.to_owned(), lease_s.map(Duration::from_secs))),
            _ if status == StatusCode::SERVICE_UNAVAILABLE => Err(self.api.unexpected(status)),
            _ => Err(Failure::Unavailable(format!(
                "Vault refuses the login at auth/{path} with status {}; check the role and its credentials",
                status.as_u16()
            ))),
        }
    }

    /// Empty for a role that needs none.
    async fn secret_id(&self, role: &AppRole, session: &mut Session) -> Result<String, Failure> {
        let written = match (&role.secret_id, &role.secret_id_file) {
            (Some(id), _) => id.clone(),
            (None, Some(file)) => self.files.read_credential("approle_secret_id_file", file).await?,
            (None, None) => return Ok(String::new()),
        };
        match &session.unwrapped {
            _ if !role.is_wrapped => return Ok(written),
            Some((wrapper, id)) if *wrapper == written => return Ok(id.clone()),
            _ => {}
        }
        let (status, body) = self
            .api
            .call("sys/wrapping/unwrap", Some(&written), Some(json!({})))
            .await?;
        match body["data"]["secret_id"].as_str() {
            Some(id) => Ok(session.unwrapped.insert((written, id.to_owned())).1.clone()),
            None if status.is_server_error() => Err(self.api.unexpected(status)),
            None => Err(Failure::unavailable(
                "Vault does not unwrap the secret id; a wrapping token expires, and serves one node once",
            )),
        }
    }
}
