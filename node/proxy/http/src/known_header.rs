//! The headers that the gateway itself interprets. They are classified once when a head is parsed, so that later code
//! compares one byte instead of a name.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KnownHeader {
    // These headers are hop-by-hop or written by the gateway itself, so they are not forwarded as received.
    Host,
    Connection,
    KeepAlive,
    ProxyConnection,
    Proxy,
    Te,
    Trailer,
    TransferEncoding,
    ContentLength,
    Upgrade,
    Http2Settings,
    Expect,
    Via,
    XRealIp,
    XForwardedFor,
    XForwardedProto,
    XForwardedHost,
    XForwardedPort,
    XForwardedPath,
    XForwardedPrefix,
    XKongRequestId,
    /// An alternative spelling of a header that the gateway or a plugin sets, such as `X_Real_IP`. An upstream that
    /// treats `_` or `.` like `-`, as CGI and PHP do, would mistake it for the trusted header. Kong: other names with
    /// underscores are forwarded.
    Alias,
    // The headers from here on are forwarded.
    Authorization,
    ContentEncoding,
    ContentType,
    Date,
    Origin,
    SecFetchMode,
    Server,
    SetCookie,
    XKongProxyLatency,
    XKongResponseLatency,
    XKongUpstreamLatency,
    XKongUpstreamStatus,
    /// One of the headers in which bundled plugins tell the upstream who the client is.
    Identity,
    /// Another name of that family, such as `X-Consumer-Tier`, which custom plugins use in the same way.
    IdentityFamily,
    /// A name with punctuation other than `-`. An upstream may treat it like the name with `-` in those places.
    OtherSpelling,
    Other,
}
use KnownHeader::*;

/// The recognized header names, in lower case. A name that is found here needs no validation of its characters, so
/// other frequent names are listed too.
const NAMES: &[(&str, KnownHeader)] = &[
    ("host", Host),
    ("connection", Connection),
    ("keep-alive", KeepAlive),
    ("proxy-connection", ProxyConnection),
    ("proxy", Proxy),
    ("te", Te),
    ("trailer", Trailer),
    ("transfer-encoding", TransferEncoding),
    ("content-length", ContentLength),
    ("upgrade", Upgrade),
    ("http2-settings", Http2Settings),
    ("expect", Expect),
    ("via", Via),
    ("x-real-ip", XRealIp),
    ("x-forwarded-for", XForwardedFor),
    ("x-forwarded-proto", XForwardedProto),
    ("x-forwarded-host", XForwardedHost),
    ("x-forwarded-port", XForwardedPort),
    ("x-forwarded-path", XForwardedPath),
    ("x-forwarded-prefix", XForwardedPrefix),
    ("x-kong-request-id", XKongRequestId),
    ("authorization", Authorization),
    ("content-encoding", ContentEncoding),
    ("content-type", ContentType),
    ("date", Date),
    ("origin", Origin),
    ("sec-fetch-mode", SecFetchMode),
    ("server", Server),
    ("set-cookie", SetCookie),
    ("x-kong-proxy-latency", XKongProxyLatency),
    ("x-kong-response-latency", XKongResponseLatency),
    ("x-kong-upstream-latency", XKongUpstreamLatency),
    ("x-kong-upstream-status", XKongUpstreamStatus),
    ("accept", Other),
    ("accept-encoding", Other),
    ("accept-language", Other),
    ("accept-ranges", Other),
    ("apikey", Other),
    ("cache-control", Other),
    ("cookie", Other),
    ("etag", Other),
    ("last-modified", Other),
    ("priority", Other),
    ("ratelimit-limit", Other),
    ("ratelimit-remaining", Other),
    ("ratelimit-reset", Other),
    ("referer", Other),
    ("sec-fetch-dest", Other),
    ("sec-fetch-site", Other),
    ("user-agent", Other),
    ("vary", Other),
    ("x-anonymous-consumer", Identity),
    ("x-authenticated-groups", Identity),
    ("x-authenticated-scope", Identity),
    ("x-authenticated-userid", Identity),
    ("x-consumer-custom-id", Identity),
    ("x-consumer-groups", Identity),
    ("x-consumer-id", Identity),
    ("x-consumer-username", Identity),
    ("x-credential-identifier", Identity),
    ("x-ratelimit-limit-hour", Other),
    ("x-ratelimit-limit-minute", Other),
    ("x-ratelimit-limit-second", Other),
];

