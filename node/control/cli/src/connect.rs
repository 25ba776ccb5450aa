//! Connections to an Admin API: `HOST:PORT` for plain TCP, `https://HOST:PORT` for TLS, and `unix:/PATH` for a unix
//! socket. The node's certificate is always verified, and no option disables that. A private CA is specified with
//! `--admin-ca`.

use std::fmt;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use clap::Args;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{RootCertStore, crypto::aws_lc_rs::default_provider, sign::CertifiedKey};
use thiserror::Error;
use tokio::runtime::{Builder, Runtime};
use troop_client::{Egress, ServerStream, TlsClient, connect, connect_unix, system_roots};
use troop_settings::{HostPort, Secret};
use troop_stdx::ListenAddr;

pub(crate) const CONNECTION_HEADING: &str = "Connection options";

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AdminAddress {
    Plain(HostPort),
    Tls(HostPort),
    Unix(PathBuf),
}

impl AdminAddress {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if let Some(path) = ListenAddr::unix_path(text) {
            return path.map(AdminAddress::Unix);
        }
        let parse = |address: &str| {
            HostPort::parse(address.trim_end_matches('/')).map_err(|_| {
                "expected HOST:PORT, such as localhost:8001, https://HOST:PORT or unix:/PATH".to_owned()
            })
        };
        match text.strip_prefix("https://") {
            Some(rest) => parse(rest).map(AdminAddress::Tls),
            // An `http://` prefix is accepted, because other Admin API clients need the address in that form.
            None => parse(text.strip_prefix("http://").unwrap_or(text)).map(AdminAddress::Plain),
        }
    }

    /// Returns the value of the `Host` header for requests to this address.
    pub(crate) fn host(&self) -> String {
        match self {
            AdminAddress::Plain(address) | AdminAddress::Tls(address) => address.to_string(),
            AdminAddress::Unix(_) => "localhost".to_owned(),
        }
    }
}

impl fmt::Display for AdminAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AdminAddress::Plain(address) => address.fmt(f),
            AdminAddress::Tls(address) => write!(f, "https://{address}"),
            AdminAddress::Unix(path) => write!(f, "unix:{}", path.display()),
        }
    }
}

/// The Kong installation from which `troop import` copies the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Source {
    AdminApi {
        url: String,
        address: AdminAddress,
    },
    /// The URL of Kong's database. It is parsed later, because an argument error would print the URL including its
    /// password.
    Postgres(Secret),
    /// The database that the `pg_*` settings describe.
    Settings,
}

impl Source {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if text == "postgres" {
            return Ok(Source::Settings);
        }
        if text.starts_with("postgres:") || text.starts_with("postgresql:") {
            return Ok(Source::Postgres(Secret::new(text)));
        }
        let url = text.trim_end_matches('/');
        if !text.contains("://") {
            return Err(format!("has no scheme: write http://{url}"));
        }
        // If the URL has no port, Kong's default Admin API ports are used.
        let with_port = |rest: &str, port: u16| {
            HostPort::parse(rest)
                .or_else(|reason| HostPort::parse(&format!("{rest}:{port}")).map_err(|_| reason))
        };
        let address = match (url.strip_prefix("http://"), url.strip_prefix("https://")) {
            (Some(rest), _) => AdminAddress::Plain(with_port(rest, 8001)?),
            (_, Some(rest)) => AdminAddress::Tls(with_port(rest, 8444)?),
            _ => {
                return Err("is neither http://HOST:PORT, https://HOST:PORT nor \
                            postgres://USER:PASSWORD@HOST:PORT/DATABASE"
                    .to_owned());
            }
        };
        Ok(Source::AdminApi {
            url: url.to_owned(),
            address,
        })
    }
}

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct TlsArgs {
    /// CA certificates (PEM) for verifying an Admin API at an https:// address. The default is the system's CAs.
    #[arg(long, help_heading = CONNECTION_HEADING, value_name = "FILE", env = "TROOP_ADMIN_CA")]
    pub(crate) admin_ca: Option<PathBuf>,
    /// Client certificate (PEM), if the Admin API requires one.
    #[arg(long, help_heading = CONNECTION_HEADING, value_name = "FILE", env = "TROOP_ADMIN_CERT", requires = "admin_key")]
    pub(crate) admin_cert: Option<PathBuf>,
    /// Private key of the client certificate (PEM).
    #[arg(long, help_heading = CONNECTION_HEADING, value_name = "FILE", env = "TROOP_ADMIN_KEY", requires = "admin_cert")]
    pub(crate) admin_key: Option<PathBuf>,
    /// File with an Admin token, if the Admin API requires one. On a node's own machine, you can use the file
    /// `admin-token` in its data directory. If you give neither a token nor a token file, the command reads the
    /// file named by `TROOP_ADMIN_TOKEN_FILE`.
    #[arg(long, help_heading = CONNECTION_HEADING, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// The Admin token itself. Other users of the machine can see flags, so prefer the environment variable or a
    /// file.
    #[arg(long, help_heading = CONNECTION_HEADING, value_name = "TOKEN", env = "TROOP_ADMIN_TOKEN", hide_env_values = true, value_parser = secret)]
    pub(crate) admin_token: Option<Secret>,
    /// Whether the command takes access away, and so must not wait for a large change set.
    #[arg(skip)]
    pub(crate) is_urgent: bool,
}

