//! Connections to an Admin API: `HOST:PORT` for plain TCP, `https://HOST:PORT` for TLS, `unix:/PATH` for a
//! unix socket. The node's certificate is always verified: there is no option to skip it. Private authorities
//! are named with `--admin-ca`.

use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use thiserror::Error;
use troop_client::system_roots;
use troop_settings::{HostPort, Secret};
use troop_stdx::ListenAddr;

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
            // Other clients of the Admin API want it with the scheme.
            None => parse(text.strip_prefix("http://").unwrap_or(text)).map(AdminAddress::Plain),
        }
    }

    /// The `Host` header.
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

/// The Kong to copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Source {
    AdminApi {
        url: String,
        address: AdminAddress,
    },
    /// The URL of its database. It is read later, because an error here would print it with its password.
    Postgres(Secret),
    /// The database in the settings `pg_*`.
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
        // Kong's own ports, when none is named.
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
    /// CA certificates (PEM) that the node's certificate at https:// is verified with; default: those of the
    /// system.
    #[arg(long, value_name = "FILE", env = "TROOP_ADMIN_CA")]
    pub(crate) admin_ca: Option<PathBuf>,
    /// Client certificate (PEM), for nodes that ask for one.
    #[arg(long, value_name = "FILE", env = "TROOP_ADMIN_CERT", requires = "admin_key")]
    pub(crate) admin_cert: Option<PathBuf>,
    /// Its private key (PEM).
    #[arg(long, value_name = "FILE", env = "TROOP_ADMIN_KEY", requires = "admin_cert")]
    pub(crate) admin_key: Option<PathBuf>,
    /// File with an Admin token, for nodes that ask for one. On their machine, `admin-token` in the data directory
    /// is such a file.
    #[arg(long, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// The Admin token itself. Other users of the machine see flags: rather set the variable, or use a file.
    #[arg(long, value_name = "TOKEN", env = "TROOP_ADMIN_TOKEN", hide_env_values = true, value_parser = secret)]
    pub(crate) admin_token: Option<Secret>,
}

pub(crate) fn secret(text: &str) -> Result<Secret, String> {
    Ok(Secret::new(text))
}

impl TlsArgs {
    /// The Admin token to send.
    pub(crate) fn token(&self) -> io::Result<Option<Secret>> {
        let (path, text) = match (&self.token_file, &self.admin_token) {
            (Some(path), _) => {
                let read = std::fs::read_to_string(path);
                let text = read.map_err(|error| unusable(path, &format!("cannot be read: {error}")))?;
                (path.as_path(), text)
            }
            (None, Some(token)) if !token.expose().is_empty() => {
                (Path::new("TROOP_ADMIN_TOKEN"), token.expose().to_owned())
            }
            (None, _) => return Ok(None),
        };
        let text = text.trim();
        if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(unusable(path, "contains no Admin token"));
        }
        Ok(Some(Secret::new(text)))
    }

    fn config(&self) -> io::Result<ClientConfig> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_root_certificates(self.roots()?);
        let (Some(certificate), Some(key)) = (&self.admin_cert, &self.admin_key) else {
            return Ok(config.with_no_client_auth());
        };
        let unreadable = |_| unusable(key, "contains no private key in PEM format");
        let private = PrivateKeyDer::from_pem_file(key).map_err(unreadable)?;
        config
            .with_client_auth_cert(certificates(certificate)?, private)
            .map_err(|error| {
                unusable(
                    certificate,
                    &format!("cannot be used as client certificate: {error}"),
                )
            })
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
    let unreadable = |error: &dyn fmt::Display| unusable(path, &format!("cannot be read: {error}"));
    let found: Result<Vec<_>, _> = CertificateDer::pem_file_iter(path)
        .map_err(|error| unreadable(&error))?
        .collect();
    found.map_err(|error| unreadable(&error))
}

/// A file named on the command line cannot be used. No request was sent.
#[derive(Debug, Error)]
#[error("{0}")]
pub(crate) struct UnusableFile(String);

fn unusable(path: &Path, reason: &str) -> io::Error {
    let file = UnusableFile(format!("{} {reason}", path.display()));
    io::Error::new(ErrorKind::InvalidInput, file)
}

