//! Parses the lines of an htpasswd file: `NAME:HASH`, optionally followed by `:COMMENT`. If two lines have the same
//! name, the first is used, as in nginx. An error gives the line number and never quotes the line.

use super::crypt::PasswordHash;
use std::{collections::HashMap, sync::Arc};

pub(super) struct Users(HashMap<String, Arc<User>>);

pub(super) struct User {
    /// The hash as it is written in the file. It is part of the key in the cache of verified passwords, so a changed
    /// hash takes effect immediately.
    pub hash_text: String,
    pub hash: PasswordHash,
}

impl Users {
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut users = HashMap::new();
        for (number, line) in (1..).zip(text.lines().map(str::trim_end)) {
            // Files that were joined may each have brought a byte order mark.
            let line = troop_text::without_bom(line);
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let mut parts = line.split(':');
            let (Some(name), Some(hash_text)) = (parts.next().filter(|name| !name.is_empty()), parts.next())
            else {
                return Err(format!("line {number} is not NAME:HASH"));
            };
            let hash = PasswordHash::parse(hash_text).map_err(|reason| format!("line {number}: {reason}"))?;
            let hash_text = hash_text.to_owned();
            users
                .entry(name.to_owned())
                .or_insert(Arc::new(User { hash_text, hash }));
        }
        Ok(Users(users))
    }

    pub fn get(&self, name: &str) -> Option<&Arc<User>> {
        self.0.get(name)
    }
}
