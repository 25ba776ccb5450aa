//! Maps names in the settings file and environment variables to settings, and finds the most similar setting for a "did
//! you mean" hint.
//!
//! The variables that Kubernetes sets for a Service called `troop` are recognized and ignored.

use crate::kong_names::is_kong_setting;
use crate::table::{Setting, table};
use troop_stdx::distance;
pub use troop_stdx::nearest;

/// `TROOP_*` variables that are not settings. The CLI and the `ci` script read them.
const NOT_SETTINGS: [&str; 8] = [
    "TROOP_CONF",
    "TROOP_ADMIN",
    "TROOP_ADMIN_CA",
    "TROOP_ADMIN_CERT",
    "TROOP_ADMIN_KEY",
    "TROOP_ADMIN_TOKEN",
    "TROOP_ADMIN_TOKEN_FILE",
    "TROOP_CACHE",
];

/// Alternative names that Kong accepts for its settings, as pairs of alias and canonical Kong name.
const ALIASES: [(&str, &str); 15] = [
    ("admin_api_uri", "admin_gui_api_url"),
    ("client_max_body_size", "nginx_http_client_max_body_size"),
    (
        "nginx_http_ssl_prefer_server_ciphers",
        "ssl_prefer_server_ciphers",
    ),
    ("nginx_http_ssl_protocols", "ssl_protocols"),
    ("nginx_http_ssl_session_tickets", "ssl_session_tickets"),
    ("nginx_http_ssl_session_timeout", "ssl_session_timeout"),
    ("nginx_main_worker_processes", "nginx_worker_processes"),
    ("nginx_proxy_real_ip_header", "real_ip_header"),
    ("nginx_proxy_real_ip_recursive", "real_ip_recursive"),
    (
        "nginx_proxy_ssl_prefer_server_ciphers",
        "ssl_prefer_server_ciphers",
    ),
    ("nginx_proxy_ssl_protocols", "ssl_protocols"),
    ("nginx_proxy_ssl_session_tickets", "ssl_session_tickets"),
    ("nginx_proxy_ssl_session_timeout", "ssl_session_timeout"),
    ("opentelemetry_tracing", "tracing_instrumentations"),
    ("opentelemetry_tracing_sampling_rate", "tracing_sampling_rate"),
];

impl Setting {
    /// Returns the flag of `troop start` without its leading dashes, such as `proxy-listen`.
    pub fn flag(&self) -> String {
        self.name.replace('_', "-")
    }

    /// Returns the setting's environment variable, such as `TROOP_PROXY_LISTEN`.
    pub fn variable(&self) -> String {
        format!("TROOP_{}", self.name.to_uppercase())
    }

    /// Returns Kong's environment variable, such as `KONG_PROXY_LISTEN`, if Kong has the setting.
    pub fn kong_variable(&self) -> Option<String> {
        self.kong.map(|name| format!("KONG_{}", name.to_uppercase()))
    }
}

#[derive(Debug, PartialEq)]
pub(crate) enum Variable {
    /// The variable sets the setting with this index in the table of settings.
    Setting(usize),
    /// The variable is known not to be a setting, such as `TROOP_CONF` or a variable that Kubernetes sets.
    NotASetting,
    /// The variable looks like a misspelling of the contained variable name.
    Misspelt(String),
    /// The variable resembles no setting. It causes only a warning, because other programs also use the `TROOP_`
    /// prefix.
    Unknown,
}

/// Returns the index of the setting with this name in the table of settings. Kong's names are accepted too.
pub(crate) fn in_file(name: &str) -> Option<usize> {
    position(|setting| setting.name == name).or_else(|| of_kong_name(name))
}

/// Returns the index of the setting that has this Kong name. A directive for the proxy's server block (`nginx_proxy_`)
/// maps to the same setting as the one for all servers (`nginx_http_`), and likewise for streams.
fn of_kong_name(name: &str) -> Option<usize> {
    let alias = ALIASES.iter().find(|(alias, _)| *alias == name);
    let name = alias.map_or(name, |(_, canonical)| *canonical);
    let directive = name
        .strip_prefix("nginx_proxy_")
        .or_else(|| name.strip_prefix("nginx_location_"));
    let for_all = directive.map(|directive| format!("nginx_http_{directive}"));
    let for_all = for_all.or_else(|| Some(format!("nginx_stream_{}", name.strip_prefix("nginx_sproxy_")?)));
    position(|setting| setting.kong == Some(for_all.as_deref().unwrap_or(name)))
}

