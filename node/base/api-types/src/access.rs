//! `/troop/admin-tokens` and `/troop/admin-roles`.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdminToken {
    pub id: String,
    pub name: String,
    pub role: String,
    pub created_at: u64,
    pub expires_at: u64,
}

/// The only document with the secret.
#[derive(Serialize, Deserialize)]
pub struct NewAdminToken {
    #[serde(flatten)]
    pub info: AdminToken,
    pub token: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedAdminToken {
    #[serde(flatten)]
    pub info: AdminToken,
    pub last_used_at: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdminTokenList {
    pub tokens: Vec<ListedAdminToken>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    pub name: String,
    #[serde(flatten)]
    pub rights: Rights,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Rights {
    /// A newer version has stored the role. It gives no rights at this node.
    Unreadable {
        error: String,
    },
    Entities(EntityRights),
    /// The role `admin`: all three are true.
    Admin {
        write: bool,
        secrets: bool,
        all: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntityRights {
    pub write: bool,
    pub secrets: bool,
    /// All entities, or only those that `tags` and `services` name.
    pub all: bool,
    pub tags: Vec<String>,
    pub services: Vec<String>,
    /// `None` for all plugins but those that run code or write files.
    pub plugins: Option<Vec<String>>,
    #[serde(default)]
    pub hosts: Vec<String>,
    #[serde(default)]
    pub paths: Vec<String>,
    #[serde(default)]
    pub upstreams: Vec<String>,
}

impl EntityRights {
    /// What the role owns, as people read it: `host a.test, path /a`.
    pub fn owned(&self) -> String {
        let lists = [
            ("host", &self.hosts),
            ("path", &self.paths),
            ("upstream", &self.upstreams),
        ];
        let owned = lists
            .into_iter()
            .flat_map(|(kind, names)| names.iter().map(move |name| format!("{kind} {name}")));
        owned.collect::<Vec<_>>().join(", ")
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleList {
    pub roles: Vec<Role>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedRole {
    #[serde(flatten)]
    pub role: Role,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// Entities of others that still get or use what the role owns. `None` if it owns nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conflicts: Option<Vec<String>>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn each_form_of_a_role_is_read_as_its_kind() {
        let rights = |role| serde_json::from_value::<SavedRole>(role).unwrap().role.rights;
        let admin = json!({ "name": "admin", "write": true, "secrets": true, "all": true });
        assert!(matches!(rights(admin), Rights::Admin { .. }));
        assert!(matches!(
            rights(json!({ "name": "a", "error": "e" })),
            Rights::Unreadable { .. }
        ));
        // 176282f has no hosts, paths and upstreams.
        let released = json!({
            "name": "a", "write": true, "secrets": false, "all": true, "tags": [], "services": [], "plugins": null, "warning": "w",
        });
        assert!(matches!(rights(released), Rights::Entities(rights) if rights.owned().is_empty()));
    }
}
