//! Declares how a field decides which clients are admitted. The crate `troop-access` compares two versions of a
//! configuration by these declarations.

use crate::record::Record;
use serde_json::Value;

#[derive(Clone, Copy, Debug)]
pub enum Access {
    /// The value has no influence on which clients are admitted.
    Neutral,
    /// Whoever knows the value can be admitted, as with a password or the key that signs a session. That holds while the
    /// record which has the field satisfies the condition. Other masked values, such as a script or the password of a
    /// database, admit no client.
    Credential(fn(&Record) -> bool),
    /// The field lists the clients that are admitted. If the list is empty, it admits everybody.
    AllowList(Entries),
    /// The field lists the clients, issuers or CAs that are trusted. If the list is empty, it admits nobody.
    TrustList(Entries),
    /// The field lists the clients that are refused.
    DenyList(Entries),
    /// A request must fit one entry of the list, such as a scope or an origin. If the list is empty, every request fits.
    Alternatives(Entries),
    /// Each entry of the list, or the value `true`, accepts one more way to present a valid credential.
    Accepts,
    /// Any other value may admit other clients, which still need a valid credential. An example is the name of a claim.
    Selects,
    /// A greater number admits more requests. Null and zero lift the limit if `can_be_lifted` is set.
    Maximum { can_be_lifted: bool },
    /// The field sets how strict a check is. Its values are listed with the strictest first, and without quotes.
    Strictness(&'static [&'static str]),
    /// Like [`Access::Strictness`], for a check without which a client needs no genuine credential.
    Verification(&'static [&'static str]),
    /// Each entry of the list, or the text, is a check that every request must pass.
    Requirement,
    /// The text exempts some requests from a check.
    Exemption,
    /// The text names the consumer as which clients without a valid credential are admitted.
    Anonymous,
    /// The plugin itself exposes something while its configuration satisfies the condition. The text continues the
    /// sentence "route A would".
    Exposes(fn(&Record) -> bool, &'static str),
    /// Two values cannot be compared, as with a schema or the address of a server that decides.
    Opaque,
}

/// What the entries of a list are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Entries {
    Names,
    /// The groups of consumers or of tokens.
    Groups,
    /// IP addresses and networks.
    Addresses,
    /// Origins of web pages, each of which may be a regular expression.
    Origins,
    /// Regular expressions that may match anywhere in a text.
    Patterns,
}

impl Access {
    /// A check that is made while the field is true.
    pub const CHECKS: Access = Access::Strictness(&["true", "false"]);
    /// A check that is skipped while the field is true.
    pub const SKIPS: Access = Access::Strictness(&["false", "true"]);
    pub const MAXIMUM: Access = Access::Maximum { can_be_lifted: false };
    pub const OPTIONAL_MAXIMUM: Access = Access::Maximum { can_be_lifted: true };
}

/// What one field of an entity or of a plugin's `config` declares about access. The declaration covers all that is nested in the field.
#[derive(Clone, Debug)]
pub struct AccessRule {
    pub field: &'static str,
    /// The declaration, or `None` if the field has none.
    pub access: Option<Access>,
    /// The value that applies while the field is null.
    pub default: Value,
    /// Whether the value may contain a secret.
    pub is_masked: bool,
}
