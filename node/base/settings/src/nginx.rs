//! Inspects the nginx directives that Kong accepts as `nginx_BLOCK_DIRECTIVE` settings, in included files and in
//! templates.
//!
//! troop executes none of them. A directive that is known to have no security effect is ignored, and any other prevents
//! the start. An allowlist is used because nginx and its modules have too many access controls to enumerate.

pub(crate) mod compression;
mod harmless;
mod syntax;

use crate::sources::Sources;
use harmless::{Context, is_harmless};
use syntax::Directive;

/// The nginx blocks into which Kong injects directives. A name that extends another, such as `admin_gui`, must come
/// before the shorter one.
const BLOCKS: [&str; 13] = [
    "main",
    "events",
    "http",
    "upstream",
    "proxy",
    "location",
    "status",
    "admin_gui",
    "admin",
    "stream",
    "supstream",
    "sproxy",
    "wasm",
];

/// The maximum number of included nginx files to read, so that an include cycle terminates.
const INCLUDES_MAX: usize = 1_000;

/// The maximum nesting depth of nginx `include` directives, so that an include cycle terminates.
const INCLUDE_DEPTH_MAX: usize = 8;

/// Splits a Kong setting of the form `nginx_BLOCK_DIRECTIVE` into the block and the directive.
pub(crate) fn split(setting: &str) -> Option<(&'static str, &str)> {
    if setting.starts_with("lua_ssl_") {
        return Some(("http", setting));
    }
    let rest = setting.strip_prefix("nginx_")?;
    BLOCKS
        .into_iter()
        .find_map(|block| Some((block, rest.strip_prefix(block)?.strip_prefix('_')?)))
}

/// Scans nginx directives for security measures that would be lost because troop does not run nginx.
pub(crate) struct Inspector<'a> {
    pub(crate) sources: &'a Sources<'a>,
    /// Returns the raw value of a troop setting, if it is set.
    pub(crate) written: &'a dyn Fn(&str) -> Option<String>,
    /// Kong's prefix directory, against which relative `include` paths are resolved.
    pub(crate) prefix: &'a str,
    pub(crate) files_read: usize,
    /// The name and the size of each `lua_shared_dict` directive that was found.
    pub(crate) dictionaries: Vec<String>,
}

impl Inspector<'_> {
    /// Checks that an injected nginx directive can safely be ignored. The error says which protection would be lost,
    /// and how to get it in troop.
    pub(crate) fn check(&mut self, block: &str, name: &str, value: &str) -> Result<(), String> {
        // These blocks only tune the event loop, and WebAssembly filters, which troop cannot configure.
        if matches!(block, "events" | "wasm") && !hint(name).1 {
            return Ok(());
        }
        // Kong pastes the value into its nginx template, so the value may contain further directives.
        let directives = match syntax::parse(&format!("{name} {value}\n;")) {
            Some(directives) if value.contains(';') || !value.contains('{') => directives,
            None if value.contains(';') => return Err("is not in the syntax of nginx".to_owned()),
            _ => vec![Directive::of_words(name, value)],
        };
        self.check_all(block, &directives, 0)
    }

    fn check_all(&mut self, block: &str, directives: &[Directive], depth: usize) -> Result<(), String> {
        for directive in directives {
            let context = Context {
                block,
                written: self.written,
            };
            match directive.name.as_str() {
                "include" => self.check_included(block, directive.first(), depth)?,
                "lua_shared_dict" => self.dictionaries.push(directive.arguments.join(" ")),
                // troop does not open an additional `server` block's port, and the other directives only define things.
                "server" | "upstream" | "map" | "geo" | "geoip2" | "split_clients" | "types" => {}
                "location" | "if" | "http" | "stream" | "events" => {
                    self.check_all(block, &directive.inner, depth)?;
                }
                _ if is_harmless(directive, &context) => {}
                name => return Err(lost(name)),
            }
        }
        Ok(())
    }

    fn check_included(&mut self, block: &str, pattern: &str, depth: usize) -> Result<(), String> {
        let unknown = |path: &str, reason: &str| {
            format!(
                "cannot tell whether {path} has a protection: {reason}; included files have no effect, so remove the setting"
            )
        };
        let pattern = match pattern.starts_with('/') {
            true => pattern.to_owned(),
            false => format!("{}/{pattern}", self.prefix.trim_end_matches('/')),
        };
        for path in self
            .matching(&pattern)
            .map_err(|reason| unknown(&pattern, &reason))?
        {
            self.files_read += 1;
            if self.files_read > INCLUDES_MAX || depth >= INCLUDE_DEPTH_MAX {
                return Err(unknown(&path, "too many files are included"));
            }
            let read = self.sources.read_file.ok_or_else(|| unknown(&path, NOT_READ))?;
            let bytes = read(&path).map_err(|reason| unknown(&path, &reason))?;
            let text = troop_text::decode_lines(&bytes);
            let text = text.map_err(|error| unknown(&path, &error.to_string()))?;
            let directives =
                syntax::parse(&text).ok_or_else(|| unknown(&path, "it is not in the syntax of nginx"))?;
            self.check_all(block, &directives, depth + 1)
                .map_err(|reason| format!("in {path}, {reason}"))?;
        }
        Ok(())
    }

    /// Expands the path of an `include` directive into file paths. Its last segment may contain one `*`.
    fn matching(&self, pattern: &str) -> Result<Vec<String>, String> {
        let (directory, name) = pattern.rsplit_once('/').unwrap_or_default();
        let Some((start, end)) = name.split_once('*') else {
            return Ok(vec![pattern.to_owned()]);
        };
        if [directory, start, end].concat().contains(['*', '?', '[']) {
            return Err("only one * in the name of a file is understood".to_owned());
        }
        let mut names = self.sources.list_files.ok_or(NOT_READ)?(&format!("{directory}/"))?;
        names.retain(|name| !name.starts_with('.') && name.starts_with(start) && name.ends_with(end));
        names.sort();
        Ok(names.iter().map(|name| format!("{directory}/{name}")).collect())
    }
}