/// Returns the precedence of a Kong name. If two names set the same setting, Kong uses the one with the higher number,
/// regardless of its source. An nginx directive beats Kong's own setting, and an inner block beats an outer one.
pub(crate) fn specificity(name: &str) -> usize {
    let mut blocks = [
        "nginx_stream_",
        "nginx_sproxy_",
        "nginx_http_",
        "nginx_proxy_",
        "nginx_location_",
    ]
    .into_iter();
    blocks
        .position(|block| name.starts_with(block))
        .map_or(0, |at| at + 1)
}

/// Index of the setting that a `KONG_*` variable sets.
pub(crate) fn of_kong_variable(variable: &str) -> Option<usize> {
    of_kong_name(&variable.strip_prefix("KONG_")?.to_lowercase())
}

/// Index of the setting that a `KONG_*` or `TROOP_*` variable sets.
pub(crate) fn of_any_variable(variable: &str) -> Option<usize> {
    of_kong_variable(variable).or_else(|| position(|setting| setting.variable() == variable))
}

/// Returns whether the variable is a Kubernetes service link, such as `KONG_PROXY_SERVICE_HOST` or
/// `KONG_PROXY_PORT_8000_TCP` for a Service called `kong-proxy`. A name ending in `_PORT` counts only if its value is a
/// URL, because real settings also end in `_port`.
pub(crate) fn is_service_link(variable: &str, value: &str) -> bool {
    let is_url = ["tcp://", "udp://", "sctp://"]
        .iter()
        .any(|scheme| value.starts_with(scheme));
    let of_port = variable.rsplit_once("_PORT_").is_some_and(|(before, after)| {
        let port = if after.starts_with(|c: char| c.is_ascii_digit()) {
            after
        } else {
            before.rsplit_once("_PORT_").map_or("", |(_, port)| port)
        };
        let mut parts = port.split('_');
        let number = parts.next().is_some_and(|number| number.parse::<u16>().is_ok());
        number && matches!(parts.next(), Some("TCP" | "UDP" | "SCTP"))
    });
    variable.ends_with("_SERVICE_HOST")
        || variable.ends_with("_SERVICE_PORT")
        || variable.contains("_SERVICE_PORT_")
        || (variable.ends_with("_PORT") && is_url)
        || of_port
}

pub(crate) fn of_variable(variable: &str, value: &str) -> Variable {
    if is_service_link(variable, value) {
        return Variable::NotASetting;
    }
    match position(|setting| setting.variable() == variable) {
        Some(index) => Variable::Setting(index),
        None if NOT_SETTINGS.contains(&variable) => Variable::NotASetting,
        None => misspelt(variable).map_or(Variable::Unknown, Variable::Misspelt),
    }
}

/// Returns the settings variable of which `variable` is probably a misspelling. At most a quarter of the letters after
/// `TROOP_` may differ.
fn misspelt(variable: &str) -> Option<String> {
    if let Some(name) = variable
        .strip_suffix("_FILE")
        .filter(|name| !NOT_SETTINGS.contains(name))
    {
        return misspelt(name).map(|meant| format!("{meant}_FILE"));
    }
    let without_prefix = |name: &str| name.trim_start_matches("TROOP_").to_owned();
    let allowed = (without_prefix(variable).len() / 4).max(1);
    let candidates = table().iter().map(Setting::variable);
    let ranked = candidates.map(|candidate| {
        (
            distance(&without_prefix(variable), &without_prefix(&candidate)),
            candidate,
        )
    });
    let near = ranked.filter(|(distance, _)| *distance <= allowed);
    near.min_by_key(|(distance, _)| *distance)
        .map(|(_, candidate)| candidate)
}

pub(crate) fn nearest_setting(name: &str) -> Option<String> {
    nearest(name, table().iter().map(|setting| setting.name.to_owned()))
}

fn position(matches: impl Fn(&Setting) -> bool) -> Option<usize> {
    table().iter().position(matches)
}

