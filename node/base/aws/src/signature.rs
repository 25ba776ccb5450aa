//! Signed requests to AWS.

#![allow(clippy::disallowed_methods, reason = "a signature has a date")]

use aws_credential_types::Credentials;
use aws_sigv4::{
    http_request::{SignableBody, SignableRequest, SigningSettings, sign as make_signature},
    sign::v4::SigningParams,
};
use bytes::Bytes;
use http::Request;
use std::{env, error::Error, time::SystemTime};
use thiserror::Error;

/// Why a request could not be signed. Never contains a secret.
#[derive(Debug, Error)]
pub enum AwsError {
    #[error("no credentials found: neither in the configuration nor in the environment of the node")]
    NoCredentials,
    #[error("cannot get credentials from {from}: {reason}")]
    Source { from: &'static str, reason: String },
    #[error("cannot sign the request: {0}")]
    Signing(Box<dyn Error + Send + Sync>),
}

/// Adds an AWS Signature Version 4 to a request. Its URL, headers and body must be final, and must not change
/// afterwards.
pub fn sign(
    request: &mut Request<Bytes>,
    credentials: &Credentials,
    region: &str,
    service: &str,
) -> Result<(), AwsError> {
    let failed = |error: Box<dyn Error + Send + Sync>| AwsError::Signing(error);
    let identity = credentials.clone().into();
    let parameters = SigningParams::builder()
        .identity(&identity)
        .region(region)
        .name(service)
        .time(SystemTime::now())
        .settings(SigningSettings::default())
        .build()
        .map_err(|error| failed(error.into()))?;
    let headers = request.headers().iter();
    let headers = headers.map(|(name, value)| (name.as_str(), value.to_str().unwrap_or_default()));
    let url = request.uri().to_string();
    let body = SignableBody::Bytes(request.body());
    let signable = SignableRequest::new(request.method().as_str(), &url, headers, body);
    let signable = signable.map_err(|error| failed(error.into()))?;
    let output = make_signature(signable, &parameters.into()).map_err(|error| failed(error.into()))?;
    let (instructions, _) = output.into_parts();
    instructions.apply_to_request_http1x(request);
    Ok(())
}

/// The region prefix and the domain of each AWS partition whose domain is not `amazonaws.com`.
const PARTITIONS: [(&str, &str); 6] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("eu-isoe-", "cloud.adc-e.uk"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
    ("us-isof-", "csp.hci.ic.gov"),
];

/// Returns the host name of an AWS service in a region.
pub fn host(service: &str, region: &str) -> String {
    let partition = PARTITIONS.iter().find(|(start, _)| region.starts_with(start));
    let domain = partition.map_or("amazonaws.com", |(_, domain)| domain);
    format!("{service}.{region}.{domain}")
}

/// Returns the region from the environment variable `AWS_REGION` or `AWS_DEFAULT_REGION`.
pub fn default_region() -> Option<String> {
    let variables = ["AWS_REGION", "AWS_DEFAULT_REGION"].into_iter();
    variables
        .filter_map(|name| env::var(name).ok())
        .find(|region| !region.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_partition_has_its_own_domain() {
        assert_eq!(host("sts", "eusc-de-east-1"), "sts.eusc-de-east-1.amazonaws.eu");
        assert_eq!(host("sts", "us-isob-east-1"), "sts.us-isob-east-1.sc2s.sgov.gov");
        assert_eq!(host("sts", "eu-west-1"), "sts.eu-west-1.amazonaws.com");
        assert_eq!(host("sts", "cn-north-1"), "sts.cn-north-1.amazonaws.com.cn");
    }

    #[test]
    fn a_signed_request_names_key_region_and_service() {
        let credentials = Credentials::new("AKID", "secret", Some("session".to_owned()), None, "test");
        let mut request = Request::post("https://lambda.eu-west-1.amazonaws.com/f?Qualifier=1")
            .header("x-amz-log-type", "Tail")
            .body(Bytes::from_static(b"{}"))
            .expect("a request");
        sign(&mut request, &credentials, "eu-west-1", "lambda").expect("a signature");
        let header = |name| request.headers()[name].to_str().expect("text");
        let authorization = header("authorization");
        assert!(
            authorization.starts_with("AWS4-HMAC-SHA256 Credential=AKID/"),
            "{authorization}"
        );
        assert!(
            authorization.contains("/eu-west-1/lambda/aws4_request"),
            "{authorization}"
        );
        assert!(authorization.contains("x-amz-log-type"), "{authorization}");
        assert_eq!(header("x-amz-security-token"), "session");
        assert!(request.headers().contains_key("x-amz-date"));
    }
}
