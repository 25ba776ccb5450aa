//! The members section of the Cluster page: each node's role, the leader and the voters, and the form for adding a
//! node.

use crate::{
    badges::time_at,
    form::Form,
    pages::verdict::{self, figure},
};
use maud::{Html, html};
use serde_json::{Value, json};
use troop_api_types::cluster::{ClusterStatus, MemberRole, MemberStatus};
use troop_api_types::members::{JoinToken, NewJoinToken};

/// Example flags for running a second node on the same machine, where the default ports are already in use.
const SECOND_NODE_FLAGS: &str = "--data-dir troop-2 --proxy-listen 127.0.0.1:8010 --admin-listen 127.0.0.1:8011 --status-listen 127.0.0.1:8017 \
                      --peer-listen 127.0.0.1:8018";

/// Renders the table of cluster members. Action buttons are included only if `is_admin`, because only the role `admin`
/// may change the membership.
pub(super) fn table(status: &ClusterStatus, is_admin: bool) -> Html {
    html! {
        (verdict::summary(status))
        (verdict::reasons(status))
        div.scroll { table.cards {
            thead { tr {
                th scope="col" { "Node" } th scope="col" { "Address" } th scope="col" { "Role" }
                th.number scope="col" title="The configuration that its proxy uses" { "Revision" }
                th.number scope="col" title="Changes that it does not have yet" { "Behind" }
                th.number scope="col" title="From this node; for an edge, to its source" { "Round trip ms" }
                th.number scope="col" title="How long its disk takes to store a change" { "Sync ms" }
                @if is_admin { th.number scope="col" { "Actions" } }
            } }
            tbody { @for member in &status.members { (row(status, member, is_admin)) } }
        } }
        @if is_admin && status.members.len() > 1 { (votes(&status.members)) }
    }
}

fn row(status: &ClusterStatus, member: &MemberStatus, is_admin: bool) -> Html {
    let node = &member.name;
    let may_lead = member.role == MemberRole::Voter && status.leader != Some(member.id) && member.responds();
    let button = |action: &str, name: &str, question: Option<String>| {
        html! {
            form method="post" action=(format!("/cluster/{action}")) {
                input type="hidden" name="node" value=(member.id);
                button.quiet.small.danger[question.is_some()] data-confirm=[&question] aria-label=(format!("{name}: {node}")) { (name) }
            }
        }
    };
    html! {
        tr.silent[!member.responds()] {
            th scope="row" { (node) " " small title="The number of this node, for commands" { "#" (member.id) } }
            td data-label="Address" { (member.address) }
            td data-label="Role" { (verdict::role(status, member)) }
            td.number data-label="Revision" { (figure(member.served_revision)) }
            td.number data-label="Behind" { (figure(member.lag)) }
            td.number data-label="Round trip ms" { (figure(member.round_trip_ms)) }
            td.number data-label="Sync ms" { (figure(member.sync_ms)) }
            @if is_admin { td.actions { div.row {
                @if may_lead { (button("lead", "Make leader", None)) }
                // The only node of a cluster cannot be removed.
                @if status.members.len() > 1 { (button("remove", "Remove", Some(format!("Remove {node} permanently? It can only join again as a new node.")))) }
            } } }
        }
    }
}

/// Renders the form for choosing the voters. All changes are submitted together, because changing one node at a time
/// would leave an even number of voters.
fn votes(members: &[MemberStatus]) -> Html {
    let candidates = members.iter().filter(|member| match member.role {
        MemberRole::Voter => true,
        MemberRole::Learner => member.responds(),
        MemberRole::Edge => false,
    });
    html! {
        details {
            summary { "Who votes" }
            form.card method="post" action="/cluster/voters" {
                p.hint { "Changes need more than half of the voters. New nodes vote by themselves when that lets the cluster lose one node more. The number must be odd." }
                div.row { @for member in candidates {
                    @let votes = member.role == MemberRole::Voter;
                    @if votes { input type="hidden" name="was" value=(member.id); }
                    label.inline { input type="checkbox" name="vote" value=(member.id) checked[votes]; (member.name) }
                } }
                button.quiet { "Change" }
            }
        }
    }
}

/// Converts the submitted form of [`votes`] into the lists of nodes to promote and to demote.
pub(super) fn voter_change(form: &Form) -> Value {
    let (was, votes): (Vec<&str>, Vec<&str>) = (form.all("was").collect(), form.all("vote").collect());
    let without = |all: &[&str], others: &[&str]| -> Vec<String> {
        let left = all.iter().filter(|id| !others.contains(id));
        left.map(|id| (*id).to_owned()).collect()
    };
    json!({ "promote": without(&votes, &was), "demote": without(&was, &votes) })
}

pub(super) fn join(tokens: &[JoinToken]) -> Html {
    html! {
        h2 { "Add a node" }
        form method="post" action="/cluster/join-token" {
            label for="role" { "Role" }
            select #role name="role" {
                option value="voter" { "voter: has a copy and may vote" }
                option value="learner" { "learner: has a copy and never votes" }
                option value="edge" { "edge: has a copy, never votes, and may be far away" }
            }
            p.hint { "Every node, including an edge, stores the whole configuration with its credentials and private keys." }
            p.hint { "You get a command for the new machine. It works once, for an hour." }
            button { "Show the command" }
        }
        @if !tokens.is_empty() {
            h3 { "Commands that still work" }
            ul.changes { @for token in tokens { li.row {
                span { (token.role) ", expires " (time_at(token.expires_at)) }
                (revoke("join", &token.id, &token.id))
            } } }
        }
    }
}

pub(super) fn revoke(kind: &str, id: &str, name: &str) -> Html {
    // Revoking an Admin token needs a confirmation, because it cannot be undone and programs may be using the token.
    let question =
        (kind == "admin").then(|| format!("Revoke the token {name}? Whoever uses it is refused at once."));
    html! {
        form method="post" action="/cluster/revoke" {
            input type="hidden" name="kind" value=(kind);
            input type="hidden" name="token" value=(id);
            button.quiet.small.danger data-confirm=[question] aria-label=(format!("Revoke {name}")) { "Revoke" }
        }
    }
}

pub(super) fn joining(token: &NewJoinToken) -> Html {
    let command = &token.join;
    let is_local = ["--join 127.", "--join localhost", "--join [::1]"]
        .iter()
        .any(|address| command.contains(address));
    html! {
        div.card role="status" {
            h2 { "Run this on the new machine" }
            pre #join-command .wrapped { (command) }
            button.quiet data-copy="join-command" { "Copy" }
            p.hint { "The node appears in the list below. The command contains a secret and is shown only now." }
            @if is_local {
                p.hint { "This node calls itself by an address that only works on its own machine. For nodes elsewhere, start it with "
                    code { "--advertise HOST:PORT" } " first. On the same machine, add ports and a directory of their own:" }
                pre.wrapped { (SECOND_NODE_FLAGS) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_token_that_may_be_in_use_is_revoked_after_a_question() {
        let asks = |kind| {
            revoke(kind, "1", "ci")
                .into_string()
                .contains("data-confirm=\"Revoke the token ci?")
        };
        assert!(asks("admin") && !asks("join"));
    }

    #[test]
    fn only_changed_votes_are_sent() {
        let form = Form::parse(b"was=1&was=4&vote=1&vote=6&vote=9");
        assert_eq!(
            voter_change(&form),
            json!({"promote": ["6", "9"], "demote": ["4"]})
        );
    }
}
