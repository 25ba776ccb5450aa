//! Finds AWS credentials. The sources are tried in this order: environment variables, the profile, a web identity token
//! file, the container agent, and the instance metadata service. The credentials for a role come from the Security
//! Token Service (STS).
//!
//! aws-config is not used. It brings the SDK's runtime and generated clients, whereas these few requests must go through
//! `troop-client`, for the node's CA certificates, forward proxy and limits.

#![allow(
    clippy::disallowed_methods,
    reason = "AWS states the end of credentials as a date"
)]

use crate::{
    environment::{Environment, Section},
    signature::{AwsError, host, sign},
    xml,
};
use aws_credential_types::Credentials;
use aws_smithy_types::{DateTime, date_time::Format};
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use std::{
    process::Stdio,
    sync::LazyLock,
    time::{Duration, SystemTime},
};
use tokio::{process::Command, time::timeout};
use troop_client::{HttpClient, Proxies, Trust};

/// The timeout for a credential service. All of these services are nearby and respond within milliseconds.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum size of a credential service's response. Credentials take a few kilobytes.
const RESPONSE_MAX_BYTES: usize = 64 * 1024;

/// The credentials file is reread after this time, because other programs rotate the keys in it.
const FILE_TTL: Duration = Duration::from_secs(10 * 60);

/// The timeout for a `credential_process`. It is long because that program may itself call a server.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum length of a chain of profiles that assume roles. A longer chain is taken to be a cycle.
const ROLES_MAX: usize = 8;

/// Kong: the default session name for an assumed role.
const SESSION: &str = "kong";

const PROFILE: &str = "the profile";

const METADATA: &str = "http://169.254.169.254";
const METADATA_IPV6: &str = "http://[fd00:ec2::254]";
const CONTAINER_AGENT: &str = "http://169.254.170.2";

static CLIENT: LazyLock<HttpClient> = LazyLock::new(client);

fn client() -> HttpClient {
    HttpClient::new(Trust::System, TIMEOUT, RESPONSE_MAX_BYTES)
        .expect("invariant: only authorities of our own can be malformed")
}

/// An IAM role to assume.
#[derive(Clone, Debug)]
pub struct Role {
    pub arn: String,
    pub session_name: String,
    /// A custom STS URL to use instead of the region's endpoint.
    pub endpoint: Option<String>,
}

pub struct Sources {
    environment: Environment,
    region: String,
    /// Whether to fetch a session token before calling the metadata service, as IMDSv2 requires. Otherwise a token is
    /// fetched only after a 401.
    uses_metadata_tokens: bool,
    /// The HTTP client for STS. The other sources are local to the machine and use the shared `CLIENT`.
    token_client: HttpClient,
}

impl Sources {
    pub fn new(region: &str, uses_metadata_tokens: bool) -> Self {
        Sources::with(Environment::of_process(), region, uses_metadata_tokens)
    }

    fn with(environment: Environment, region: &str, uses_metadata_tokens: bool) -> Self {
        Sources {
            environment,
            region: region.to_owned(),
            uses_metadata_tokens,
            token_client: client().for_provider(),
        }
    }

    /// Sends STS requests through these proxies.
    pub fn through(mut self, proxies: Proxies) -> Self {
        self.token_client = self.token_client.through(proxies);
        self
    }

    /// Sends STS requests with this HTTP client.
    pub fn calling_with(mut self, client: HttpClient) -> Self {
        self.token_client = client;
        self
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.environment.variable(name)
    }

    pub async fn find(&self) -> Result<Credentials, AwsError> {
        if let Some(found) = self.in_variables() {
            return Ok(found);
        }
        if let Some(found) = self.of_profile(&self.environment.profile_name(), 0).await? {
            return Ok(found);
        }
        let web_identity = self
            .variable("AWS_WEB_IDENTITY_TOKEN_FILE")
            .zip(self.variable("AWS_ROLE_ARN"));
        if let Some((file, role)) = web_identity {
            let session = self.variable("AWS_ROLE_SESSION_NAME");
            return self.by_web_identity(&file, &role, session.as_deref()).await;
        }
        match self.container_agent() {
            Some(url) => self.by_container(&url).await,
            None => self.by_metadata().await,
        }
    }

