//! Host names for which no public CA issues certificates.

/// Local CAs are constrained to these, so one that exists cannot sign for a domain that is added here.
pub const LOCAL_DOMAINS: [&str; 6] = ["localhost", "test", "local", "internal", "lan", "home.arpa"];

/// `name` is in lower case.
pub fn is_local(name: &str) -> bool {
    let mut starts = LOCAL_DOMAINS
        .iter()
        .filter_map(|domain| name.strip_suffix(*domain));
    starts.any(|start| start.is_empty() || start.ends_with('.'))
}