/// Normalizes a setting name if that makes it a known one. Kong: each character other than a letter or a digit is read
/// as `_`, so `log-level` means `log_level`.
pub(crate) fn as_kong_reads(name: String) -> String {
    let is_known = |name: &str| {
        !name.contains(char::is_whitespace) && (in_file(name).is_some() || is_kong_setting(name))
    };
    let corrected = name.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    if !is_known(&name) && is_known(&corrected) {
        corrected
    } else {
        name
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_near_miss_suggests_the_setting() {
        assert_eq!(nearest_setting("proxy_lisen").as_deref(), Some("proxy_listen"));
        assert_eq!(nearest_setting("loglevel").as_deref(), Some("log_level"));
        assert_eq!(nearest_setting("cassandra_contact_points"), None);
    }

    #[test]
    fn the_file_accepts_kongs_names() {
        assert_eq!(in_file("nginx_worker_processes"), in_file("workers"));
        assert!(in_file("workers").is_some());
        assert_eq!(in_file("mem_cache_size"), None);
    }

    #[test]
    fn a_variable_is_a_setting_or_ignored_or_misspelt() {
        assert_eq!(
            of_variable("TROOP_WORKERS", "2"),
            Variable::Setting(in_file("workers").unwrap())
        );
        for (variable, value) in [
            ("TROOP_CONF", "troop.conf"),
            ("TROOP_SERVICE_HOST", "10.0.0.1"),
            ("TROOP_PORT", "tcp://10.0.0.1:80"),
            ("TROOP_PG_PORT", "tcp://10.0.0.1:5432"),
        ] {
            assert_eq!(of_variable(variable, value), Variable::NotASetting, "{variable}");
        }
        assert_eq!(
            of_variable("TROOP_WORKER", "2"),
            Variable::Misspelt("TROOP_WORKERS".to_owned())
        );
        assert_eq!(of_variable("TROOP_BIN", "a"), Variable::Unknown);
    }

    #[test]
    fn no_setting_looks_like_a_service_link() {
        let variables = table().iter().map(Setting::variable);
        for variable in variables.chain(table().iter().filter_map(Setting::kong_variable)) {
            assert!(!is_service_link(&variable, "5432"), "{variable}");
        }
    }

    #[test]
    fn variables_of_a_kubernetes_service_called_kong_are_recognized() {
        for (variable, value) in [
            ("KONG_PORT", "tcp://10.0.0.1:80"),
            ("KONG_PROXY_SERVICE_HOST", "10.0.0.1"),
            ("KONG_PROXY_SERVICE_PORT", "80"),
            ("KONG_PROXY_SERVICE_PORT_KONG_PROXY_TLS", "443"),
            ("KONG_PROXY_PORT_8000_TCP", "tcp://10.0.0.1:8000"),
            ("KONG_PROXY_PORT_8000_TCP_ADDR", "10.0.0.1"),
            ("KONG_PROXY_PORT_8000_TCP_PORT", "8000"),
        ] {
            assert!(is_service_link(variable, value), "{variable}");
        }
        for (variable, value) in [
            ("KONG_PG_PORT", "5432"),
            ("KONG_PORT_MAPS", "80:8000"),
            ("KONG_PROXY_LISTEN", "0.0.0.0:8000"),
        ] {
            assert!(!is_service_link(variable, value), "{variable}");
        }
    }

    #[test]
    fn a_directive_for_the_proxys_server_is_one_for_all_servers() {
        let size = in_file("client_max_body_size");
        assert!(size.is_some());
        assert_eq!(of_kong_variable("KONG_NGINX_HTTP_CLIENT_MAX_BODY_SIZE"), size);
        assert_eq!(of_kong_variable("KONG_NGINX_PROXY_CLIENT_MAX_BODY_SIZE"), size);
        assert_eq!(of_kong_variable("KONG_NGINX_PROXY_SENDFILE"), None);
    }

    #[test]
    fn other_names_of_kong_are_recognized() {
        for (alias, name) in ALIASES {
            assert!(in_file(name).is_some(), "{name}");
            assert_eq!(in_file(alias), in_file(name), "{alias}");
        }
    }
}