    fn in_variables(&self) -> Option<Credentials> {
        let (key, secret) = (
            self.variable("AWS_ACCESS_KEY_ID")?,
            self.variable("AWS_SECRET_ACCESS_KEY")?,
        );
        let session = self
            .variable("AWS_SESSION_TOKEN")
            .or_else(|| self.variable("AWS_TOKEN"));
        Some(Credentials::new(key, secret, session, None, "environment"))
    }

    /// Returns the credentials of the profile `name`, or `None` if it configures none. `roles` is the number of
    /// profiles in the role chain that led to this profile.
    async fn of_profile(&self, name: &str, roles: usize) -> Result<Option<Credentials>, AwsError> {
        let profile = self.environment.profile(name).unwrap_or_default();
        let value = |name: &str| profile.get(name).map(String::as_str);
        let keys = keys_of(&profile);
        // If a source profile has static keys, they are used even if the profile also names a role.
        if let Some(arn) = value("role_arn").filter(|_| roles == 0 || keys.is_none()) {
            let session = value("role_session_name");
            if let Some(file) = value("web_identity_token_file") {
                return self.by_web_identity(file, arn, session).await.map(Some);
            }
            let source_credentials = self.source_of_role(name, &profile, roles).await?;
            let role = Role {
                arn: arn.to_owned(),
                session_name: session.unwrap_or(SESSION).to_owned(),
                endpoint: None,
            };
            return self
                .assume_with(&role, value("external_id"), &source_credentials)
                .await
                .map(Some);
        }
        match (keys, value("credential_process")) {
            (Some(keys), _) => Ok(Some(keys)),
            (None, Some(command)) => by_process(command).await.map(Some),
            _ if ["sso_session", "sso_start_url", "login_session"]
                .into_iter()
                .any(|name| value(name).is_some()) =>
            {
                let advice = "name `aws configure export-credentials` as its credential_process";
                Err(failed(
                    PROFILE,
                    format!("{name} needs a login, which is not supported; {advice}"),
                ))
            }
            _ => Ok(None),
        }
    }

    /// The credentials with which a profile assumes its role.
    async fn source_of_role(
        &self,
        name: &str,
        profile: &Section,
        roles: usize,
    ) -> Result<Credentials, AwsError> {
        let value = |name: &str| profile.get(name).map(String::as_str);
        let found = match (value("source_profile"), value("credential_source")) {
            (Some(source), _) if roles < ROLES_MAX => Box::pin(self.of_profile(source, roles + 1)).await?,
            (None, Some("Environment")) => self.in_variables(),
            (None, Some("Ec2InstanceMetadata")) => Some(self.by_metadata().await?),
            (None, Some("EcsContainer")) => match self.container_agent() {
                Some(url) => Some(self.by_container(&url).await?),
                None => None,
            },
            _ => None,
        };
        found.ok_or_else(|| {
            failed(
                PROFILE,
                format!("the source_profile or credential_source of {name} has none"),
            )
        })
    }

    fn container_agent(&self) -> Option<String> {
        let relative = self.variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
        relative
            .map(|path| format!("{CONTAINER_AGENT}{path}"))
            .or_else(|| self.variable("AWS_CONTAINER_CREDENTIALS_FULL_URI"))
    }

    async fn by_container(&self, url: &str) -> Result<Credentials, AwsError> {
        const FROM: &str = "the container agent";
        let file = self.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
        let token = match file {
            Some(file) => Some(read(&file, FROM)?),
            None => self.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN"),
        };
        let token = token.map(|token| ("authorization", token));
        from_json(&call(Method::GET, url, token, FROM).await?, "Token", FROM)
    }

