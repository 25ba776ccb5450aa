//! Generates spellings of the servers' hosts and paths. It does not know which server accepts which.

use super::servers::{HOSTS, PATHS};
use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom as _};

const HOST_ENDS: [&str; 8] = [".", "..", ":", ":80", ".:80", ".:", ":080", "%2e"];
const SLASHES: [&str; 12] = [
    "%2F", "%2f", "//", "/./", "/%2F", "%2F.%2F", "\\", "%5C", "/\\", ";x/", "/%2e/", "%252F",
];
const PARENTS: [&str; 6] = ["..", "..", "%2e%2e", ".%2E", "..;", "%252e%252e"];
const DETOURS: [&str; 5] = ["/public", "/public/x", "/x", "/public/", "//x"];
const PATH_ENDS: [&str; 8] = ["/", "/.", "%2F", "%2F.", ";x", "#x", "?x", "/x/.."];

/// Returns a host and a request target, of which either may be plain.
pub fn any(random: &mut StdRng) -> (String, String) {
    let mut host = pick(random, &HOSTS).to_owned();
    if random.random_bool(0.3) {
        host = with_odd_letters(random, &host, 0.03) + pick(random, &HOST_ENDS);
    }
    let mut path = pick(random, &PATHS).to_owned();
    if random.random_bool(0.3) {
        path = with_odd_letters(random, &path, 0.15);
    }
    if random.random_bool(0.4) {
        path = detour(random) + &path;
    }
    if random.random_bool(0.6) {
        path = with_odd_slashes(random, &path);
    }
    if random.random_bool(0.2) {
        path += pick(random, &PATH_ENDS);
    }
    (host, path)
}

fn pick(random: &mut StdRng, texts: &[&'static str]) -> &'static str {
    texts.choose(random).expect("a text")
}

/// Returns a path that goes down and, usually, up again.
fn detour(random: &mut StdRng) -> String {
    let down = pick(random, &DETOURS);
    let depth = down.split('/').filter(|segment| !segment.is_empty()).count();
    let ups = if random.random_bool(0.8) { depth } else { 0 };
    // Without a slash, the parent segment begins only where a route strips its path.
    let first_slash = if random.random_bool(0.9) { "/" } else { "" };
    let parents: Vec<&str> = (0..ups).map(|_| pick(random, &PARENTS)).collect();
    match parents.join("/") {
        up if up.is_empty() => down.to_owned(),
        up => format!("{down}{first_slash}{up}"),
    }
}

fn with_odd_letters(random: &mut StdRng, text: &str, share: f64) -> String {
    let spell = |letter: char| match letter {
        '/' => letter.to_string(),
        _ if random.random_bool(share) => format!("%{:02x}", letter as u8),
        _ if random.random_bool(share) => letter.to_ascii_uppercase().to_string(),
        _ => letter.to_string(),
    };
    text.chars().map(spell).collect()
}

fn with_odd_slashes(random: &mut StdRng, path: &str) -> String {
    let mut spelled = String::new();
    for segment in path.split('/').skip(1) {
        let slash = if random.random_bool(0.4) {
            pick(random, &SLASHES)
        } else {
            "/"
        };
        if spelled.is_empty() && !slash.starts_with('/') {
            spelled.push('/');
        }
        spelled.extend([slash, segment]);
    }
    spelled
}
