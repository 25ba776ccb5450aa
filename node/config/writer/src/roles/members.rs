//! The users of an identity provider who get a role, by their groups and their verified addresses.
//!
//! They are stored beside the role and not in it, so that the built-in roles can have members too.

use crate::roles::role::{ROWS_PER_READ, names};
use serde::{Deserialize, Serialize};
use troop_schema::Record;
use troop_store::{Key, Op, ReadView, ViewError, scan_all};

/// The longest group or address. It is enough for the distinguished name of a group in a directory.
const NAME_MAX_BYTES: usize = 512;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Members {
    pub groups: Vec<String>,
    pub emails: Vec<String>,
}

impl Members {
    /// Takes the members out of the request body for a role. The error names the invalid field.
    pub fn take(body: &mut Record) -> Result<Self, String> {
        let mut take = |field: &str| {
            let listed = names(body, field, NAME_MAX_BYTES);
            body.remove(field);
            listed.map(Option::unwrap_or_default)
        };
        let members = Members {
            groups: take("groups")?,
            emails: take("emails")?,
        };
        let is_address = |text: &str| {
            text.split_once('@')
                .is_some_and(|(user, host)| !user.is_empty() && !host.is_empty())
        };
        match members
            .emails
            .iter()
            .find(|text| !is_address(text) || text.contains('*'))
        {
            Some(text) => Err(format!("emails: expected whole addresses, got {text:?}")),
            None => Ok(members),
        }
    }

    pub fn of(view: &dyn ReadView, role: &str) -> Result<Self, ViewError> {
        let row = view.get(&key(role))?;
        Ok(row
            .and_then(|row| serde_json::from_slice(&row.value).ok())
            .unwrap_or_default())
    }

    /// Returns the operation that makes these the members of the role.
    pub fn put(&self, role: &str) -> Op {
        let key = key(role);
        if *self == Members::default() {
            return Op::Delete { key };
        }
        let value = serde_json::to_vec(self).expect("invariant: texts can be written as JSON");
        Op::Put {
            key,
            value: value.into(),
        }
    }

    /// Returns the names of the roles that list one of the groups, or the address.
    pub fn roles_of(
        view: &dyn ReadView,
        groups: &[String],
        email: Option<&str>,
    ) -> Result<Vec<String>, ViewError> {
        let (prefix, mut found) = (key(""), Vec::new());
        for row in scan_all(view, &prefix, ROWS_PER_READ) {
            let (key, row) = row?;
            let members: Members = serde_json::from_slice(&row.value).unwrap_or_default();
            let has_address = |listed: &String| email.is_some_and(|own| own.eq_ignore_ascii_case(listed));
            if members.groups.iter().any(|group| groups.contains(group))
                || members.emails.iter().any(has_address)
            {
                found.push(
                    String::from_utf8_lossy(key.strip_prefix(&prefix).unwrap_or_default()).into_owned(),
                );
            }
        }
        Ok(found)
    }
}

fn key(role: &str) -> Key {
    Key::system("role-members", role.as_bytes())
}