    async fn by_metadata(&self) -> Result<Credentials, AwsError> {
        const FROM: &str = "the metadata service";
        if self.environment.is_on("ec2_metadata_disabled") {
            return Err(AwsError::NoCredentials);
        }
        let endpoint = self.environment.setting("ec2_metadata_service_endpoint");
        let endpoint = endpoint.or_else(|| self.variable("AWS_METADATA_ENDPOINT"));
        let mode = self.environment.setting("ec2_metadata_service_endpoint_mode");
        let usual = match mode {
            Some(mode) if mode.eq_ignore_ascii_case("ipv6") => METADATA_IPV6,
            _ => METADATA,
        };
        let endpoint = endpoint.as_deref().unwrap_or(usual);
        let endpoint = endpoint.trim_end_matches('/');
        let mut token = match self.uses_metadata_tokens {
            true => Some(metadata_token(endpoint, FROM).await?),
            false => None,
        };
        let url = format!("{endpoint}/latest/meta-data/iam/security-credentials/");
        let mut roles = ask(Method::GET, &url, token.clone(), FROM).await?;
        if token.is_none() && roles.status() == StatusCode::UNAUTHORIZED {
            token = Some(metadata_token(endpoint, FROM).await?);
            roles = ask(Method::GET, &url, token.clone(), FROM).await?;
        }
        let roles = text(&successful(roles, FROM)?);
        let role = roles.lines().next().unwrap_or_default();
        from_json(
            &call(Method::GET, &format!("{url}{role}"), token, FROM).await?,
            "Token",
            FROM,
        )
    }

    async fn by_web_identity(
        &self,
        file: &str,
        role: &str,
        session: Option<&str>,
    ) -> Result<Credentials, AwsError> {
        const FROM: &str = "the security token service";
        let token = read(file, FROM)?;
        let arguments = [
            ("Action", "AssumeRoleWithWebIdentity"),
            ("RoleArn", role),
            ("RoleSessionName", session.unwrap_or(SESSION)),
            ("WebIdentityToken", &token),
        ];
        let request = token_request(&self.token_service(None), &arguments, FROM)?;
        from_xml(&self.send(request, FROM).await?, FROM)
    }

    /// Assumes `role` with the credentials `source_credentials`, and returns the role's temporary credentials.
    pub async fn assume(
        &self,
        role: &Role,
        source_credentials: &Credentials,
    ) -> Result<Credentials, AwsError> {
        self.assume_with(role, None, source_credentials).await
    }

    async fn assume_with(
        &self,
        role: &Role,
        external_id: Option<&str>,
        source_credentials: &Credentials,
    ) -> Result<Credentials, AwsError> {
        const FROM: &str = "the security token service";
        let mut arguments = vec![
            ("Action", "AssumeRole"),
            ("RoleArn", &*role.arn),
            ("RoleSessionName", &role.session_name),
        ];
        arguments.extend(external_id.map(|id| ("ExternalId", id)));
        let endpoint = self.token_service(role.endpoint.as_deref());
        let mut request = token_request(&endpoint, &arguments, FROM)?;
        sign(&mut request, source_credentials, &self.region, "sts")?;
        from_xml(&self.send(request, FROM).await?, FROM)
    }

    async fn send(&self, request: Request<Bytes>, from: &'static str) -> Result<Bytes, AwsError> {
        let response = self.token_client.send(request).await;
        successful(response.map_err(|error| failed(from, error))?, from)
    }

    fn token_service(&self, endpoint: Option<&str>) -> String {
        match endpoint
            .map(str::to_owned)
            .or_else(|| self.environment.endpoint("sts"))
        {
            Some(endpoint) => format!("{}/", endpoint.trim_end_matches('/')),
            None => format!("https://{}/", host("sts", &self.region)),
        }
    }
}

fn failed(from: &'static str, reason: impl ToString) -> AwsError {
    AwsError::Source {
        from,
        reason: reason.to_string(),
    }
}

fn read(file: &str, from: &'static str) -> Result<String, AwsError> {
    let text = troop_text::read_value(file).map_err(|error| failed(from, format!("{file}: {error}")))?;
    Ok(text.trim().to_owned())
}

