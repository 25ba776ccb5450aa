//! No command prints a secret for a role that may not read secrets, and the node's log has none. The commands are taken
//! from the manual pages, so a new command fails this test until it is listed here.

use serde_json::json;
use std::{collections::BTreeSet, fs, thread};
use troop_tests::{
    deadline::{DEADLINE, eventually},
    node::Node,
    ports, program,
    wire::Request,
};

/// Every secret contains this text.
const MARKER: &str = "zq7wx9";

/// A token that looks signed, so that the plugin asks its issuer for the keys.
const BEARER: &str = "Bearer eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJhIn0.c2ln";

/// The command lines that read from a node. `FILE` is a configuration file without entities.
const READING: &str = "access; access --consumer ann; admin-role list; admin-token list; audit export; \
    audit verify; block list; cert list; \
    config diff FILE; config export; config export --minimal; config history; config history diff 1; \
    config history show REVISION; config rollback --only REVISION --dry-run; consumer list; consumer show ann; \
    credential list ann; encryption status; rollout list; key list; health; key list ann; node list; plugin list; \
    plugin show openid-connect --route login; plugin show request-transformer --route app; \
    route explain GET http://localhost/login; route explain GET http://localhost/login --send; route list; \
    route show app; service list; service show app; snapshot save SNAPSHOT; status; target list; token list; \
    top --once; top --once --by route; top --once --by client --route login; upstream list; upstream show pool; \
    quota show ann; usage --by both";

/// The command lines that change entities. They run as a role that may write.
const WRITING: &str = "consumer set ann custom_id=7; plugin set request-transformer --route app add.headers+=B:c; \
    plugin disable openid-connect --route login --dry-run; plugin enable openid-connect --route login scopes+=a; \
    plugin remove request-transformer --route app --dry-run; route set app strip_path=false; \
    plugin exempt cors --route app; \
    route remove login --dry-run; service set app retries=1; upstream set pool slots=99; \
    upstream remove pool --dry-run; consumer remove ann --dry-run; config apply FILE --dry-run; quota reset ann";

/// The commands that print no stored entity, only the entity that their arguments describe, or only what a file holds.
const OTHERS: &str = "admin-role admin-token block cert completions config-from-openapi config-history-purge \
    config-result config-schema config-validate consumer-add credential downgrade encryption import key \
    manual-pages node plugin-add plugin-check recover rollout route-add route-split service-add service-remove settings \
    snapshot start stop target token upstream-add version";

fn node_with_secrets() -> Node {
    let node = Node::single(&[]);
    let (admin, nowhere) = (node.admin(), ports::free());
    admin.publish("app", nowhere, "/app");
    admin.publish("login", nowhere, "/login");
    let header = json!({"add": {"headers": [format!("Authorization:{MARKER}")]}});
    let issuer =
        json!({"issuer": format!("http://u:{MARKER}@{nowhere}/?key={MARKER}"), "client_secret": [MARKER]});
    let probes = json!({"active": {"headers": {"x-key": [MARKER]}}});
    for (path, body) in [
        ("/consumers", json!({"username": "ann"})),
        ("/consumers/ann/key-auth", json!({"key": MARKER})),
        (
            "/consumers/ann/hmac-auth",
            json!({"username": "a", "secret": MARKER}),
        ),
        ("/upstreams", json!({"name": "pool", "healthchecks": probes})),
        (
            "/routes/app/plugins",
            json!({"name": "request-transformer", "config": header}),
        ),
        (
            "/routes/login/plugins",
            json!({"name": "openid-connect", "config": issuer}),
        ),
    ] {
        admin.post(path, &body).expecting(201);
    }
    node
}

fn token(node: &Node, role: &str) -> String {
    let created = node.run_command(&["admin-token", "create", role, "--role", role]);
    created.expecting(0).stdout.trim().to_owned()
}

#[test]
fn no_command_prints_a_secret_for_a_role_without_secrets() {
    let node = node_with_secrets();
    let home = tempfile::tempdir().unwrap();
    let path = |name: &str| home.path().join(name).display().to_string();
    fs::write(path("empty.json"), r#"{"_format_version": "3.0"}"#).unwrap();
    let revision = node.admin().get("/troop/history?size=1").json()["data"][0]["revision"].to_string();
    let role = json!({"all": true, "write": true, "plugins": ["openid-connect", "request-transformer"]});
    node.admin()
        .put("/troop/admin-roles/writer", &role)
        .expecting(200);
    let (reader, writer) = (token(&node, "read-only"), token(&node, "writer"));
    let run = |line: &str, token: &str| {
        let line = line
            .replace("FILE", &path("empty.json"))
            .replace("SNAPSHOT", &path("snapshot"))
            .replace("REVISION", &revision);
        let arguments = Vec::from_iter(line.split_whitespace().chain(["--admin-token", token]));
        let finished = node.run_command(&arguments);
        let printed = format!("{}{}", finished.stdout, finished.stderr);
        assert!(!printed.contains(MARKER), "{line}: {printed}");
        printed
    };

    let log_in = || node.proxy(&Request::new("GET", "/login").header("Authorization", BEARER));
    thread::scope(|scope| {
        let command = scope.spawn(|| run("tail --route=login --count=1", &reader));
        eventually(DEADLINE, "a line", || {
            log_in();
            command.is_finished().then_some(()).ok_or("none")
        });
        command.join().unwrap();
    });
    // Only the requests that make the plugin try its issuer again have the URL in their cause.
    eventually(DEADLINE, "a cause with the URL", || {
        log_in();
        let lines = node
            .admin()
            .send(&Request::new("GET", "/troop/tail").header("Kong-Admin-Token", &reader));
        let lines = lines.expecting(200).json().to_string();
        assert!(!lines.contains(MARKER), "{lines}");
        if lines.contains("http://******@") {
            Ok(())
        } else {
            Err(lines)
        }
    });
    let mut masked = 0;
    for (lines, token) in [(READING, &reader), (WRITING, &writer)] {
        for line in lines.split(';') {
            let printed = run(line, token);
            assert!(!printed.contains("Usage:"), "{line}: {printed}");
            masked += usize::from(printed.contains("******"));
            run(&format!("{line} --output json"), token);
        }
    }
    assert!(masked >= 5, "only {masked} commands printed a masked value");
    assert!(!node.log().contains(MARKER), "{}", node.log());

    program::run(&["manual-pages", &path("pages")]).expecting(0);
    let pages = fs::read_dir(path("pages"))
        .unwrap()
        .map(|page| page.unwrap().file_name());
    let commands = pages.filter_map(|page| {
        Some(
            page.to_str()?
                .strip_prefix("troop-")?
                .strip_suffix(".1")?
                .to_owned(),
        )
    });
    let lines = READING.split(';').chain(WRITING.split(';')).chain(["tail"]);
    let tried = BTreeSet::from_iter(lines.map(|line| line.trim().replace(' ', "-")));
    let begins = |long: &str, short: &str| format!("{long}-").starts_with(&format!("{short}-"));
    let unlisted = Vec::from_iter(commands.filter(|command| {
        !tried.iter().any(|line| begins(line, command))
            && !OTHERS.split_whitespace().any(|other| begins(command, other))
    }));
    assert!(unlisted.is_empty(), "list these commands: {unlisted:?}");
}
