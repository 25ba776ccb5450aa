//! Tolerates common mistakes in setting values: a trailing nginx semicolon, shell quotes, or a path relative to the
//! working directory.

use std::path::{self, Path, PathBuf};

use troop_stdx::PemSource;

use crate::table::{Setting, Settings};
use crate::value_files::ReadFile;

pub(super) const PUNCTUATION: &str = "write it without quotes and without a semicolon at the end";

/// Strips a trailing semicolon and surrounding quotes from a value.
pub(super) fn bare(value: &str) -> &str {
    let value = value.strip_suffix(';').map_or(value, str::trim_end);
    let inner = ['"', '\'']
        .into_iter()
        .find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
    inner.unwrap_or(value)
}

/// Returns a warning if a path looks like a mistake, which parsing cannot detect because any text is a valid path. Only
/// access log paths are corrected, because other paths may already hold data from an earlier start.
pub(super) fn check_path(setting: &Setting, value: &mut String) -> Option<String> {
    let is_log = setting.name.ends_with("_access_log");
    if !is_log && !setting.syntax.contains("path") {
        return None;
    }
    let meant = bare(value).to_owned();
    if meant != *value && is_log {
        *value = meant;
        return Some(format!("is read as {value}; {PUNCTUATION}"));
    }
    let hint = match value.as_str() {
        written if written != meant => PUNCTUATION,
        written if written.starts_with("~/") => "`~` is not expanded",
        "on" | "true" | "false" | "no" | "none" | "stdout" | "stderr" if is_log => {
            "did you mean off, /dev/stdout or /dev/stderr?"
        }
        _ => return None,
    };
    Some(format!("is taken literally as a path; {hint}"))
}

/// Resolves relative paths of certificates, keys and templates against the working directory, if the file exists there
/// but not in `data_dir`.
pub(super) fn find_files(settings: &mut Settings, read: ReadFile) {
    let lists = [
        &mut settings.ssl_cert,
        &mut settings.ssl_cert_key,
        &mut settings.admin_ssl_cert,
        &mut settings.admin_ssl_cert_key,
        &mut settings.status_ssl_cert,
        &mut settings.status_ssl_cert_key,
        &mut settings.trusted_certificates.sources,
    ];
    let for_services = [
        &mut settings.upstream_tls_trusted_certificates,
        &mut settings.stream_tls_trusted_certificates,
    ];
    let sources = lists
        .into_iter()
        .chain(
            for_services
                .into_iter()
                .flatten()
                .map(|trusted| &mut trusted.sources),
        )
        .flatten()
        .chain(&mut settings.client_ssl_cert)
        .chain(&mut settings.client_ssl_cert_key);
    let pem_files = sources.filter_map(|source| match source {
        PemSource::File(file) => Some(file),
        PemSource::Text(_) => None,
    });
    let others: [&mut Option<PathBuf>; 6] = [
        &mut settings.admin_ssl_client_ca,
        &mut settings.tracing_ca_cert,
        &mut settings.error_template_html,
        &mut settings.error_template_json,
        &mut settings.error_template_plain,
        &mut settings.error_template_xml,
    ];
    let exists = |file: &Path| read(&file.to_string_lossy()).is_ok();
    for file in pem_files.chain(others.into_iter().flatten()) {
        if file.is_relative()
            && !exists(&settings.data_dir.join(file.as_path()))
            && exists(file.as_path())
            && let Ok(absolute) = path::absolute(file.as_path())
        {
            *file = absolute;
        }
    }
}