pub(crate) fn secret(text: &str) -> Result<Secret, String> {
    Ok(Secret::new(text))
}

impl TlsArgs {
    /// Returns the Admin token to send, from a file, a flag or the environment.
    pub(crate) fn token(&self) -> io::Result<Option<Secret>> {
        // `TROOP_ADMIN_TOKEN_FILE` is read here rather than through clap's `env`, which would let it override an
        // explicitly given token.
        let has_token = self
            .admin_token
            .as_ref()
            .is_some_and(|token| !token.expose().is_empty());
        let env_file =
            std::env::var_os("TROOP_ADMIN_TOKEN_FILE").filter(|path| !has_token && !path.is_empty());
        let file = self.token_file.clone().or(env_file.map(PathBuf::from));
        let (path, text) = match (&file, &self.admin_token) {
            (Some(path), _) => {
                let read = troop_text::read_value(path);
                let text = read.map_err(|error| unusable(path, &format!("cannot be read: {error}")))?;
                (path.as_path(), text)
            }
            (None, Some(token)) if !token.expose().is_empty() => {
                (Path::new("TROOP_ADMIN_TOKEN"), token.expose().to_owned())
            }
            (None, _) => return Ok(None),
        };
        let text = troop_text::without_bom(&text).trim();
        if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(unusable(path, "contains no Admin token"));
        }
        Ok(Some(Secret::new(text)))
    }

    fn client(&self) -> io::Result<TlsClient> {
        let client = TlsClient::trusting(self.roots()?);
        let (Some(certificate), Some(key)) = (&self.admin_cert, &self.admin_key) else {
            return Ok(client);
        };
        let unreadable = |_| unusable(key, "contains no private key in PEM format");
        let private = PrivateKeyDer::from_pem_slice(read_pem(key)?.as_bytes()).map_err(unreadable)?;
        let identity = CertifiedKey::from_der(certificates(certificate)?, private, &default_provider());
        let identity = identity.map_err(|error| {
            unusable(
                certificate,
                &format!("cannot be used as client certificate: {error}"),
            )
        })?;
        Ok(client.identified_by(Arc::new(identity)))
    }

    fn roots(&self) -> io::Result<RootCertStore> {
        let Some(path) = &self.admin_ca else {
            return Ok(system_roots());
        };
        let mut roots = RootCertStore::empty();
        let (added, _) = roots.add_parsable_certificates(certificates(path)?);
        if added == 0 {
            return Err(unusable(path, "contains no CA certificate"));
        }
        Ok(roots)
    }
}

fn certificates(path: &Path) -> io::Result<Vec<CertificateDer<'static>>> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(read_pem(path)?.as_bytes()).collect();
    found.map_err(|error| unusable(path, &format!("cannot be read: {error}")))
}

fn read_pem(path: &Path) -> io::Result<String> {
    let text = troop_text::read(path);
    text.map_err(|error| unusable(path, &format!("cannot be read: {error}")))
}

/// A file named on the command line cannot be used. No request was sent.
#[derive(Debug, Error)]
#[error("{0}")]
pub(crate) struct UnusableFile(String);

fn unusable(path: &Path, reason: &str) -> io::Error {
    let file = UnusableFile(format!("{} {reason}", path.display()));
    io::Error::new(ErrorKind::InvalidInput, file)
}

/// Creates a single-threaded runtime. Commands are synchronous, so they block on it to drive the I/O of one connection.
pub(crate) fn runtime() -> io::Result<Runtime> {
    Builder::new_current_thread().enable_io().enable_time().build()
}

pub(crate) fn until<T>(runtime: &Runtime, deadline: Instant, work: impl Future<Output = T>) -> io::Result<T> {
    let too_late = || io::Error::new(ErrorKind::TimedOut, "no response in time");
    // Check the deadline first, because `timeout_at` never fires for a future that is always ready.
    if Instant::now() >= deadline {
        return Err(too_late());
    }
    let done = runtime.block_on(async { tokio::time::timeout_at(deadline.into(), work).await });
    done.map_err(|_| too_late())
}

