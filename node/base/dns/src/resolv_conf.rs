//! Reads the system's DNS settings from `resolv.conf`. Unknown or invalid entries are skipped, as in the C library, so
//! that one unknown option cannot break all name resolution.

use hickory_resolver::{
    config::{ResolverConfig, ResolverOpts},
    net::NetError,
    proto::rr::Name,
    system_conf::parse_resolv_conf,
};

/// Parses the content of `resolv.conf`. A file without name servers is an error only if `needs_servers` is true. If it
/// is false, the result's last name server is the local one, which the C library asks if the file names none.
pub(crate) fn parse(text: &str, needs_servers: bool) -> Result<(ResolverConfig, ResolverOpts), NetError> {
    let mut lines: String = text.lines().map(valid_part).collect();
    if !needs_servers {
        lines.push_str("nameserver 127.0.0.1\n");
    }
    let (config, mut options) = parse_resolv_conf(lines)?;
    if options.timeout.is_zero() {
        // With a timeout of zero, no server could ever answer in time.
        options.timeout = ResolverOpts::default().timeout;
    }
    Ok((config, options))
}

/// Rewrites a line so that an invalid value in it does not affect the other values.
fn valid_part(line: &str) -> String {
    let line = line.split(['#', ';']).next().unwrap_or_default();
    let mut words = line.split_whitespace();
    let keyword = words.next().unwrap_or_default();
    match keyword {
        "nameserver" => words
            .take(1)
            .map(|address| format!("nameserver {address}\n"))
            .collect(),
        // Put each option on a separate line, because the parser skips the rest of a line after an error.
        "options" => words.map(|option| format!("options {option}\n")).collect(),
        "domain" | "search" => {
            let words = words.take(if keyword == "domain" { 1 } else { usize::MAX });
            let names: Vec<&str> = words
                .filter(|name| Name::from_str_relaxed(name).is_ok())
                .collect();
            if names.is_empty() {
                String::new()
            } else {
                format!("{keyword} {}\n", names.join(" "))
            }
        }
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn check(text: &str, servers: &[&str], search: &[&str]) -> ResolverOpts {
        let (config, options) = parse(text, true).expect("a name server");
        let found: Vec<String> = config
            .name_servers()
            .iter()
            .map(|server| server.ip.to_string())
            .collect();
        assert_eq!(found, servers, "{text}");
        let found: Vec<String> = config.search().iter().map(ToString::to_string).collect();
        assert_eq!(found, search, "{text}");
        options
    }

    #[test]
    fn what_is_unknown_or_invalid_costs_only_itself() {
        let text = "; made by hand\nsortlist x\nnameserver 10.0.0.1 # the first\nnameserver ns.test\nnameserver 10.0.0.2 x\n\
                    search a.test .. b.test\noptions retrans:1 ndots:5 ndots:x rotate attempts:3\nport 53\n";
        let options = check(text, &["10.0.0.1", "10.0.0.2"], &["a.test", "b.test"]);
        assert_eq!((options.ndots, options.attempts), (5, 3));
    }

    #[test]
    fn queries_have_time_even_if_the_file_gives_them_none() {
        for (seconds, expected) in [(0, 5), (1, 1), (7, 7)] {
            let text = format!("nameserver ::1\noptions timeout:{seconds}");
            let options = check(&text, &["::1"], &[]);
            assert_eq!(options.timeout, Duration::from_secs(expected));
        }
    }

    #[test]
    fn a_file_without_name_servers_is_an_error() {
        for text in ["", "search a.test", "nameserver x"] {
            assert!(parse(text, true).is_err(), "{text}");
        }
    }

    #[test]
    fn search_domains_count_without_name_servers_if_those_are_set_elsewhere() {
        let (config, options) = parse("search a.test b.test\noptions ndots:3", false).expect("a valid file");
        let domains: Vec<String> = config.search().iter().map(ToString::to_string).collect();
        assert_eq!(domains, ["a.test", "b.test"]);
        assert_eq!(options.ndots, 3);
    }
}
