//! The endpoint, region and credentials for an S3 bucket. Whatever the settings leave open comes from the environment
//! variables and files that the AWS tools read. Like those tools, the client switches region if the server says that
//! the bucket is in another one.

use crate::{credentials::FoundCredentials, http_client::Client};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use md5::{Digest as _, Md5};
use object_store::{
    ClientOptions, HeaderMap, PutPayload, RetryConfig, StaticCredentialProvider,
    aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, AwsCredentialProvider},
};
use std::{env, fmt, io, sync::Arc, time::Duration};
use troop_aws::{Environment, host, sources::Sources};
use troop_client::read_authorities;
use troop_settings::Settings;
use troop_stdx::PemSource;

/// How long a request is retried after server or network errors.
const RETRY_FOR: Duration = Duration::from_secs(60);
const RETRIES_MAX: usize = 5;

pub(crate) struct BucketAccess {
    name: String,
    /// The client builder, without the region and the endpoint, which are set for each request.
    builder: AmazonS3Builder,
    client: Client,
    region: String,
    /// Whether the settings specify the region. The client then does not switch to another one.
    is_fixed: bool,
    endpoint: Option<String>,
    /// The first part of the AWS host name, such as `s3` or `s3-fips`.
    service: String,
}

/// Returns the region in which the bucket is tried first, until S3 names another.
pub fn first_region(settings: &Settings) -> String {
    let region = settings.backup_s3_region.clone();
    let region = region.or_else(|| Environment::of_process().region());
    region.unwrap_or_else(|| "us-east-1".to_owned())
}

impl BucketAccess {
    /// Sets up access to the bucket `name`.
    ///
    /// # Errors
    /// Fails if the settings contradict each other, or if a file that they name cannot be read.
    pub(crate) fn new(name: &str, settings: &Settings) -> io::Result<Self> {
        let environment = Environment::of_process();
        let trusted = settings.trusted_certificates.below(&settings.data_dir);
        let mut authorities = read_authorities(trusted.system, &trusted.sources)?;
        if let Some(file) = environment.setting("ca_bundle") {
            // An unusable CA bundle only causes a warning, because a node whose backups work without it must still
            // start.
            match read_authorities(false, &[PemSource::File(file.into())]) {
                Ok(more) => authorities.extend(std::iter::once(b'\n').chain(more)),
                Err(error) => tracing::warn!(%error, "the ca_bundle of AWS cannot be used"),
            }
        }
        let region = first_region(settings);
        let sources = Sources::new(&region, !environment.is_on("imdsv1_fallback"));
        let sources = sources.calling_with(Client::for_credentials(&authorities)?);
        let client = Client::new(&authorities)?;
        let builder = with_variables()
            .with_bucket_name(name)
            .with_credentials(credentials(settings, sources)?)
            // Not every S3-compatible server supports bulk deletes.
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig {
                max_retries: RETRIES_MAX,
                retry_timeout: RETRY_FOR,
                ..RetryConfig::default()
            })
            .with_http_connector(client.clone());
        let endpoint = settings
            .backup_s3_endpoint
            .clone()
            .or_else(|| environment.endpoint("s3"));
        let part = |setting: &str, part| if environment.is_on(setting) { part } else { "" };
        let (fips, dual) = (
            part("use_fips_endpoint", "-fips"),
            part("use_dualstack_endpoint", ".dualstack"),
        );
        let access = BucketAccess {
            name: name.to_owned(),
            builder,
            client,
            region,
            is_fixed: settings.backup_s3_region.is_some(),
            endpoint: endpoint.or_else(|| environment.variable("AWS_ENDPOINT")),
            service: format!("s3{fips}{dual}"),
        };
        access.store(&access.region)?;
        Ok(access)
    }

    /// Sends a request, and repeats it once if the server says that the bucket is in another region.
    pub(crate) async fn request<T, F>(&self, send: impl Fn(AmazonS3) -> F) -> io::Result<T>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        let region = self.current_region();
        let error = match send(self.store(&region)?).await {
            Ok(found) => return Ok(found),
            Err(error) => io::Error::from(error),
        };
        match self.client.named_region().filter(|named| *named != region) {
            None => Err(error),
            Some(named) if self.is_fixed => Err(io::Error::new(
                error.kind(),
                format!("the bucket is in the region {named}, and backup_s3_region is {region} ({error})"),
            )),
            Some(named) => Ok(send(self.store(&named)?).await?),
        }
    }

    /// Returns a client for the single request that uploads `content`. An earlier request must already have found the
    /// bucket's region.
    ///
    /// A bucket with Object Lock refuses uploads without a checksum. `Content-MD5` is used, because not every server
    /// supports the newer `x-amz-checksum-*`. The header must be signed, and `object_store` signs only the headers in a
    /// client's options, so each upload needs its own client.
    pub(crate) fn store_for(&self, content: &PutPayload) -> io::Result<AmazonS3> {
        let mut builder = self.builder_in(&self.current_region());
        let has_checksum = builder.get_config_value(&AmazonS3ConfigKey::Checksum).is_some();
        // Directory buckets, whose names end in `--x-s3`, support neither Object Lock nor `Content-MD5`.
        if !has_checksum && !self.name.ends_with("--x-s3") {
            let digest = content.iter().fold(Md5::new(), Md5::chain_update).finalize();
            let value = troop_stdx::header_value(STANDARD.encode(digest)).map_err(io::Error::other)?;
            let mut headers = HeaderMap::new();
            headers.insert("content-md5", value);
            builder = builder.with_client_options(ClientOptions::new().with_default_headers(headers));
        }
        builder.build().map_err(io::Error::other)
    }

    fn current_region(&self) -> String {
        let named = self.client.named_region().filter(|_| !self.is_fixed);
        named.unwrap_or_else(|| self.region.clone())
    }

    fn store(&self, region: &str) -> io::Result<AmazonS3> {
        self.builder_in(region).build().map_err(io::Error::other)
    }

    fn builder_in(&self, region: &str) -> AmazonS3Builder {
        let mut builder = self.builder.clone().with_region(region);
        let host = host(&self.service, region);
        if let Some(endpoint) = &self.endpoint {
            builder = builder.with_endpoint(endpoint.trim_end_matches('/'));
        } else if host != format!("s3.{region}.amazonaws.com") {
            // `object_store` knows only the standard hosts. FIPS endpoints need the bucket in the host name, which the
            // TLS certificate covers only if the bucket name has no dot.
            let is_in_host = !self.name.contains('.');
            let name = &self.name;
            let endpoint = if is_in_host {
                format!("https://{name}.{host}")
            } else {
                format!("https://{host}")
            };
            builder = builder
                .with_endpoint(endpoint)
                .with_virtual_hosted_style_request(is_in_host);
        }
        builder
    }
}

