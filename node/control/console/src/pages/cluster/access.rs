//! Admin tokens, and the roles that say what their holders may do.

use super::members::revoke;
use crate::{badges::time_at, form::Form};
use maud::{Html, html};
use serde_json::{Value, json};
use troop_admin::BUILT_IN_ROLES;
use troop_api_types::access::{ListedAdminToken, NewAdminToken, Rights, Role, SavedRole};

/// Renders the Admin tokens and the form that creates one. `typed` holds the user's input if that form was just
/// rejected.
pub(super) fn tokens(tokens: &[ListedAdminToken], roles: &[Role], typed: &Form) -> Html {
    html! {
        h2 { "Admin tokens" }
        p.hint { "With one, people log in to the console from other machines, and programs use the Admin API." }
        form method="post" action="/cluster/admin-token" {
            label for="token-name" { "For whom" }
            input #token-name name="name" value=[typed.get("name")] required placeholder="alice" autocomplete="off";
            label for="token-role" { "Role" }
            select #token-role name="role" { @for role in roles {
                option value=(role.name) selected[Some(&*role.name) == typed.get("role")] { (role.name) ": " (describe_rights(&role.rights)) }
            } }
            button { "Create" }
        }
        @if !tokens.is_empty() { ul.changes { @for token in tokens { li.row {
            @let (info, last_used_at) = (&token.info, &token.last_used_at);
            span {
                strong { (info.name) } ", " (info.role)
                div.hint {
                    "expires " (time_at(info.expires_at))
                    @if let Some(at) = last_used_at { ", used " (time_at(*at)) } @else { ", never used" }
                }
            }
            (revoke("admin", &info.id, &info.name))
        } } } }
    }
}

pub(super) fn new_token(token: &NewAdminToken) -> Html {
    html! {
        div.card role="status" {
            h2 { "Admin token for " (token.info.name) }
            pre #admin-token .wrapped { (token.token) }
            button.quiet data-copy="admin-token" { "Copy" }
            p.hint { "It is shown only now." }
        }
    }
}

/// The kinds of names that a role can reserve for itself. Each entry has the JSON field, the form label and an example
/// value.
const OWNED: [(&str, &str, &str); 3] = [
    ("hosts", "Owns these hosts", "shop.example, *.shop.example"),
    ("paths", "Owns these path prefixes", "/shop, api.example/shop"),
    ("upstreams", "Owns these upstreams", "shop-*"),
];

/// The users of an identity provider who get a role, in the same form.
const MEMBERS: [(&str, &str, &str); 2] = [
    (
        "groups",
        "Given to these groups of the identity provider",
        "org:shop",
    ),
    ("emails", "Given to these verified addresses", "ann@shop.example"),
];

/// Describes the permissions of a role in words.
fn describe_rights(rights: &Rights) -> String {
    let rights = match rights {
        Rights::Admin { .. } => return "may do everything".to_owned(),
        Rights::Unreadable { error } => return error.clone(),
        Rights::Entities(rights) => rights,
    };
    let tags = rights.tags.iter().map(|name| format!("tag {name}"));
    let services = rights.services.iter().map(|name| format!("service {name}"));
    let what = if rights.all {
        "everything".to_owned()
    } else {
        tags.chain(services).collect::<Vec<_>>().join(", ")
    };
    let verb = if rights.write { "changes" } else { "sees" };
    let secrets = if rights.secrets { ", with secrets" } else { "" };
    let owned = rights.owned();
    let owns = if owned.is_empty() { "" } else { "; owns " };
    format!("{verb} {what}{secrets}{owns}{owned}")
}

