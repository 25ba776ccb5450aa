//! `troop admin-token create | list | revoke` and `troop admin-role set | list | remove`: who may use the Admin API
//! for what.

use std::io::Write;
use std::time::Duration;

use serde_json::{Value, json};
use troop_stdx::clock;

use super::token::{rows, span, valid_for};
use crate::args::{AdminRoleCommand, AdminTokenCommand};
use crate::columns::{Column, cell, print, render};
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
                // Not to the output, which may be the file that the token is kept in.
                writeln!(
                    errors,
                    "Token {} has the role {role} for {}. It is not shown again.",
                    cell(created.get("id")),
                    span(ttl)
                )?;
            }
            let token = |created: &Value| format!("{}\n", cell(created.get("token")));
            print(target.output, &created, token, output)
        }
        AdminTokenCommand::List(target) => {
            let tokens = target.get("/troop/admin-tokens")?;
            print(target.output, &tokens, token_table, output)
        }
        AdminTokenCommand::Revoke { id, target } => {
            target.delete(&format!("/troop/admin-tokens/{id}"))?;
            let revoked = |_: &Value| format!("revoked {id}\n");
            print(target.output, &json!({ "revoked": id }), revoked, output)
        }
    }
}

fn token_table(document: &Value) -> String {
    let now = clock::since_1970();
    let rows = rows(document, "tokens").iter().map(|token| {
        let mut row = valid_for(token);
        let last_used = token["last_used_at"].as_u64().map(Duration::from_secs);
        row["last_used"] = match last_used {
            Some(at) => format!("{} ago", span(now.saturating_sub(at))).into(),
            None => "never".into(),
        };
        row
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
            target,
        } => {
            let plugins = Some(plugins).filter(|plugins| !plugins.is_empty());
            let mut body = json!({
                "write": write, "secrets": secrets, "all": all, "tags": tags, "services": services, "plugins": plugins,
            });
            // Older nodes refuse these members.
            for (member, list) in [("hosts", hosts), ("paths", paths), ("upstreams", upstreams)] {
                if !list.is_empty() {
                    body[member] = list.into();
                }
            }
            let role = target.put(&format!("/troop/admin-roles/{name}"), &body)?;
            if let Some(warning) = role["warning"].as_str() {
                writeln!(errors, "troop: {warning}")?;
            }
            for conflict in rows(&role, "conflicts").iter().filter_map(Value::as_str) {
                let conflict = troop_stdx::escaped(conflict);
                writeln!(
                    errors,
                    "troop: {conflict} is not of this role and still gets or uses what the role owns"
                )?;
            }
            let set = |role: &Value| role_table(&json!({ "roles": [role] }));
            print(target.output, &role, set, output)
        }
        AdminRoleCommand::List(target) => {
            let roles = target.get("/troop/admin-roles")?;
            print(target.output, &roles, role_table, output)
        }
        AdminRoleCommand::Remove { name, target } => {
            target.delete(&format!("/troop/admin-roles/{name}"))?;
            let removed = |_: &Value| format!("removed {name}\n");
            print(target.output, &json!({ "removed": name }), removed, output)
        }
    }
}

fn role_table(document: &Value) -> String {
    let rows = rows(document, "roles").iter().map(|role| {
        let list = |name: &str| {
            let names = role[name].as_array().into_iter().flatten();
            names.filter_map(Value::as_str).collect::<Vec<_>>().join(", ")
        };
        let mut row = role.clone();
        let is_for_all = role["all"] == true;
        for name in ["tags", "services"] {
            let names = list(name);
            row[name] = match names.is_empty() {
                true if is_for_all => "all".into(),
                true => Value::Null,
                false => names.into(),
            };
        }
        row["plugins"] = match role["plugins"].is_array() {
            true => list("plugins").into(),
            false if role["name"] == "admin" => "all".into(),
            false => "usual".into(),
        };
        let owned = [("host", "hosts"), ("path", "paths"), ("upstream", "upstreams")].into_iter();
        let owned = owned.flat_map(|(kind, list)| {
            let names = role[list]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(Value::as_str);
            names.map(move |name| format!("{kind} {name}"))
        });
        row["owns"] = json!(Some(owned.collect::<Vec<_>>().join(", ")).filter(|text| !text.is_empty()));
        row
    });
    render(&ROLES, &rows.collect::<Vec<_>>())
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
        let table = role_table(&roles);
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