impl fmt::Debug for BucketAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BucketAccess")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// Returns a builder with the `object_store` options from the environment, such as `AWS_SERVER_SIDE_ENCRYPTION`, except
/// for the endpoint.
fn with_variables() -> AmazonS3Builder {
    let variables = env::vars_os().filter_map(|(name, value)| {
        let name = name.into_string().ok().filter(|name| name.starts_with("AWS_"))?;
        let key: AmazonS3ConfigKey = name.to_ascii_lowercase().parse().ok()?;
        Some((key, value.into_string().ok().filter(|value| !value.is_empty())?))
    });
    variables
        .filter(|(key, _)| !matches!(key, AmazonS3ConfigKey::Endpoint | AmazonS3ConfigKey::S3Endpoint))
        .fold(AmazonS3Builder::new(), |builder, (key, value)| {
            builder.with_config(key, value)
        })
}

fn credentials(settings: &Settings, sources: Sources) -> io::Result<AwsCredentialProvider> {
    match (&settings.backup_s3_access_key, &settings.backup_s3_secret_key) {
        // Replace the credentials completely, because the environment may hold a session token that belongs to another
        // key.
        (Some(id), Some(key)) => Ok(Arc::new(StaticCredentialProvider::new(AwsCredential {
            key_id: id.clone(),
            secret_key: key.expose().to_owned(),
            token: None,
        }))),
        (None, None) => Ok(Arc::new(FoundCredentials::new(sources))),
        _ => Err(io::Error::other(
            "set both backup_s3_access_key and backup_s3_secret_key, or neither",
        )),
    }
}