pub(crate) enum Connection {
    Plain(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
    Unix(UnixStream),
}

impl Connection {
    /// Sets the timeout of each following read and write.
    pub(crate) fn set_timeout(&self, timeout: Duration) -> io::Result<()> {
        let tcp = |stream: &TcpStream| {
            stream.set_read_timeout(Some(timeout))?;
            stream.set_write_timeout(Some(timeout))
        };
        match self {
            Connection::Plain(stream) => tcp(stream),
            Connection::Tls(stream) => tcp(&stream.sock),
            Connection::Unix(stream) => {
                stream.set_read_timeout(Some(timeout))?;
                stream.set_write_timeout(Some(timeout))
            }
        }
    }
}

impl Read for Connection {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        match self {
            Connection::Plain(stream) => stream.read(buf),
            Connection::Tls(stream) => stream.read(buf),
            Connection::Unix(stream) => stream.read(buf),
        }
    }
}

impl Write for Connection {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        match self {
            Connection::Plain(stream) => stream.write(buf),
            Connection::Tls(stream) => stream.write(buf),
            Connection::Unix(stream) => stream.write(buf),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Connection::Plain(stream) => stream.flush(),
            Connection::Tls(stream) => stream.flush(),
            Connection::Unix(stream) => stream.flush(),
        }
    }
}

/// Connects until the deadline. The TLS handshake happens with the first write.
pub(crate) fn open_connection(
    address: &AdminAddress,
    tls_args: &TlsArgs,
    deadline: Instant,
) -> io::Result<Connection> {
    match address {
        AdminAddress::Plain(address) => connect(address, deadline).map(Connection::Plain),
        AdminAddress::Unix(path) => UnixStream::connect(path).map(Connection::Unix),
        AdminAddress::Tls(address) => {
            let config = Arc::new(tls_args.config()?);
            let name = ServerName::try_from(address.host.clone()).map_err(io::Error::other)?;
            let session = ClientConnection::new(config, name).map_err(io::Error::other)?;
            let stream = connect(address, deadline)?;
            Ok(Connection::Tls(Box::new(StreamOwned::new(session, stream))))
        }
    }
}

/// Connects, sends nothing, and waits until the other side closes the connection. `false` when nothing
/// listens there.
pub(crate) fn is_closed_by_a_listener(address: &AdminAddress, deadline: Instant) -> io::Result<bool> {
    let connected = match address {
        AdminAddress::Plain(address) | AdminAddress::Tls(address) => {
            connect(address, deadline).map(Connection::Plain)
        }
        AdminAddress::Unix(path) => UnixStream::connect(path).map(Connection::Unix),
    };
    let mut connection = match connected {
        Ok(connection) => connection,
        Err(error) if error.kind() == ErrorKind::TimedOut => return Err(error),
        Err(_) => return Ok(false),
    };
    let mut discarded = [0; 512];
    loop {
        let timeout = remaining(deadline)?;
        // A connection with an error counts as closed.
        match connection
            .set_timeout(timeout)
            .and_then(|()| connection.read(&mut discarded))
        {
            Ok(0) => return Ok(true),
            Ok(_) => {}
            Err(error) if is_timeout(&error) => {}
            Err(_) => return Ok(true),
        }
    }
}

/// Linux reports a passed read timeout as "would block".
fn is_timeout(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted
    )
}

fn connect(address: &HostPort, deadline: Instant) -> io::Result<TcpStream> {
    let mut last = io::Error::new(ErrorKind::NotFound, "the name has no address");
    for candidate in (address.host.as_str(), address.port).to_socket_addrs()? {
        match TcpStream::connect_timeout(&candidate, remaining(deadline)?) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// The time until the deadline. Zero is an error, because the operating system refuses a timeout of zero.
pub(crate) fn remaining(deadline: Instant) -> io::Result<Duration> {
    let remaining = deadline.saturating_duration_since(Instant::now());
    if remaining.is_zero() {
        Err(io::Error::new(ErrorKind::TimedOut, "no response in time"))
    } else {
        Ok(remaining)
    }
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
        let reason = missing.config().expect_err("no file").to_string();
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
