//! RBAC roles. `admin` may do everything, and `read-only` sees everything except secrets. Custom roles are stored in
//! the cluster and apply only to entities: they define which entities are visible, whether those may be changed, and
//! whether secrets are shown. A stored role with a field that this version does not know grants no permissions, because
//! that field may be a restriction.

use crate::{error::ChangeError, roles::claims};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::sync::{Arc, LazyLock};
use troop_schema::Record;
use troop_store::{Guard, Key, ReadView, ViewError, scan_all};

pub const ADMIN: &str = "admin";
pub(crate) const READ_ONLY: &str = "read-only";
/// The built-in roles, which always exist and cannot be changed.
pub const BUILT_IN_ROLES: [&str; 2] = [ADMIN, READ_ONLY];
const STORED_VERSION: u8 = 1;
/// The maximum length of each list in a role, such as its tags, services or plugins. Every item is compared with every
/// entity that is read.
const NAMES_MAX: usize = 100;
/// The maximum length of a role's name, and of each name in a role's lists.
const NAME_MAX_BYTES: usize = 128;
/// The maximum length of a host, path or upstream that a role owns. It is enough for a host name with a path.
const CLAIM_MAX_BYTES: usize = 512;
pub(super) const ROWS_PER_READ: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Role {
    pub name: String,
    pub rights: Rights,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rights {
    /// Full access, including entities, nodes and tokens.
    Admin,
    Entities(EntityRights),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EntityRights {
    pub write: bool,
    /// Whether secrets are shown.
    pub secrets: bool,
    /// If true, the role covers all entities. Otherwise it covers only the entities that `tags` and `services` select.
    pub all: bool,
    pub tags: Vec<String>,
    /// The services that the role covers, by name or id.
    pub services: Vec<String>,
    /// The plugins that the role may configure. `None` means all plugins that are not privileged.
    pub plugins: Option<Vec<String>>,
    /// The hosts that the role owns. Likewise, `paths` lists owned path prefixes (with or without a host), and
    /// `upstreams` lists owned upstream names. Empty lists are not stored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub upstreams: Vec<String>,
    /// The roles of a user who has several, sorted by name. Such rights are only for reading, and show what any of the roles
    /// shows. A write is made with one of the roles.
    #[serde(skip)]
    pub parts: Vec<Arc<Role>>,
}

/// The stored form of a role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoredRole {
    version: u8,
    pub(crate) rights: EntityRights,
}

impl Role {
    pub fn admin() -> Arc<Role> {
        static ROLE: LazyLock<Arc<Role>> = LazyLock::new(|| {
            Arc::new(Role {
                name: ADMIN.to_owned(),
                rights: Rights::Admin,
            })
        });
        Arc::clone(&ROLE)
    }

    /// Returns a role without any permissions.
    pub fn none() -> Arc<Role> {
        Arc::new(Role {
            name: "none".to_owned(),
            rights: Rights::Entities(EntityRights::default()),
        })
    }

    /// Looks up a role by name. Returns `None` if the role does not exist or is stored in a newer format.
    pub fn find(view: &dyn ReadView, name: &str) -> Result<Option<Arc<Role>>, ViewError> {
        if name == ADMIN {
            return Ok(Some(Role::admin()));
        }
        let rights = if name == READ_ONLY {
            Some(EntityRights::read_only())
        } else {
            let row = view.get(&StoredRole::key(name))?;
            row.and_then(|row| StoredRole::read(&row.value))
        };
        Ok(rights.map(|rights| {
            Arc::new(Role {
                name: name.to_owned(),
                rights: Rights::Entities(rights),
            })
        }))
    }

    /// Returns the role of a user who has all of `roles`, or `None` if there are none.
    pub fn of_several(mut roles: Vec<Arc<Role>>) -> Option<Arc<Role>> {
        roles.sort_by(|one, other| one.name.cmp(&other.name));
        roles.dedup();
        if roles.iter().any(|role| role.limits().is_none()) {
            return Some(Role::admin());
        }
        if roles.len() < 2 {
            return roles.pop();
        }
        let any = |has: fn(&EntityRights) -> bool| roles.iter().filter_map(|role| role.limits()).any(has);
        let names = Vec::from_iter(roles.iter().map(|role| role.name.as_str()));
        // No stored role has such a name, so a write that is planned with this one is refused.
        Some(Arc::new(Role {
            name: names.join(", "),
            rights: Rights::Entities(EntityRights {
                write: any(|rights| rights.write),
                secrets: any(|rights| rights.secrets && rights.all),
                all: any(|rights| rights.all),
                parts: roles.clone(),
                ..EntityRights::default()
            }),
        }))
    }

    /// Returns the roles that [`Role::of_several`] has combined, or none for a single role.
    pub fn parts(&self) -> &[Arc<Role>] {
        self.limits().map_or(&[], |rights| &rights.parts)
    }

    /// Returns whether this is the role `name`, or combines it with others.
    pub fn includes(&self, name: &str) -> bool {
        self.name == name || self.parts().iter().any(|part| part.name == name)
    }

    /// Returns a placeholder for the role `name`. A plan loads the role's actual permissions when it needs them.
    pub fn named(name: &str) -> Arc<Role> {
        match name {
            ADMIN => Role::admin(),
            _ => Arc::new(Role {
                name: name.to_owned(),
                rights: Rights::Entities(EntityRights::default()),
            }),
        }
    }

    /// Returns the current version of a role, and a precondition that the role is still unchanged at commit. A built-in
    /// role needs no precondition.
    pub(crate) fn current(
        view: &dyn ReadView,
        name: &str,
    ) -> Result<(Arc<Role>, Option<Guard>), ChangeError> {
        let deleted = || ChangeError::Forbidden(format!("the role '{name}' was deleted"));
        let role = Role::find(view, name)?.ok_or_else(deleted)?;
        let key = StoredRole::key(name);
        let revision = view.get(&key)?.map(|row| row.modified);
        Ok((role, revision.map(|revision| Guard::RevisionIs { key, revision })))
    }

    /// Returns the role's entity permissions, or `None` for `admin`, which is unrestricted.
    pub fn limits(&self) -> Option<&EntityRights> {
        match &self.rights {
            Rights::Admin => None,
            Rights::Entities(rights) => Some(rights),
        }
    }
}

impl EntityRights {
    pub(crate) fn read_only() -> Self {
        EntityRights {
            all: true,
            ..EntityRights::default()
        }
    }

    /// Parses a role's permissions from a request body. The error names the invalid field.
    pub fn parse(body: &Record) -> Result<Self, String> {
        let rights = EntityRights {
            write: boolean_field(body, "write")?,
            secrets: boolean_field(body, "secrets")?,
            all: boolean_field(body, "all")?,
            tags: names(body, "tags", NAME_MAX_BYTES)?.unwrap_or_default(),
            services: names(body, "services", NAME_MAX_BYTES)?.unwrap_or_default(),
            plugins: names(body, "plugins", NAME_MAX_BYTES)?,
            hosts: owned(body, "hosts", claims::host)?,
            paths: owned(body, "paths", claims::path)?,
            upstreams: owned(body, "upstreams", claims::upstream)?,
            parts: Vec::new(),
        };
        const KNOWN: [&str; 9] = [
            "write",
            "secrets",
            "all",
            "tags",
            "services",
            "plugins",
            "hosts",
            "paths",
            "upstreams",
        ];
        if let Some(unknown) = body.keys().find(|name| !KNOWN.contains(&name.as_str())) {
            return Err(format!("{unknown}: unknown; a role has {}", KNOWN.join(", ")));
        }
        let is_limited = !rights.tags.is_empty() || !rights.services.is_empty();
        if rights.all == is_limited {
            return Err(
                "a role is for entities with some tags, for some services, or for all: set tags, services or both, \
                 or else all"
                    .to_owned(),
            );
        }
        Ok(rights)
    }

    /// Returns the rights of each role that these rights combine, or else these rights.
    pub fn each(&self) -> impl Iterator<Item = &EntityRights> {
        let parts = self.parts.iter().filter_map(|role| role.limits());
        parts.chain(self.parts.is_empty().then_some(self))
    }

    pub fn owns_something(&self) -> bool {
        !(self.hosts.is_empty() && self.paths.is_empty() && self.upstreams.is_empty())
    }

    /// Returns whether this role covers all entities that `other` covers.
    pub(crate) fn covers(&self, other: &EntityRights) -> bool {
        let has_all = |names: &[String], others: &[String]| others.iter().all(|name| names.contains(name));
        self.all
            || (!other.all && has_all(&self.tags, &other.tags) && has_all(&self.services, &other.services))
    }

    pub fn may_configure(&self, plugin: &str, is_privileged: bool) -> bool {
        match &self.plugins {
            Some(names) => names.iter().any(|name| name == plugin),
            None => !is_privileged,
        }
    }
}

impl StoredRole {
    pub fn new(rights: EntityRights) -> Self {
        StoredRole {
            version: STORED_VERSION,
            rights,
        }
    }

    pub fn key(name: &str) -> Key {
        Key::system("admin-roles", name.as_bytes())
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("invariant: texts and switches can be written as JSON")
    }

    fn read(bytes: &[u8]) -> Option<EntityRights> {
        let stored: StoredRole = serde_json::from_slice(bytes).ok()?;
        (stored.version == STORED_VERSION).then_some(stored.rights)
    }
}

/// Returns the names and permissions of all stored roles. The permissions are `None` for a role stored in a newer
/// format.
pub fn roles(view: &dyn ReadView) -> Result<Vec<(String, Option<EntityRights>)>, ViewError> {
    let prefix = StoredRole::key("");
    let mut found = Vec::new();
    for row in scan_all(view, &prefix, ROWS_PER_READ) {
        let (key, row) = row?;
        let name = String::from_utf8_lossy(key.strip_prefix(&prefix).unwrap_or_default()).into_owned();
        found.push((name, StoredRole::read(&row.value)));
    }
    Ok(found)
}

/// Returns whether `name` is a valid name for a role or a token. The characters are restricted because these names
/// appear in URL paths and log lines.
pub fn is_role_name(name: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    (1..=NAME_MAX_BYTES).contains(&name.len()) && name.bytes().all(plain)
}

/// Reads the boolean field `name`. The strings "true" and "false" are accepted too, because form values are strings.
fn boolean_field(body: &Record, name: &str) -> Result<bool, String> {
    match body.get(name) {
        None | Some(Value::Null) => Ok(false),
        Some(Value::Bool(on)) => Ok(*on),
        Some(Value::String(text)) if text == "true" => Ok(true),
        Some(Value::String(text)) if text == "false" => Ok(false),
        Some(_) => Err(format!("{name}: expected true or false")),
    }
}

/// Reads the list of owned hosts, paths or upstreams in the field `name`, and normalizes each item with `normal`.
fn owned(
    body: &Record,
    name: &str,
    normal: fn(&str) -> Result<String, &'static str>,
) -> Result<Vec<String>, String> {
    let texts = names(body, name, CLAIM_MAX_BYTES)?.unwrap_or_default();
    let parse =
        |text: &String| normal(text).map_err(|expected| format!("{name}: expected {expected}, got {text:?}"));
    texts.iter().map(parse).collect()
}

pub(super) fn names(body: &Record, name: &str, max_bytes: usize) -> Result<Option<Vec<String>>, String> {
    let expected = || format!("{name}: expected a list of at most {NAMES_MAX} names");
    let list = match body.get(name) {
        None | Some(Value::Null) => return Ok(None),
        Some(Value::Array(list)) => list,
        Some(_) => return Err(expected()),
    };
    let text = |value: &Value| {
        let text = value.as_str()?;
        (1..=max_bytes).contains(&text.len()).then(|| text.to_owned())
    };
    let names: Option<Vec<String>> = list.iter().map(text).collect();
    names
        .filter(|names| names.len() <= NAMES_MAX)
        .map(Some)
        .ok_or_else(expected)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn parse(body: Value) -> Result<EntityRights, String> {
        let Value::Object(body) = body else { unreachable!() };
        EntityRights::parse(&body)
    }

    /// Roles are persisted, so their serialized form must stay readable by later versions.
    #[test]
    fn the_bytes_of_a_stored_role_stay_as_they_are() {
        let rights = parse(json!({"write": true, "tags": ["team-a"], "services": ["shop"]})).unwrap();
        let text = concat!(
            r#"{"version":1,"rights":{"write":true,"secrets":false,"all":false,"#,
            r#""tags":["team-a"],"services":["shop"],"plugins":null}}"#
        );
        let stored = StoredRole::new(rights.clone());
        assert_eq!(String::from_utf8(stored.to_bytes()).unwrap(), text);
        assert_eq!(StoredRole::read(text.as_bytes()), Some(rights));
        let with_unknown_limit = text.replace("\"plugins\"", "\"networks\":[],\"plugins\"");
        assert_eq!(StoredRole::read(with_unknown_limit.as_bytes()), None);
        assert_eq!(
            StoredRole::read(text.replace("\"version\":1", "\"version\":2").as_bytes()),
            None
        );
    }

    #[test]
    fn a_role_says_which_entities_it_is_for() {
        assert!(parse(json!({"all": true})).is_ok());
        for (body, part) in [
            (json!({"write": true}), "set tags, services or both"),
            (json!({"all": true, "tags": ["a"]}), "set tags, services or both"),
            (json!({"all": "yes"}), "all: expected true or false"),
            (json!({"tags": "a"}), "tags: expected a list"),
            (json!({"tags": [""]}), "tags: expected a list"),
            (
                json!({"all": true, "routes": []}),
                "routes: unknown; a role has write",
            ),
        ] {
            let error = parse(body.clone()).unwrap_err();
            assert!(error.contains(part), "{body}: {error}");
        }
    }

    #[test]
    fn plugins_that_run_code_or_write_files_are_allowed_only_by_name() {
        let usual = parse(json!({"all": true})).unwrap();
        assert!(usual.may_configure("key-auth", false) && !usual.may_configure("pre-function", true));
        let named = parse(json!({"all": true, "plugins": ["file-log"]})).unwrap();
        assert!(named.may_configure("file-log", true) && !named.may_configure("key-auth", false));
    }
}