fn token_request(
    url: &str,
    arguments: &[(&str, &str)],
    from: &'static str,
) -> Result<Request<Bytes>, AwsError> {
    let encoded = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
    let arguments = arguments
        .iter()
        .map(|(name, value)| format!("&{name}={}", encoded(value)));
    let body = format!("Version=2011-06-15{}", arguments.collect::<String>());
    let request = Request::post(url)
        .header("content-type", "application/x-www-form-urlencoded")
        .body(body.into());
    request.map_err(|error| failed(from, error))
}

/// Fetches an IMDSv2 session token, and returns it as a header name and value.
async fn metadata_token(endpoint: &str, from: &'static str) -> Result<(&'static str, String), AwsError> {
    let lifetime = ("x-aws-ec2-metadata-token-ttl-seconds", "21600".to_owned());
    let url = format!("{endpoint}/latest/api/token");
    let token = call(Method::PUT, &url, Some(lifetime), from).await?;
    Ok(("x-aws-ec2-metadata-token", text(&token)))
}

async fn call(
    method: Method,
    url: &str,
    header: Option<(&str, String)>,
    from: &'static str,
) -> Result<Bytes, AwsError> {
    successful(ask(method, url, header, from).await?, from)
}

/// Sends a request and returns the response without checking its status.
async fn ask(
    method: Method,
    url: &str,
    header: Option<(&str, String)>,
    from: &'static str,
) -> Result<Response<Bytes>, AwsError> {
    let mut request = Request::builder().method(method).uri(url);
    if let Some((name, value)) = header {
        request = request.header(name, value);
    }
    let request = request.body(Bytes::new()).map_err(|error| failed(from, error))?;
    CLIENT.send(request).await.map_err(|error| failed(from, error))
}

fn successful(response: Response<Bytes>, from: &'static str) -> Result<Bytes, AwsError> {
    match response.status().as_u16() {
        200 => Ok(response.into_body()),
        status => Err(failed(from, format!("status {status}"))),
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim().to_owned()
}

/// Returns the static access keys in a profile, if it has any.
fn keys_of(profile: &Section) -> Option<Credentials> {
    let (key, secret) = (
        profile.get("aws_access_key_id")?,
        profile.get("aws_secret_access_key")?,
    );
    let session = profile.get("aws_session_token").cloned();
    let ends = SystemTime::now() + FILE_TTL;
    Some(Credentials::new(
        key,
        secret,
        session,
        Some(ends),
        "credentials file",
    ))
}

/// Gets credentials from a `credential_process` command. Its standard error is ignored, because it may contain secrets.
async fn by_process(command: &str) -> Result<Credentials, AwsError> {
    const FROM: &str = "the credential_process";
    let mut shell = Command::new("/bin/sh");
    shell
        .args(["-c", command])
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let output = timeout(PROCESS_TIMEOUT, shell.output()).await;
    let output = output.map_err(|_| failed(FROM, "it takes too long"))?;
    let output = output.map_err(|error| failed(FROM, error))?;
    if !output.status.success() {
        return Err(failed(FROM, output.status));
    }
    from_json(&output.stdout, "SessionToken", FROM)
}

fn credentials(
    find: impl Fn(&str) -> Option<String>,
    session: &str,
    from: &'static str,
) -> Result<Credentials, AwsError> {
    let part = |name| find(name).ok_or_else(|| failed(from, format!("the response has no {name}")));
    let ends = find("Expiration").and_then(|time| DateTime::from_str(&time, Format::DateTimeWithOffset).ok());
    let ends = ends.and_then(|time| SystemTime::try_from(time).ok());
    let (key, secret) = (part("AccessKeyId")?, part("SecretAccessKey")?);
    Ok(Credentials::new(key, secret, find(session), ends, from))
}

fn from_json(document: &[u8], session: &str, from: &'static str) -> Result<Credentials, AwsError> {
    let document: Value = serde_json::from_slice(document).map_err(|_| failed(from, "not JSON"))?;
    credentials(
        |name| document.get(name)?.as_str().map(str::to_owned),
        session,
        from,
    )
}

fn from_xml(document: &[u8], from: &'static str) -> Result<Credentials, AwsError> {
    let document = String::from_utf8_lossy(document);
    credentials(|name| xml::text(&document, name), "SessionToken", from)
}

#[cfg(test)]
mod tests;
