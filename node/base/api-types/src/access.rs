//! The JSON bodies of `/troop/admin-tokens` and `/troop/admin-roles`, which manage Admin API tokens and RBAC roles.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdminToken {
    pub id: String,
    pub name: String,
    pub role: String,
    pub created_at: u64,
    pub expires_at: u64,
}

/// The response to creating an Admin token. It is the only response that contains the token's secret.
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
    /// The groups of an identity provider whose users get the role.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// The verified addresses whose users get the role.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub emails: Vec<String>,
    #[serde(flatten)]
    pub rights: Rights,
}

impl Role {
    /// Lists who gets the role from an identity provider, as in `group ops, ann@a.test`.
    pub fn members(&self) -> String {
        let groups = self.groups.iter().map(|group| format!("group {group}"));
        Vec::from_iter(groups.chain(self.emails.iter().cloned())).join(", ")
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Rights {
    /// The role was stored by a newer version and cannot be parsed. It grants no permissions on this node.
    Unreadable {
        error: String,
    },
    Entities(EntityRights),
    /// The built-in role `admin`, for which all three fields are true.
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
    /// Whether the role covers all entities, rather than only those selected by `tags` and `services`.
    pub all: bool,
    pub tags: Vec<String>,
    pub services: Vec<String>,
    /// The plugins that the role may configure. `None` allows all plugins except those that run code or write files.
    pub plugins: Option<Vec<String>>,
    #[serde(default)]
    pub hosts: Vec<String>,
    #[serde(default)]
    pub paths: Vec<String>,
    #[serde(default)]
    pub upstreams: Vec<String>,
}

impl EntityRights {
    /// Lists the hosts, paths and upstreams that the role reserves for itself, as in `host a.test, path /a`.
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
    /// The entities outside the role that still use a host, path or upstream that the role reserves. `None` if the role
    /// reserves nothing.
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
        // Nodes at commit 176282f do not send `hosts`, `paths` and `upstreams`.
        let released = json!({
            "name": "a", "write": true, "secrets": false, "all": true, "tags": [], "services": [], "plugins": null, "warning": "w",
        });
        assert!(matches!(rights(released), Rights::Entities(rights) if rights.owned().is_empty()));
    }
}