impl KnownHeader {
    /// The length of the longest name in [`NAMES`].
    pub const NAME_MAX_BYTES: usize = 24;

    /// Classifies a valid header name, ignoring case.
    #[inline]
    pub fn of(name: &[u8]) -> KnownHeader {
        KnownHeader::parse(name).unwrap_or(Other)
    }

    /// Classifies a header name, or returns `None` if it is invalid. `name` must not contain control characters.
    #[inline(always)]
    pub fn parse(name: &[u8]) -> Option<KnownHeader> {
        let words = words(name);
        let slot = &SLOTS[slot_of(words, MULTIPLIER)];
        let difference = (slot.words[0] ^ words[0]) | (slot.words[1] ^ words[1]) | (slot.words[2] ^ words[2]);
        if difference == 0 && slot.length == name.len() {
            return Some(slot.known);
        }
        KnownHeader::parse_other(name)
    }

    #[inline(never)]
    fn parse_other(name: &[u8]) -> Option<KnownHeader> {
        match name
            .iter()
            .fold(0, |kinds, byte| kinds | KINDS[usize::from(*byte)])
        {
            USUAL if matches!(name, [_, b'-', _, _, _, _, _, _, _, _, ..]) && is_of_identity_family(name) => {
                Some(IdentityFamily)
            }
            USUAL => Some(Other),
            WITH_MARK => Some(if is_alias(name) { Alias } else { OtherSpelling }),
            _ => None,
        }
    }

    /// Whether the header is hop-by-hop, is written by the gateway itself, or could be mistaken for such a header.
    #[inline]
    pub fn is_gateway_header(self) -> bool {
        self <= Alias
    }

    /// Whether all headers of this kind have the same name.
    pub fn has_one_name(self) -> bool {
        self < Identity && self != Alias
    }
}

/// A slot in the perfect hash table of [`NAMES`].
#[derive(Clone, Copy)]
struct Slot {
    words: [u64; 3],
    length: usize,
    known: KnownHeader,
}

/// The number of slots, which is large enough that a collision-free multiplier is found quickly.
const SLOTS_COUNT: usize = 512;

static SLOTS: [Slot; SLOTS_COUNT] = {
    let mut slots = [Slot {
        words: [0; 3],
        length: 0,
        known: Other,
    }; SLOTS_COUNT];
    let mut at = 0;
    while at < NAMES.len() {
        let (name, known) = NAMES[at];
        let words = words(name.as_bytes());
        assert!(
            name.len() <= KnownHeader::NAME_MAX_BYTES,
            "`words` compares 24 bytes"
        );
        slots[slot_of(words, MULTIPLIER)] = Slot {
            words,
            length: name.len(),
            known,
        };
        at += 1;
    }
    slots
};

/// A hash multiplier with which no two names share a slot. It is found at compile time.
const MULTIPLIER: u64 = {
    let mut multiplier = 0x9e37_79b9_7f4a_7c15;
    while !is_collision_free(multiplier) {
        multiplier = multiplier.wrapping_mul(0x5851_f42d_4c95_7f2d) | 1;
    }
    multiplier
};

const fn is_collision_free(multiplier: u64) -> bool {
    let mut taken = [false; SLOTS_COUNT];
    let mut at = 0;
    while at < NAMES.len() {
        let slot = slot_of(words(NAMES[at].0.as_bytes()), multiplier);
        if taken[slot] {
            return false;
        }
        taken[slot] = true;
        at += 1;
    }
    true
}

#[inline(always)]
const fn slot_of(words: [u64; 3], multiplier: u64) -> usize {
    ((words[0] ^ words[1].rotate_left(29)).wrapping_mul(multiplier) >> (u64::BITS - SLOTS_COUNT.ilog2()))
        as usize
}

