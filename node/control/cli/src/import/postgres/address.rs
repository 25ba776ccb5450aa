//! The connection parameters of Kong's database, taken from a URL or from the `pg_*` settings.

use crate::error::CommandError;
use rustls::RootCertStore;
use tokio_postgres::{
    Config,
    config::{Host, SslMode},
};
use troop_client::{Remedies, read_authorities, roots_of, system_roots};
use troop_settings::Settings;
use troop_stdx::PemSource;

/// Kong's default Postgres port. This and the following defaults apply to the parts that a URL omits.
const DEFAULT_PORT: u16 = 5432;
const DEFAULT_NAME: &str = "kong";
const DEFAULT_HOST: &str = "127.0.0.1";

#[derive(Debug)]
pub(crate) struct PostgresAddress {
    /// The connection parameters. Their `Debug` output hides the password.
    pub(super) config: Config,
    pub(super) schema: Option<String>,
    /// The CAs for verifying the server's certificate, or `None` if the certificate is not verified.
    pub(super) roots: Option<RootCertStore>,
    pub(super) remedies: Remedies,
}

impl PostgresAddress {
    /// Parses `postgres://USER:PASSWORD@HOST:PORT/DATABASE?sslmode=…&sslrootcert=…`. Errors never quote any part of the URL.
    pub(crate) fn from_url(url: &str) -> Result<Self, CommandError> {
        let invalid = |reason: &str| {
            CommandError::Usage(format!(
                "--from is not postgres://USER:PASSWORD@HOST:PORT/DATABASE: {reason}"
            ))
        };
        let (address, options) = url.split_once('?').unwrap_or((url, ""));
        if address.matches('@').count() > 1 || address.contains('#') {
            return Err(invalid(
                "write @ as %40 and # as %23 in the user and the password",
            ));
        }
        let (modes, options): (Vec<&str>, Vec<&str>) = options
            .split('&')
            .filter(|option| !option.is_empty())
            .partition(|option| option.starts_with("sslmode="));
        let (files, options): (Vec<&str>, Vec<&str>) = options
            .into_iter()
            .partition(|option| option.starts_with("sslrootcert="));
        let file = files.last().map(|file| &file["sslrootcert=".len()..]);
        let (mode, verify) = match modes.last().map(|mode| &mode["sslmode=".len()..]) {
            None if file.is_some() => (SslMode::Require, true),
            None => (SslMode::Prefer, true),
            Some("prefer" | "allow") => (SslMode::Prefer, false),
            Some("disable") => (SslMode::Disable, false),
            // As in libpq, a file of CAs turns verification on.
            Some("require") => (SslMode::Require, file.is_some()),
            Some("verify-full") => (SslMode::Require, true),
            Some(_) => return Err(invalid("sslmode is one of disable, prefer, require, verify-full")),
        };
        let mut config: Config =
            format!("{address}?{}", options.join("&"))
                .parse()
                .map_err(|error: tokio_postgres::Error| {
                    let cause = std::error::Error::source(&error).map(ToString::to_string);
                    invalid(&cause.unwrap_or_else(|| error.to_string()))
                })?;
        config.ssl_mode(mode);
        if config.get_hosts().is_empty() {
            return Err(invalid("it names no host"));
        }
        if config.get_user().is_none_or(str::is_empty) {
            config.user(DEFAULT_NAME);
        }
        if config.get_dbname().is_none_or(str::is_empty) {
            config.dbname(DEFAULT_NAME);
        }
        Ok(PostgresAddress {
            config,
            schema: None,
            roots: verify.then(|| roots_in(file)).transpose()?,
            remedies: Remedies {
                authorities: Some("a file, and name it with ?sslrootcert=FILE"),
                name: None,
                switch: Some("?sslmode=require"),
            },
        })
    }