/// Renders the RBAC roles and the form that creates one. `typed` holds the user's input if that form was just rejected.
pub(super) fn roles(roles: &[Role], typed: &Form) -> Html {
    html! {
        h2 { "Roles" }
        ul.changes { @for role in roles { li.row {
            span { strong { (role.name) } " " (describe_rights(&role.rights))
                @if !role.members().is_empty() { "; given to " (role.members()) }
            }
            @if !BUILT_IN_ROLES.iter().any(|name| role.name == *name) {
                form method="post" action="/cluster/remove-role" {
                    input type="hidden" name="name" value=(role.name);
                    button.quiet.small.danger aria-label=(format!("Delete the role {}", role.name)) { "Delete" }
                }
            }
        } } }
        details open[typed.pairs().next().is_some()] {
            summary { "New role" }
            form method="post" action="/cluster/role" {
                label for="role-name" { "Name" }
                input #role-name name="name" value=[typed.get("name")] required placeholder="shop-team" autocomplete="off";
                label for="role-tags" { "Only entities with these tags" }
                input #role-tags name="tags" value=[typed.get("tags")] placeholder="all" autocomplete="off";
                label for="role-services" { "Only these services and what belongs to them" }
                input #role-services name="services" value=[typed.get("services")] placeholder="all" autocomplete="off";
                @for (member, label, example) in OWNED {
                    label for={ "role-" (member) } { (label) }
                    input id={ "role-" (member) } name=(member) value=[typed.get(member)] placeholder=(example) autocomplete="off";
                }
                p.hint { "Other roles are refused where a role owns something." }
                @for (member, label, example) in MEMBERS {
                    label for={ "role-" (member) } { (label) }
                    input id={ "role-" (member) } name=(member) value=[typed.get(member)] placeholder=(example) autocomplete="off";
                }
                p.hint { "Separate several with commas. A role that has this name already gets these rights instead of its own." }
                label.inline { input type="checkbox" name="write" value="true" checked[typed.get("write").is_some()]; "May change them" }
                " "
                label.inline { input type="checkbox" name="secrets" value="true" checked[typed.get("secrets").is_some()]; "Sees secrets" }
                p.hint { "Somebody who may change services can make one that forwards requests to an Admin API without a login. Set " code { "admin_auth = on" } " on all nodes first." }
                button { "Create" }
            }
        }
    }
}

/// Converts the submitted form of [`roles`] into the Admin API request body for the role.
pub(super) fn rights(form: &Form) -> Value {
    let names = |name| -> Vec<&str> {
        let typed = form.get(name).unwrap_or_default().split(',').map(str::trim);
        typed.filter(|name| !name.is_empty()).collect()
    };
    let mut rights = json!({
        // `all` is derived from the raw input rather than the parsed lists, so that a lone comma does not grant access
        // to everything.
        "all": form.get("tags").is_none() && form.get("services").is_none(),
        "tags": names("tags"),
        "services": names("services"),
        "write": form.get("write").is_some(),
        "secrets": form.get("secrets").is_some(),
    });
    for (member, ..) in OWNED.into_iter().chain(MEMBERS) {
        if form.get(member).is_some() {
            rights[member] = json!(names(member));
        }
    }
    rights
}

/// Renders a warning if, after a role was saved, entities outside the role still use hosts, paths or upstreams that it
/// reserves.
pub(super) fn conflicts(saved: &SavedRole) -> Option<Html> {
    let names = saved.conflicts.as_ref()?;
    (!names.is_empty()).then(|| html! {
        p.warn role="status" { "The role is saved. These entities are not of it and still get or use what it owns: " (names.join(", ")) }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_role_comes_back_with_what_was_typed() {
        let typed = Form::parse(b"name=shop+team&tags=a%2Cb&secrets=true");
        let page = roles(&[], &typed).into_string();
        for part in [
            "<details open>",
            "value=\"shop team\"",
            "value=\"a,b\"",
            "name=\"secrets\" value=\"true\" checked",
            "name=\"write\" value=\"true\">",
        ] {
            assert!(page.contains(part), "{part}: {page}");
        }
    }

    #[test]
    fn a_role_without_tags_and_services_is_for_everything() {
        let describe_rights = |body: &Value| describe_rights(&serde_json::from_value(body.clone()).unwrap());
        let all = rights(&Form::parse(b"name=a&tags=&services=+&write=true"));
        assert_eq!(
            all,
            json!({"all": true, "tags": [], "services": [], "write": true, "secrets": false})
        );
        let some = rights(&Form::parse(b"tags=a%2C+b&services=c"));
        assert_eq!(
            some,
            json!({"all": false, "tags": ["a", "b"], "services": ["c"], "write": false, "secrets": false})
        );
        assert_eq!(rights(&Form::parse(b"tags=%2C"))["all"], false);
        assert_eq!(describe_rights(&some), "sees tag a, tag b, service c");
        assert_eq!(describe_rights(&all), "changes everything");
        let owner = rights(&Form::parse(
            b"tags=a&hosts=a.test%2C+b.test&paths=&upstreams=a-*",
        ));
        assert_eq!(
            describe_rights(&owner),
            "sees tag a; owns host a.test, host b.test, upstream a-*"
        );
    }
}