const NOT_READ: &str = "files are not read here";

/// Searches a template for `kong start --nginx-conf` for a well-known security directive. If it finds one, returns the
/// reason why the template cannot be ignored.
///
/// Templates are copies of Kong's own, with Lua code and hundreds of directives that troop replaces. They are therefore
/// checked against a denylist rather than an allowlist, and their sections for hybrid mode are skipped.
pub fn protection_in_template(text: &str) -> Option<String> {
    let mut conditions = Vec::new();
    for (index, line) in text.lines().enumerate() {
        if let Some(code) = line.trim().strip_prefix('>').map(str::trim) {
            if code.starts_with("if") || code.starts_with("for") {
                conditions.push(code.contains("cluster") || code == "if role == \"control_plane\" then");
            } else if code.starts_with("end") {
                conditions.pop();
            }
            continue;
        }
        let code = line.split('#').next().filter(|_| !conditions.contains(&true));
        for statement in code.unwrap_or_default().split([';', '{', '}']) {
            let mut words = statement.split_whitespace();
            let (Some(name), Some(value)) = (words.next(), words.next()) else {
                continue;
            };
            if hint(name).1 && value != "off" && value != "=" && !value.starts_with("optional") {
                return Some(format!("line {}: {}", index + 1, lost(name)));
            }
        }
    }
    None
}

fn lost(directive: &str) -> String {
    let (hint, is_known) = hint(directive);
    let what = if is_known { "is" } else { "may be" };
    format!(
        "the directive {directive} {what} a protection, and troop has no nginx to run it; {hint}, and remove the directive"
    )
}

/// Returns a hint on what replaces an nginx directive in troop, and whether the directive is purely a security measure.
fn hint(directive: &str) -> (&'static str, bool) {
    match directive {
        "ssl_verify_client" | "ssl_crl" | "ssl_ocsp" => (
            "for HTTP clients of the proxy, use the plugin mtls-auth, and verify others in front of troop; the Admin API has admin_ssl_client_ca",
            true,
        ),
        "deny" => ("use a firewall, or the plugin ip-restriction for the proxy", true),
        "allow" => (hint("deny").0, false),
        "auth_basic" | "auth_basic_user_file" => (
            "use the plugin basic-auth or htpasswd-auth for the proxy, or admin_auth for the Admin API",
            true,
        ),
        "auth_request" => ("use the plugin forward-auth", true),
        "auth_jwt" => ("use the plugin jwt or openid-connect", true),
        "proxy_ssl_verify" | "grpc_ssl_verify" => {
            ("set tls_verify and ca_certificates in the services", true)
        }
        "proxy_ssl_trusted_certificate" | "grpc_ssl_trusted_certificate" => {
            (hint("proxy_ssl_verify").0, false)
        }
        "limit_req" | "limit_conn" => ("use the plugin rate-limiting, or connections_per_ip", true),
        "limit_except" => ("set methods in the routes", true),
        "modsecurity" => ("put the firewall in front of troop", true),
        "lua_ssl_trusted_certificate" => ("set trusted_certificates", false),
        "ssl_protocols" | "ssl_ciphers" | "ssl_session_tickets" => (
            "set ssl_protocols, ssl_ciphers or ssl_session_tickets, which count for all listeners",
            false,
        ),
        "client_max_body_size" => ("set client_max_body_size or admin_client_max_body_size", false),
        "add_header" | "more_set_headers" | "more_clear_headers" | "proxy_hide_header" => {
            ("use the plugin response-transformer", false)
        }
        "proxy_set_header" | "more_clear_input_headers" | "more_set_input_headers" => {
            ("use the plugin request-transformer", false)
        }
        "return" | "rewrite" => ("use the plugin request-termination or redirect", false),
        name if name.contains("_by_lua") => ("move the code into the plugin pre-function", false),
        _ => (
            "do its work with a plugin or in front of troop if you need it",
            false,
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_template_is_refused_for_protections_that_kongs_own_does_not_have() {
        let own = "events {}\nhttp {\n  include 'nginx-kong.conf';\n  # deny all;\n  auth_basic off;\n\
                   > if role == \"control_plane\" then\n> if x then\n> end\n  ssl_verify_client on;\n> end\n";
        assert_eq!(protection_in_template(own), None);
        let found = protection_in_template(&format!("{own}location /a {{ allow ::1; deny all; }}")).unwrap();
        assert!(found.starts_with("line 11: the directive deny"), "{found}");
    }
}
