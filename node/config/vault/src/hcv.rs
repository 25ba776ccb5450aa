//! HashiCorp Vault's key-value engine, versions 1 and 2, with a token or a login by AppRole or Kubernetes.
//!
//! All reads share one login. It is repeated before its token expires, and when Vault no longer knows the token.

use crate::{
    failure::{CALL_TIMEOUT, Failure, SECRET_MAX_BYTES},
    fields::Fields,
    files::Files,
    reference::Resource,
};
use bytes::Bytes;
use http::{Method, Request, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use troop_client::{HttpClient, Reuse, Trust};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'_')
    .remove(b'.');

/// Reads that wait for a login share its failure. Vault locks a role out after a few of them.
const LOGIN_PAUSE: Duration = Duration::from_secs(1);

const KUBERNETES_TOKEN_FILE: &str = "/run/secrets/kubernetes.io/serviceaccount/token";

pub(crate) struct Hcv {
    origin: String,
    mount: String,
    has_versions: bool,
    namespace: Option<String>,
    method: AuthMethod,
    client: HttpClient,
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

impl Hcv {
    pub fn new(fields: Fields<'_>, files: Files) -> Result<Self, String> {
        let host = fields.text_or("host", "127.0.0.1");
        let is_bare_ipv6 = host.contains(':') && !host.starts_with('[');
        let host = if is_bare_ipv6 { format!("[{host}]") } else { host };
        let (protocol, port) = (
            fields.text_or("protocol", "http"),
            fields.number("port").unwrap_or(8200),
        );
        let trust = match fields.switch("ssl_verify") {
            Some(false) => Trust::Nothing,
            _ => Trust::System,
        };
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
        Ok(Hcv {
            origin: format!("{protocol}://{host}:{port}"),
            mount: path("mount", "secret"),
            has_versions: fields.text("kv").as_deref() == Some("v2"),
            namespace: fields.text("namespace"),
            method,
            // The secret comes in JSON, with escapes and metadata.
            client: HttpClient::new(trust, CALL_TIMEOUT, 2 * SECRET_MAX_BYTES)?,
            files,
            session: Mutex::default(),
        })
    }

    pub fn location(&self) -> String {
        format!(
            "{} {:?} {} {}",
            self.origin, self.namespace, self.mount, self.has_versions
        )
    }

    pub fn check(&self, resource: &Resource) -> Result<(), &'static str> {
        if resource.version.is_some() && !self.has_versions {
            return Err("secrets have versions only with kv = v2");
        }
        resource.check_path()
    }

    /// The members of the secret, in JSON.
    pub async fn read(&self, resource: &Resource) -> Result<String, Failure> {
        let (infix, pointer) = if self.has_versions {
            ("/data", "/data/data")
        } else {
            ("", "/data")
        };
        let path = format!("{}{infix}/{}", self.mount, resource.name);
        let query = resource.version.map(|version| format!("?version={version}"));
        let target = format!("{}{}", escaped(&path), query.unwrap_or_default());
        let token = self.token(None).await?;
        let (mut status, mut body) = self.call(&target, Some(&token), None).await?;
        if status == StatusCode::FORBIDDEN && self.is_lost(&token).await? {
            let token = self.token(Some(&token)).await?;
            (status, body) = self.call(&target, Some(&token), None).await?;
        }
        match (status.as_u16(), body.pointer(pointer)) {
            (200, Some(data @ Value::Object(_))) => Ok(data.to_string()),
            (200, _) => Err(Failure::Refused(format!(
                "the response for {path} has no secret; check kv"
            ))),
            (404, _) => Err(Failure::NotFound(format!(
                "Vault has no secret {path}; check mount and kv"
            ))),
            (403, _) => Err(Failure::Refused(format!(
                "Vault denies {path}; check the token and its policies"
            ))),
            _ => Err(self.unexpected(status)),
        }
    }

    /// Whether a new login could help. Vault answers 403 both for an unknown token and for a path that its policies lack.
    async fn is_lost(&self, token: &str) -> Result<bool, Failure> {
        if matches!(self.method, AuthMethod::Token(_)) {
            return Ok(false);
        }
        let (status, _) = self.call("auth/token/lookup-self", Some(token), None).await?;
        Ok(status == StatusCode::FORBIDDEN)
    }

    /// Another one than `lost`.
    async fn token(&self, lost: Option<&str>) -> Result<String, Failure> {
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
        let (status, body) = self.call(&target, None, Some(body)).await?;
        let lease_s = body["auth"]["lease_duration"]
            .as_u64()
            .filter(|seconds| *seconds > 0);
        match body["auth"]["client_token"].as_str() {
            Some(token) if status.is_success() => Ok((token.to_owned(), lease_s.map(Duration::from_secs))),
            _ if status == StatusCode::SERVICE_UNAVAILABLE => Err(self.unexpected(status)),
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
            .call("sys/wrapping/unwrap", Some(&written), Some(json!({})))
            .await?;
        match body["data"]["secret_id"].as_str() {
            Some(id) => Ok(session.unwrapped.insert((written, id.to_owned())).1.clone()),
            None if status.is_server_error() => Err(self.unexpected(status)),
            None => Err(Failure::unavailable(
                "Vault does not unwrap the secret id; a wrapping token expires, and serves one node once",
            )),
        }
    }

    /// `POST` if there is a body. A response that is not JSON counts as null.
    async fn call(
        &self,
        target: &str,
        token: Option<&str>,
        body: Option<Value>,
    ) -> Result<(StatusCode, Value), Failure> {
        let mut request = Request::builder()
            .method(if body.is_some() { Method::POST } else { Method::GET })
            .uri(format!("{}/v1/{target}", self.origin))
            // Vault's agent and proxy may ask for it.
            .header("x-vault-request", "true");
        for (name, value) in [
            ("x-vault-token", token),
            ("x-vault-namespace", self.namespace.as_deref()),
        ] {
            if let Some(value) = value {
                request = request.header(name, value);
            }
        }
        let request = request.body(body.map_or_else(Bytes::new, |body| body.to_string().into()));
        let request = request
            .map_err(|_| Failure::unavailable("its address, token or namespace is not valid in HTTP"))?;
        // A login may use up a secret id, so it must not arrive twice.
        let reuse = match *request.method() {
            Method::GET => Reuse::Repeatable,
            _ => Reuse::Never,
        };
        // A standby names the active node so. The 302 of some proxy must not take the token to its login page.
        let response = self.client.send_following(&[307], request, reuse).await;
        let response = response.map_err(|error| Failure::Unavailable(format!("{}: {error}", self.origin)))?;
        Ok((
            response.status(),
            serde_json::from_slice(response.body()).unwrap_or_default(),
        ))
    }

    fn unexpected(&self, status: StatusCode) -> Failure {
        let hint = match status.as_u16() {
            300..400 => "; only a 307 is followed, and not from https to http or in a loop; check api_addr",
            400 => "; check protocol",
            503 => "; it may be sealed",
            _ => "",
        };
        Failure::Unavailable(format!(
            "{} responds with status {}{hint}",
            self.origin,
            status.as_u16()
        ))
    }
}

fn escaped(path: &str) -> String {
    utf8_percent_encode(path, ESCAPED).to_string()
}