/// Packs the first, last and middle bytes of a name into three words, with the lower-case bit set in every byte. This
/// covers a whole name of up to 24 bytes.
#[inline(always)]
const fn words(name: &[u8]) -> [u64; 3] {
    let [first, last, middle] = words_as_written(name);
    [
        first | LOWER_CASE_BITS,
        last | LOWER_CASE_BITS,
        middle | LOWER_CASE_BITS,
    ]
}

const ONES: u64 = 0x0101_0101_0101_0101;

/// A mask with the ASCII lower-case bit (0x20) set in each byte.
const LOWER_CASE_BITS: u64 = ONES * 0x20;

#[inline(always)]
const fn words_as_written(name: &[u8]) -> [u64; 3] {
    let (first, last, middle) = if let (Some(first), Some(last)) = (name.first_chunk(), name.last_chunk()) {
        let middle = if name.len() > 16
            && let Some(middle) = name.split_at(8).1.first_chunk()
        {
            u64::from_le_bytes(*middle)
        } else {
            0
        };
        (u64::from_le_bytes(*first), u64::from_le_bytes(*last), middle)
    } else if let (Some(first), Some(last)) = (name.first_chunk(), name.last_chunk()) {
        (
            u32::from_le_bytes(*first) as u64,
            u32::from_le_bytes(*last) as u64,
            0,
        )
    } else {
        match name {
            [] => (0, 0, 0),
            [a] => (*a as u64, 0, 0),
            [a, b] => (*a as u64, *b as u64, 0),
            [a, b, c, ..] => (*a as u64, *b as u64 | (*c as u64) << 8, 0),
        }
    };
    [first, last, middle]
}

const USUAL: u8 = 1;
/// The class of a name that contains punctuation other than `-`.
const WITH_MARK: u8 = 3;

/// Maps each byte to the class that it gives a header name: [`USUAL`], [`WITH_MARK`] or invalid.
static KINDS: [u8; 256] = {
    let mut kinds = [7; 256];
    let mut byte = 0;
    while byte < 128 {
        let char = byte as u8;
        let is_mark = matches!(
            char,
            b'!' | b'#' | b'$' | b'%' | b'&' | b'\'' | b'*' | b'+' | b'_' | b'.' | b'^' | b'`' | b'|' | b'~'
        );
        if char.is_ascii_alphanumeric() || char == b'-' {
            kinds[byte] = USUAL;
        } else if is_mark {
            kinds[byte] = WITH_MARK;
        }
        byte += 1;
    }
    kinds
};

/// Whether two names are equal, ignoring case.
#[inline(never)]
pub fn is_same_name(a: &[u8], b: &[u8]) -> bool {
    if a.len() != b.len() || a.len() > KnownHeader::NAME_MAX_BYTES {
        return a.eq_ignore_ascii_case(b);
    }
    let (a, b) = (words_as_written(a), words_as_written(b));
    is_same_word(a[0], b[0]) && is_same_word(a[1], b[1]) && is_same_word(a[2], b[2])
}

/// Whether eight bytes differ only in the case of letters.
#[inline(always)]
fn is_same_word(a: u64, b: u64) -> bool {
    if a == b {
        return true;
    }
    // Clearing the high bits keeps the sums from carrying into the next byte. Each sum then sets a byte's high bit if
    // the byte is at or above a threshold.
    let small = (a | LOWER_CASE_BITS) & (ONES * 0x7f);
    let from_a = small + ONES * u64::from(0x80 - b'a');
    let after_z = small + ONES * u64::from(0x7f - b'z');
    let letters = from_a & !after_z & !a & (ONES << 7);
    (a ^ b) & !(letters >> 2) == 0
}

#[cold]
fn is_alias(name: &[u8]) -> bool {
    let folded = folded(name);
    is_of_identity_family(&folded) || KnownHeader::of(&folded).is_gateway_header()
}

/// Returns the name in lower case, with every punctuation character replaced by `-`.
pub(crate) fn folded(name: &[u8]) -> Vec<u8> {
    let fold = |byte: &u8| {
        if byte.is_ascii_alphanumeric() {
            byte.to_ascii_lowercase()
        } else {
            b'-'
        }
    };
    name.iter().map(fold).collect()
}

