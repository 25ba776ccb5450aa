//! `troop admin-token create | list | revoke` and `troop admin-role set | list | remove`: access control for the Admin
//! API.

use std::io::Write;
use std::slice;
use std::time::Duration;

use serde_json::{Value, json};
use troop_api_types::access::{
    AdminTokenList, ListedAdminToken, NewAdminToken, Rights, Role, RoleList, SavedRole,
};
use troop_stdx::{clock, escaped};

use super::token::{span, valid_for};
use crate::args::{AdminRoleCommand, AdminTokenCommand};
use crate::columns::{Column, print, render};
use crate::error::CommandError;
use crate::target_args::Output;

const TOKENS: [Column; 5] = [
    ("ID", "id"),
    ("NAME", "name"),
    ("ROLE", "role"),
    ("VALID FOR", "valid_for"),
    ("LAST USED", "last_used"),
];

const ROLES: [Column; 7] = [
    ("NAME", "name"),
    ("WRITE", "write"),
    ("SECRETS", "secrets"),
    ("TAGS", "tags"),
    ("SERVICES", "services"),
    ("PLUGINS", "plugins"),
    ("OWNS", "owns"),
];

pub(super) fn tokens(
    command: AdminTokenCommand,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    match command {
        AdminTokenCommand::Create {
            name,
            role,
            ttl,
            target,
        } => {
            let body = json!({ "name": name, "role": role, "ttl_seconds": ttl.as_secs() });
            let created = target.post("/troop/admin-tokens", &body)?;
            if target.output == Output::Text {
                // This message goes to stderr, because stdout may be redirected to the file that stores the token.
                writeln!(
                    errors,
                    "Token {} has the role {role} for {}. It is not shown again.",
                    escaped(&target.parse::<NewAdminToken>(&created)?.info.id),
                    span(ttl)
                )?;
            }
            let token = |created: &NewAdminToken| format!("{}\n", created.token);
            target.print(&created, token, output)
        }
        AdminTokenCommand::List(target) => {
            let tokens = target.get("/troop/admin-tokens")?;
            target.print(&tokens, token_table, output)
        }
        AdminTokenCommand::Revoke { id, target } => {
            target.delete(&format!("/troop/admin-tokens/{id}"))?;
            let revoked = |_: &Value| format!("revoked {id}\n");
            print(target.output, &json!({ "revoked": id }), revoked, output)
        }
    }
}

fn token_table(list: &AdminTokenList) -> String {
    let now = clock::since_1970();
    let rows = list.tokens.iter().map(|ListedAdminToken { info, last_used_at }| {
        let last_used = match last_used_at.map(Duration::from_secs) {
            Some(at) => format!("{} ago", span(now.saturating_sub(at))),
            None => "never".to_owned(),
        };
        let valid_for = valid_for(info.expires_at);
        json!({"id": info.id, "name": info.name, "role": info.role, "valid_for": valid_for, "last_used": last_used})
    });
    render(&TOKENS, &rows.collect::<Vec<_>>())
}

pub(super) fn roles(
    command: AdminRoleCommand,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    match command {
        AdminRoleCommand::Set {
            name,
            write,
            secrets,
            all,
            tags,
            services,
            plugins,
            hosts,
            paths,
            upstreams,
            groups,
            emails,
            target,
        } => {
            let plugins = Some(plugins).filter(|plugins| !plugins.is_empty());
            let mut body = json!({
                "write": write, "secrets": secrets, "all": all, "tags": tags, "services": services, "plugins": plugins,
                "hosts": hosts, "paths": paths, "upstreams": upstreams, "groups": groups, "emails": emails,
            });
            if let ("admin" | "read-only", Value::Object(fields)) = (&*name, &mut body) {
                // A built-in role has only members. Any right that was asked for stays, so that the node refuses it.
                fields.retain(|_, value| {
                    *value == true || value.as_array().is_some_and(|list| !list.is_empty())
                });
                fields.entry("groups").or_insert(json!([]));
            }
            let role = target.put(&format!("/troop/admin-roles/{name}"), &body)?;
            let saved: SavedRole = target.parse(&role)?;
            if let Some(warning) = &saved.warning {
                writeln!(errors, "troop: {warning}")?;
            }
            for conflict in saved.conflicts.iter().flatten() {
                let conflict = escaped(conflict);
                writeln!(
                    errors,
                    "troop: {conflict} is not of this role and still gets or uses what the role owns"
                )?;
            }
            let set = |saved: &SavedRole| role_table(slice::from_ref(&saved.role));
            target.print(&role, set, output)
        }
        AdminRoleCommand::List(target) => {
            let roles = target.get("/troop/admin-roles")?;
            target.print(&roles, |list: &RoleList| role_table(&list.roles), output)
        }
        AdminRoleCommand::Remove { name, target } => {
            target.delete(&format!("/troop/admin-roles/{name}"))?;
            let removed = |_: &Value| format!("removed {name}\n");
            print(target.output, &json!({ "removed": name }), removed, output)
        }
    }
}

fn role_table(roles: &[Role]) -> String {
    let row = |role: &Role| {
        let mut row = role_row(role);
        row["members"] = json!(Some(role.members()).filter(|members| !members.is_empty()));
        row
    };
    let mut columns = ROLES.to_vec();
    if roles.iter().any(|role| !role.members().is_empty()) {
        columns.push(("GIVEN TO", "members"));
    }
    render(&columns, &roles.iter().map(row).collect::<Vec<_>>())
}

fn role_row(Role { name, rights, .. }: &Role) -> Value {
    let rights = match rights {
        Rights::Entities(rights) => rights,
        Rights::Unreadable { .. } => return json!({"name": name, "plugins": "usual"}),
        Rights::Admin { write, secrets, .. } => {
            return json!({"name": name, "write": write, "secrets": secrets, "tags": "all", "services": "all", "plugins": "all"});
        }
    };
    let limit = |names: &[String]| match names {
        [] => rights.all.then(|| "all".to_owned()),
        names => Some(names.join(", ")),
    };
    let plugins = rights.plugins.as_ref().map(|names| names.join(", "));
    json!({
        "name": name,
        "write": rights.write,
        "secrets": rights.secrets,
        "tags": limit(&rights.tags),
        "services": limit(&rights.services),
        "plugins": plugins.as_deref().unwrap_or("usual"),
        "owns": Some(rights.owned()).filter(|owned| !owned.is_empty()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_shows_what_it_is_for() {
        let roles = json!({ "roles": [
            { "name": "admin", "write": true, "secrets": true, "all": true },
            { "name": "team-a", "write": true, "secrets": false, "all": false, "tags": ["a", "b"], "services": [], "plugins": null, "hosts": ["a.test"], "paths": ["/a"] },
        ]});
        let table = role_table(&serde_json::from_value::<RoleList>(roles).unwrap().roles);
        let cells: Vec<Vec<&str>> = table
            .lines()
            .map(|line| {
                line.split("  ")
                    .map(str::trim)
                    .filter(|cell| !cell.is_empty())
                    .collect()
            })
            .collect();
        assert_eq!(cells[1], ["admin", "yes", "yes", "all", "all", "all", "-"]);
        assert_eq!(
            cells[2],
            [
                "team-a",
                "yes",
                "no",
                "a, b",
                "-",
                "usual",
                "host a.test, path /a"
            ]
        );
    }
}
