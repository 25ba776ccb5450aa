//! The language in which routes are written (`router_flavor`).
//! It is a setting of each node, not part of the replicated configuration. Nodes that differ in it route
//! requests differently and refuse each other's routes, so all nodes of a cluster should have the same value;
//! the program warns if they do not.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Flavor {
    /// Routes match by fields: hosts, paths, methods, headers, SNIs.
    #[default]
    TraditionalCompatible,
    /// Routes match by fields, with the order and the special cases of Kong before 3.0.
    Traditional,
    /// Routes match by fields or by an expression.
    Expressions,
}

impl Flavor {
    /// The regex of a path as it is compiled. Kong: only `traditional` anchors every branch of `a|b`.
    pub fn anchored(self, pattern: &str) -> String {
        match self {
            Flavor::TraditionalCompatible | Flavor::Expressions => format!("^{pattern}"),
            Flavor::Traditional => format!("^(?:{pattern})"),
        }
    }

    pub const ALL: [Flavor; 3] = [
        Flavor::TraditionalCompatible,
        Flavor::Traditional,
        Flavor::Expressions,
    ];

    /// The value of the setting.
    pub const fn as_str(self) -> &'static str {
        match self {
            Flavor::TraditionalCompatible => "traditional_compatible",
            Flavor::Traditional => "traditional",
            Flavor::Expressions => "expressions",
        }
    }
}