/// Whether `name` is one of the headers in which plugins tell the upstream who the client is. `name` must be in lower
/// case.
pub(crate) fn is_identity_header(name: &[u8]) -> bool {
    is_of_identity_family(name) || matches!(name, b"x-access-token" | b"x-id-token")
}

/// Whether only the gateway or a trusted proxy may send this header to a service. `X-Access-Token` and `X-Id-Token` are not
/// of this family, because many services read their own tokens from them.
fn is_of_identity_family(name: &[u8]) -> bool {
    let starts_with = |prefix: &[u8]| {
        name.get(..prefix.len())
            .is_some_and(|start| start.eq_ignore_ascii_case(prefix))
    };
    match name.get(2).map(u8::to_ascii_lowercase) {
        Some(b'c') => starts_with(b"x-consumer-") || starts_with(b"x-credential-"),
        Some(b'a') => starts_with(b"x-authenticated-") || name.eq_ignore_ascii_case(b"x-anonymous-consumer"),
        Some(b'u') => name.eq_ignore_ascii_case(b"x-userinfo"),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_recognised_in_any_case() {
        for (name, known) in [
            ("host", Host),
            ("HOST", Host),
            ("Content-Length", ContentLength),
            ("Http2-Settings", Http2Settings),
            ("X-Forwarded-Port", XForwardedPort),
            ("Date", Date),
            ("Accept", Other),
            ("X-Consumer-Tier", IdentityFamily),
            ("X-Credential-Username", IdentityFamily),
            ("X-Userinfo", IdentityFamily),
            ("X-Access-Token", Other),
            ("vxa", Other),
            ("x-kong-uxxxxxxx-latency", Other),
            ("", Other),
        ] {
            assert_eq!(KnownHeader::of(name.as_bytes()), known, "{name}");
        }
    }

    #[test]
    fn underscores_do_not_hide_a_gateway_header() {
        for name in [
            "x_forwarded_for",
            "Transfer_Encoding",
            "x-consumer_username",
            "X_Credential_Identifier",
            "x_anonymous_consumer",
            "X_Authenticated_Userid",
            "x_userinfo",
            "x_consumer_token",
            "X.Consumer.ID",
            "x~forwarded~for",
        ] {
            assert_eq!(KnownHeader::of(name.as_bytes()), Alias, "{name}");
        }
        for name in ["x_own", "x_access_token"] {
            assert_eq!(KnownHeader::of(name.as_bytes()), OtherSpelling, "{name}");
        }
    }

    #[test]
    fn names_are_the_same_if_they_differ_in_the_case_of_letters_only() {
        for length in 1..=26 {
            for at in 0..length {
                for byte in 0..=u8::MAX {
                    for other in [byte, byte ^ 0x20, byte ^ 0x80, byte ^ 1] {
                        let (mut a, mut b) = ([b'z'; 26], [b'Z'; 26]);
                        (a[at], b[at]) = (byte, other);
                        let is_same = is_same_name(&a[..length], &b[..length]);
                        assert_eq!(is_same, byte.eq_ignore_ascii_case(&other), "{length} {at} {byte}");
                    }
                }
            }
        }
        assert!(!is_same_name(b"aa", b"aaa"));
    }

    #[test]
    fn every_name_has_its_own_slot() {
        for (name, known) in NAMES {
            let upper_case = name.to_uppercase();
            assert_eq!(KnownHeader::parse(upper_case.as_bytes()), Some(*known), "{name}");
            let names = NAMES.iter().filter(|(_, other)| other == known).count();
            assert_eq!(known.has_one_name(), names == 1, "{name}");
        }
    }

    #[test]
    fn invalid_names_are_no_headers() {
        for name in ["", " ", "a b", "content length", "host:", "a(b)", "caf\u{e9}"] {
            assert_eq!(KnownHeader::parse(name.as_bytes()), None, "{name}");
        }
    }

    #[test]
    fn gateway_headers_are_not_forwarded() {
        for (name, is_gateway_header) in [
            ("connection", true),
            ("x-kong-request-id", true),
            ("x_real_ip", true),
            ("content-type", false),
            ("authorization", false),
        ] {
            assert_eq!(
                KnownHeader::of(name.as_bytes()).is_gateway_header(),
                is_gateway_header,
                "{name}"
            );
        }
    }
}
