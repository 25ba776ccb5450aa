//! The lines of an htpasswd file: `NAME:HASH`, optionally followed by `:COMMENT`. Of two lines with one name the first
//! counts, as in nginx. An error names the line and quotes nothing of it.

use super::crypt::PasswordHash;
use std::{collections::HashMap, sync::Arc};

pub(super) struct Users(HashMap<String, Arc<User>>);

pub(super) struct User {
    /// As written. It is part of the key under which a password is remembered, so a changed one applies at once.
    pub written: String,
    pub hash: PasswordHash,
}

impl Users {
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut users = HashMap::new();
        for (number, line) in (1..).zip(text.lines().map(str::trim_end)) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let mut parts = line.split(':');
            let (Some(name), Some(written)) = (parts.next().filter(|name| !name.is_empty()), parts.next())
            else {
                return Err(format!("line {number} is not NAME:HASH"));
            };
            let hash = PasswordHash::parse(written).map_err(|reason| format!("line {number}: {reason}"))?;
            let written = written.to_owned();
            users
                .entry(name.to_owned())
                .or_insert(Arc::new(User { written, hash }));
        }
        Ok(Users(users))
    }

    pub fn get(&self, name: &str) -> Option<&Arc<User>> {
        self.0.get(name)
    }
}
