//! The callers, and the requests that they send.
//!
//! Every list of addresses or groups in a configuration names [`Caller::Admin`], who can therefore fetch whatever anybody can.
//! No list names the address of [`Caller::Stranger`] or a group of [`Caller::Customer`].

use base64::{Engine as _, engine::general_purpose::STANDARD};
use std::{fmt, net::Ipv4Addr};
use troop_tests::wire::Request;

pub const ADMIN_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 3);
pub const OFFICE_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
pub const PASSWORD: &str = "password";

/// The hosts that routes match on. A request without a host of this list has a host that no route names.
pub const HOSTS: [&str; 2] = ["a.test", "b.test"];
/// Routes match on this header, `route-by-header` selects by it, and it triggers `request-termination`.
pub const ALTERNATIVE: (&str, &str) = ("X-Alt", "1");
pub const CANARY: (&str, &str) = ("X-Canary", "always");

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Caller {
    Stranger,
    /// A stranger at an address that some lists allow.
    Office,
    /// A consumer with a key and without a group.
    Customer,
    /// A consumer with a key, in the group `guests`. Changes give and take the key, and the membership in `staff`.
    Guest,
    /// A consumer with a key, in the group `staff`.
    Staff,
    /// A consumer with a password and without a group.
    Partner,
    /// A consumer with a key and a password, in the group `admins`, at an address that every list allows.
    Admin,
    /// A stranger with a key that belongs to nobody.
    WrongKey,
}

impl Caller {
    /// The callers who have more privileges than a stranger, and fewer than the admin.
    pub const BETWEEN: [Caller; 5] = [
        Caller::Office,
        Caller::Customer,
        Caller::Guest,
        Caller::Staff,
        Caller::Partner,
    ];

    pub fn address(self) -> Ipv4Addr {
        match self {
            Caller::Office => OFFICE_ADDRESS,
            Caller::Admin => ADMIN_ADDRESS,
            _ => Ipv4Addr::LOCALHOST,
        }
    }

    /// Returns the callers who differ from this caller only in something that a change can name: an address, a group or a key.
    pub fn unnamed_peers(self) -> &'static [Caller] {
        match self {
            Caller::Office => &[Caller::Stranger],
            Caller::Staff => &[Caller::Customer],
            Caller::Guest => &[Caller::Customer, Caller::WrongKey],
            _ => &[],
        }
    }

    /// Returns the addresses and groups by which a list can name this caller.
    pub fn names(self) -> Vec<String> {
        match self {
            Caller::Office => vec![OFFICE_ADDRESS.to_string()],
            Caller::Staff => vec!["staff".to_owned()],
            Caller::Guest => vec!["guests".to_owned(), "staff".to_owned()],
            _ => Vec::new(),
        }
    }

    fn credentials(self, guest_key: &str) -> Vec<(&'static str, String)> {
        let key = |key: &str| ("apikey", key.to_owned());
        let password = |name: &str| {
            let pair = STANDARD.encode(format!("{name}:{PASSWORD}"));
            ("Authorization", format!("Basic {pair}"))
        };
        match self {
            Caller::Stranger | Caller::Office => Vec::new(),
            Caller::Customer => vec![key("customer")],
            Caller::Guest => vec![key(guest_key)],
            Caller::Staff => vec![key("staff")],
            Caller::Partner => vec![password("partner")],
            Caller::Admin => vec![key("admin"), password("admin")],
            Caller::WrongKey => vec![key("wrong")],
        }
    }
}

/// The parts of a request that every caller is free to choose.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Call {
    pub method: &'static str,
    pub path: String,
    pub host: Option<&'static str>,
    pub headers: Vec<(&'static str, &'static str)>,
}

impl Call {
    pub fn to_request(&self, caller: Caller, guest_key: &str) -> Request {
        let mut request = Request::new(self.method, &self.path)
            .header("Host", self.host())
            .header("Kong-Debug", "1");
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        for (name, value) in caller.credentials(guest_key) {
            request = request.header(name, &value);
        }
        request
    }

    fn host(&self) -> &str {
        self.host.unwrap_or("other.example")
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} http://{}{}", self.method, self.host(), self.path)?;
        self.headers
            .iter()
            .try_for_each(|(name, value)| write!(f, " ({name}: {value})"))
    }
}
