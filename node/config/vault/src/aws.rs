//! Reads secrets from AWS Secrets Manager, using the node's credentials or those of an assumed role.

use crate::{
    failure::{CALL_TIMEOUT, Failure, SECRET_MAX_BYTES},
    fields::Fields,
    reference::Resource,
};
use base64::{Engine, prelude::BASE64_STANDARD};
use http::Request;
use serde_json::{Value, json};
use std::sync::OnceLock;
use troop_aws::{
    Environment,
    credentials::CredentialProvider,
    sources::{Role, Sources},
};
use troop_client::{HttpClient, Trust};

/// The AWS error types that are quoted in failure messages. No other text from a response is quoted.
const REFUSALS: [&str; 5] = [
    "AccessDeniedException",
    "DecryptionFailure",
    "InvalidParameterException",
    "InvalidRequestException",
    "ValidationException",
];

/// After one of these errors, the cached credentials are dropped and looked up again.
const BAD_CREDENTIALS: [&str; 5] = [
    "ExpiredTokenException",
    "InvalidClientTokenId",
    "InvalidSignatureException",
    "SignatureDoesNotMatch",
    "UnrecognizedClientException",
];

pub(crate) struct Aws {
    region: Option<String>,
    endpoint: Option<String>,
    role: Option<Role>,
    client: HttpClient,
    /// The first read creates the provider, because only a reference may name the region.
    credentials: OnceLock<CredentialProvider>,
}

impl Aws {
    pub fn new(fields: Fields<'_>) -> Result<Self, String> {
        let environment = Environment::of_process();
        Ok(Aws {
            region: fields.text("region").or_else(|| environment.region()),
            endpoint: fields
                .text("endpoint_url")
                .or_else(|| environment.endpoint("secrets_manager")),
            role: fields.text("assume_role_arn").map(|arn| Role {
                arn,
                session_name: fields.text_or("role_session_name", "KongVault"),
                endpoint: fields.text("sts_endpoint_url"),
            }),
            client: HttpClient::new(Trust::System, CALL_TIMEOUT, SECRET_MAX_BYTES)?.for_provider(),
            credentials: OnceLock::new(),
        })
    }

    /// Identifies where secret names are resolved. It includes the role, because secret names belong to the role's
    /// account.
    pub fn location(&self) -> String {
        let role = self.role.as_ref().map(|role| &role.arn);
        format!("{:?} {:?} {role:?}", self.region, self.endpoint)
    }

    pub fn check(&self, resource: &Resource) -> Result<(), &'static str> {
        if resource.region.is_none() && self.region.is_none() {
            return Err("the vault has no region, and AWS_REGION is not set");
        }
        match resource.version {
            None | Some(1 | 2) => Ok(()),
            Some(_) => Err("its version is neither 1 (current) nor 2 (previous)"),
        }
    }

    pub async fn read(&self, resource: &Resource) -> Result<String, Failure> {
        let region = resource
            .region
            .as_deref()
            .or(self.region.as_deref())
            .unwrap_or_default();
        let origin = match &self.endpoint {
            Some(endpoint) => endpoint.trim_end_matches('/').to_owned(),
            None => format!("https://{}", troop_aws::host("secretsmanager", region)),
        };
        let stage = if resource.version == Some(2) {
            "AWSPREVIOUS"
        } else {
            "AWSCURRENT"
        };
        let body = json!({"SecretId": resource.name, "VersionStage": stage});
        let mut request = Request::post(format!("{origin}/"))
            .header("content-type", "application/x-amz-json-1.1")
            .header("x-amz-target", "secretsmanager.GetSecretValue")
            .body(body.to_string().into())
            .map_err(|_| Failure::unavailable("its endpoint is no URL"))?;
        let credentials = self
            .credentials(region)
            .get()
            .await
            .map_err(Failure::unavailable)?;
        troop_aws::sign(&mut request, &credentials, region, "secretsmanager")
            .map_err(Failure::unavailable)?;
        let response = self.client.send_repeatable(request).await;
        let response = response.map_err(|error| Failure::Unavailable(format!("Secrets Manager: {error}")))?;
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        if response.status().is_success() {
            return text_of(&body).ok_or_else(|| Failure::Refused(format!("{} is not text", resource.name)));
        }
        // The error type may be prefixed with a namespace and `#`.
        let error = body["__type"]
            .as_str()
            .and_then(|name| name.rsplit('#').next())
            .unwrap_or_default();
        if BAD_CREDENTIALS.contains(&error) {
            self.credentials(region).note_refusal();
            return Err(Failure::Unavailable(format!(
                "Secrets Manager refuses the credentials: {error}"
            )));
        }
        let name = &resource.name;
        Err(match error {
            "ResourceNotFoundException" => {
                Failure::NotFound(format!("Secrets Manager has no secret {name} in {region}"))
            }
            _ if REFUSALS.contains(&error) => {
                Failure::Refused(format!("Secrets Manager refuses {name}: {error}"))
            }
            _ => Failure::Unavailable(format!(
                "Secrets Manager responds with status {}",
                response.status().as_u16()
            )),
        })
    }

    fn credentials(&self, region: &str) -> &CredentialProvider {
        self.credentials.get_or_init(|| {
            let sources = Sources::new(self.region.as_deref().unwrap_or(region), true);
            CredentialProvider::for_node("a vault", self.role.clone(), sources)
        })
    }
}

fn text_of(secret: &Value) -> Option<String> {
    if let Some(text) = secret["SecretString"].as_str() {
        return Some(text.to_owned());
    }
    String::from_utf8(BASE64_STANDARD.decode(secret["SecretBinary"].as_str()?).ok()?).ok()
}