pub(crate) async fn open_stream(
    address: &AdminAddress,
    tls_args: &TlsArgs,
) -> io::Result<Box<dyn ServerStream>> {
    let AdminAddress::Tls(server) = address else {
        return open_plain(address).await;
    };
    let client = tls_args.client()?;
    let stream = open_plain(address).await?;
    Ok(Box::new(client.handshake(stream, &server.host).await?))
}

async fn open_plain(address: &AdminAddress) -> io::Result<Box<dyn ServerStream>> {
    match address {
        AdminAddress::Plain(server) | AdminAddress::Tls(server) => {
            connect(&server.host, server.port, None, Egress::Any)
                .await
                .map(|(stream, _)| stream)
        }
        AdminAddress::Unix(path) => Ok(Box::new(connect_unix(path).await?)),
    }
}

/// Connects without sending anything, waits until the server closes the connection, and returns true. Returns false if
/// nothing listens at the address.
pub(crate) fn is_closed_by_a_listener(address: &AdminAddress, deadline: Instant) -> io::Result<bool> {
    until(&runtime()?, deadline, async {
        match open_plain(address).await {
            Ok(mut stream) => {
                // A connection with an error counts as closed.
                _ = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
                true
            }
            // `WouldBlock` means that the backlog of a unix socket is full, so a listener still exists.
            Err(error) => error.kind() == ErrorKind::WouldBlock,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_plain_tls_or_unix() {
        for text in [
            "127.0.0.1:8001",
            "https://node-1:8444",
            "https://[::1]:8444",
            "unix:/run/admin.sock",
        ] {
            assert_eq!(
                AdminAddress::parse(text)
                    .map(|address| address.to_string())
                    .as_deref(),
                Ok(text)
            );
        }
        let with_scheme = AdminAddress::parse("http://localhost:8001/");
        assert_eq!(with_scheme, AdminAddress::parse("localhost:8001"));
        for text in ["localhost", "https://node", "unix:admin.sock", "ftp://a:1", ""] {
            assert!(AdminAddress::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn an_unusable_file_is_named_in_the_error() {
        let home = std::env::temp_dir();
        let missing = TlsArgs {
            admin_ca: Some(home.join("troop-no-such-file.pem")),
            ..TlsArgs::default()
        };
        let reason = missing.client().expect_err("no file").to_string();
        assert!(
            reason.contains("troop-no-such-file.pem cannot be read"),
            "{reason}"
        );
    }

    #[test]
    fn a_token_is_one_word_from_a_file_or_the_environment() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("token");
        let args = |content: &str, variable: Option<&str>| {
            std::fs::write(&file, content).unwrap();
            TlsArgs {
                token_file: variable.is_none().then(|| file.clone()),
                admin_token: variable.map(Secret::new),
                ..TlsArgs::default()
            }
        };
        assert_eq!(args("abc\n", None).token().unwrap(), Some(Secret::new("abc")));
        assert_eq!(args("", Some("abc")).token().unwrap(), Some(Secret::new("abc")));
        assert_eq!(args("", Some("")).token().unwrap(), None);
        for broken in [args("a\nHost: b", None), args("", None), args("", Some("a b"))] {
            let reason = broken.token().unwrap_err().to_string();
            assert!(reason.ends_with("contains no Admin token"), "{reason}");
        }
    }

    #[test]
    fn a_source_is_a_url_without_a_path() {
        for (text, expected) in [
            ("http://kong:8001", "kong:8001"),
            ("http://kong/", "kong:8001"),
            ("http://[::1]:9001", "[::1]:9001"),
            ("https://kong", "https://kong:8444"),
        ] {
            let Ok(Source::AdminApi { address, .. }) = Source::parse(text) else {
                panic!("{text}");
            };
            assert_eq!(address.to_string(), expected, "{text}");
        }
        for text in ["kong:8001", "http://", "http://kong:8001/admin"] {
            assert!(Source::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn the_url_of_a_database_is_a_secret() {
        let source = Source::parse("postgres://kong:pass@db/kong").unwrap();
        assert_eq!(format!("{source:?}"), "Postgres(******)");
        assert_eq!(Source::parse("postgres"), Ok(Source::Settings));
    }

    #[test]
    fn an_error_about_a_missing_scheme_shows_the_full_url() {
        let error = Source::parse("kong:8001").unwrap_err();
        assert!(error.ends_with("write http://kong:8001"), "{error}");
    }
}