    pub(crate) fn from_settings(settings: &Settings) -> Result<Self, CommandError> {
        let mut config = Config::new();
        config
            .host(settings.pg_host.as_deref().unwrap_or(DEFAULT_HOST))
            .port(settings.pg_port)
            .user(&settings.pg_user)
            .dbname(&settings.pg_database)
            .ssl_mode(match (settings.pg_ssl, settings.pg_ssl_verify) {
                (false, _) => SslMode::Disable,
                (true, false) => SslMode::Prefer,
                (true, true) => SslMode::Require,
            });
        if let Some(password) = &settings.pg_password {
            config.password(password.expose());
        }
        Ok(PostgresAddress {
            config,
            schema: settings.pg_schema.clone(),
            roots: (settings.pg_ssl && settings.pg_ssl_verify)
                .then(|| trusted(settings))
                .transpose()?,
            remedies: Remedies::NODE.or_switch("pg_ssl_verify=off"),
        })
    }

    /// Returns the database URL without user and password, for use in messages.
    pub(super) fn name(&self) -> String {
        let host = match self.config.get_hosts().first() {
            Some(Host::Tcp(host)) if host.contains(':') => format!("[{host}]"),
            Some(Host::Tcp(host)) => host.clone(),
            Some(Host::Unix(path)) => path.display().to_string(),
            None => DEFAULT_HOST.to_owned(),
        };
        let port = self.config.get_ports().first().copied().unwrap_or(DEFAULT_PORT);
        let database = self.config.get_dbname().unwrap_or(DEFAULT_NAME);
        format!("postgres://{host}:{port}/{database}")
    }
}

/// Reads the CAs in the file that `sslrootcert` names, or the system's.
fn roots_in(file: Option<&str>) -> Result<RootCertStore, CommandError> {
    let Some(file) = file.filter(|file| *file != "system") else {
        return Ok(system_roots());
    };
    let path = percent_encoding::percent_decode_str(file).decode_utf8_lossy();
    let pem = read_authorities(false, &[PemSource::File(path.as_ref().into())])
        .map_err(|error| CommandError::Usage(format!("sslrootcert: {error}")))?;
    Ok(roots_of(&pem))
}

fn trusted(settings: &Settings) -> Result<RootCertStore, CommandError> {
    let trusted = settings.trusted_certificates.below(&settings.data_dir);
    let pem = read_authorities(trusted.system, &trusted.sources)
        .map_err(|error| CommandError::Usage(format!("trusted_certificates: {error}")))?;
    Ok(roots_of(&pem))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(url: &str, name: &str, mode: SslMode, verify: bool) {
        let address = PostgresAddress::from_url(url).unwrap();
        assert_eq!(
            (
                address.name().as_str(),
                address.config.get_ssl_mode(),
                address.roots.is_some()
            ),
            (name, mode, verify),
            "{url}"
        );
        assert!(!format!("{address:?}").contains("secret"), "{address:?}");
    }

    #[test]
    fn a_url_may_leave_out_what_kong_has_defaults_for() {
        let full = "postgres://db:5432/kong";
        check("postgres://u:secret@db:5432/kong", full, SslMode::Prefer, true);
        check("postgresql://u:secret%40@db", full, SslMode::Prefer, true);
        check("postgres://db?sslmode=prefer", full, SslMode::Prefer, false);
        check("postgres://db?sslmode=require", full, SslMode::Require, false);
        check("postgres://db?sslrootcert=system", full, SslMode::Require, true);
        check(
            "postgres://db/kong?sslmode=disable",
            full,
            SslMode::Disable,
            false,
        );
        check(
            "postgres://db/kong?sslmode=verify-full&options=-csearch_path%3Da",
            full,
            SslMode::Require,
            true,
        );
        check(
            "postgres://[::1]:6/a",
            "postgres://[::1]:6/a",
            SslMode::Prefer,
            true,
        );
    }

    #[test]
    fn an_error_about_a_url_does_not_contain_the_password() {
        for url in [
            "postgres://u:top@secret@db/kong",
            "postgres://u:secret@db:port/kong",
            "postgres://u:secret@db/kong?sslmode=secret",
            "postgres:secret",
        ] {
            let error = PostgresAddress::from_url(url).unwrap_err().to_string();
            assert!(!error.contains("sec"), "{error}");
        }
    }
}
