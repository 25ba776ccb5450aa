//! The commands that are about one entity, and the reasons why the others are not.

use super::{cluster::Cluster, meter::Cost};
use std::fs;
use troop_tests::program;

/// Sequences of command lines that leave the entities as they were. `PRINTED` stands for the output of the line before.
pub const ABOUT_ONE: &[&[&str]] = &[
    &["route show shop"],
    &["route split shop shop=90 spare=10 --dry-run"],
    &["route add bare --path /bare --url http://127.0.0.1:3 --dry-run"],
    &["route add shared --path /other --url http://127.0.0.1:3 --dry-run"],
    &["route add spare --host spare.test --url http://127.0.0.1:3 --dry-run"],
    &[
        "route add new --host new.test --url http://127.0.0.1:3 --url http://127.0.0.1:4",
        "route set new hosts=newer.test",
        "route remove new",
    ],
    &[
        "route add tls --host tls.localhost --https --https-port 8443",
        "route remove tls",
    ],
    &["service show shop"],
    &[
        "service add new host=new.test",
        "service set new retries=1",
        "service remove new",
    ],
    &["upstream show pool"],
    &[
        "upstream add new",
        "upstream set new slots=99",
        "upstream remove new",
    ],
    &["target list pool"],
    &[
        "target add pool 127.0.0.1:5",
        "target set pool 127.0.0.1:5 weight=5",
        "target drain pool 127.0.0.1:5",
        "target remove pool 127.0.0.1:5",
    ],
    &["consumer show ann"],
    &["key list ann"],
    &["credential list ann"],
    &[
        "consumer add bob",
        "consumer set bob custom_id=7",
        "key create bob",
        "key rotate bob --overlap 1h",
        "key remove bob PRINTED",
        "credential add bob acl group=a",
        "credential set bob acl a group=b",
        "credential remove bob acl b",
        "consumer remove bob",
    ],
    &["block add --consumer ann", "block lift --consumer ann"],
    &["quota show ann", "quota reset ann"],
    &["usage --consumer ann"],
    &["plugin list --service shop", "plugin list --global"],
    &["plugin show key-auth --service shop", "plugin show key-auth"],
    &["plugin set key-auth hide_credentials=false --dry-run"],
    &["plugin exempt rate-limiting --route shop --dry-run"],
    &[
        "plugin enable cors --route shop",
        "plugin set cors --route shop max_age=5",
        "plugin disable cors --route shop",
        "plugin remove cors --route shop",
    ],
    &["plugin enable rate-limiting --consumer-group gold minute=5 --dry-run"],
    &[
        "plugin enable rate-limiting --consumer ann minute=5",
        "plugin remove rate-limiting --consumer ann",
    ],
    &[
        "plugin show acme --global",
        "plugin disable acme --global --dry-run",
    ],
    &["config export --service shop", "config export --route shop"],
];

/// The command lines for which only the bytes are compared, each with the reason why the node goes through all routes
/// in its memory.
pub const ABOUT_ALL_ROUTES: &[(&str, &str)] = &[
    (
        "route add tls --host tls.localhost --https --https-port 8443",
        "It changes the global plugin acme.",
    ),
    ("route remove tls", "It changes the global plugin acme."),
    (
        "route add shared --path /other --url http://127.0.0.1:3 --dry-run",
        "It has no host and the path of all other routes, so the preview compares it with each.",
    ),
    (
        "plugin disable acme --global --dry-run",
        "The preview compares what each route does with and without a global plugin.",
    ),
    (
        "plugin enable rate-limiting --consumer ann minute=5",
        "It says on which routes the instance runs.",
    ),
    (
        "plugin remove rate-limiting --consumer ann",
        "It says on which routes the plugin still runs.",
    ),
];

/// The other commands, each with its subcommands, by the reason why they are not measured.
const OTHERS: &[(&str, &str)] = &[
    (
        "They list all entities of a kind.",
        "access block-list consumer-list route-list service-list upstream-list",
    ),
    (
        "They are about a whole configuration or file.",
        "config-apply config-diff config-result import snapshot",
    ),
    (
        "They are about revisions. With --entity they read the whole history, which has no index by entity.",
        "config-history config-rollback rollout",
    ),
    (
        "It tries a request on every route, to name those that nearly match.",
        "route-explain",
    ),
    ("They follow the traffic of all entities.", "tail top"),
    (
        "They are about the code of a plugin, which all of its instances must fit.",
        "plugin-add",
    ),
    (
        "They are about nodes and access to them, and not about entities.",
        "admin-role admin-token audit cert downgrade encryption health node recover start status stop token",
    ),
    (
        "They ask no node.",
        "completions config-from-openapi config-schema config-validate manual-pages plugin-check settings version",
    ),
];

pub fn run(cluster: &Cluster, lines: &[&str]) -> Vec<(String, Cost)> {
    let admin = cluster.admin.address.to_string();
    let mut printed = String::new();
    let costs = lines.iter().map(|line| {
        let filled = line.replace("PRINTED", printed.trim());
        let done = program::run(&Vec::from_iter(filled.split(' ').chain(["--admin", &admin])));
        // Nobody sends requests, so there is no count to reset.
        let code = i32::from(line.starts_with("quota reset"));
        if done.code != Some(code) {
            let mut failed = cluster.failed_commands.lock().expect("no thread has panicked");
            failed.insert(format!("{line}: {}", done.stderr));
        }
        printed = done.stdout;
        ((*line).to_owned(), cluster.admin.take())
    });
    costs.collect()
}

#[test]
fn every_command_is_measured_or_has_a_reason_not_to_be() {
    let folder = tempfile::tempdir().unwrap();
    program::run(&["manual-pages", folder.path().to_str().unwrap()]).expecting(0);
    let pages = fs::read_dir(folder.path()).unwrap();
    let commands = Vec::from_iter(pages.filter_map(|page| {
        let name = page.unwrap().file_name();
        Some(
            name.to_str()?
                .strip_prefix("troop-")?
                .strip_suffix(".1")?
                .to_owned(),
        )
    }));
    let begins = |long: &str, short: &str| format!("{long}-").starts_with(&format!("{short}-"));
    let measured = Vec::from_iter(ABOUT_ONE.concat().iter().map(|line| line.replace(' ', "-")));
    let others = Vec::from_iter(OTHERS.iter().flat_map(|(_, commands)| commands.split(' ')));
    let unlisted = Vec::from_iter(commands.iter().filter(|command| {
        !measured.iter().any(|line| begins(line, command))
            && !others.iter().any(|other| begins(command, other))
    }));
    assert!(
        unlisted.is_empty(),
        "add these to ABOUT_ONE or to OTHERS: {unlisted:?}"
    );
    let unknown = Vec::from_iter(
        others
            .iter()
            .filter(|other| !commands.iter().any(|command| command == **other)),
    );
    assert!(unknown.is_empty(), "these commands do not exist: {unknown:?}");
}
