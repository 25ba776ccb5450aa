//! `country-restriction` with a database file that changes, breaks and disappears.

use serde_json::json;
use std::fs;
use troop_tests::{
    countries::database,
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::{Origin, echoed},
    wire::Request,
};

#[test]
fn the_file_decides_and_is_followed_and_its_last_good_copy_stays() {
    let (origin, folder) = (Origin::start("origin"), tempfile::tempdir().unwrap());
    let (file, log) = (
        folder.path().join("countries.mmdb"),
        folder.path().join("access.log"),
    );
    let mut node = Node::single(&[
        ("trusted_ips", "127.0.0.1"),
        ("proxy_access_log", log.to_str().unwrap()),
        ("proxy_access_log_format", "$status $country"),
    ]);
    let first = database(&[
        ("192.0.2.0/24", "DE"),
        ("198.51.100.0/24", "FR"),
        ("2001:db8::/32", "FR"),
    ]);
    fs::write(&file, &first).unwrap();
    node.admin().publish("shop", origin.address(), "/");
    let configure = |list: &str, code| {
        let plugin = json!({"name": "country-restriction", "config": {"database": file, list: [code]}});
        node.admin()
            .put("/plugins/00000000-0000-4000-8000-000000000001", &plugin)
    };
    let from = |address| {
        node.proxy(
            &Request::get("/")
                .header("X-Real-IP", address)
                .header("X-Country", "US"),
        )
    };
    let statuses = || {
        [
            "192.0.2.1",
            "198.51.100.1",
            "::ffff:198.51.100.1",
            "2001:db8::1",
            "10.0.0.1",
        ]
        .map(|one| from(one).status)
    };
    configure("deny", "UK").expecting(400);
    configure("allow", "DE").expecting(200);
    assert_eq!(statuses(), [200, 403, 403, 403, 403]);
    configure("deny", "FR").expecting(200);
    assert_eq!(statuses(), [200, 403, 403, 403, 200]);
    assert_eq!(echoed(&from("192.0.2.1").json(), "x-country"), ["DE"]);
    eventually(DEADLINE, "the log has the countries", || {
        let text = fs::read_to_string(&log).unwrap_or_default();
        ["200 DE", "403 FR", "200 ZZ"]
            .iter()
            .all(|line| text.contains(line))
            .then_some(())
            .ok_or(text)
    });

    let wait_for = |expected: [u16; 5], is_named: bool| {
        eventually(DEADLINE, "the node follows the file", || {
            let seen = statuses();
            let verdict = node.run_command(&["status"]).stdout;
            (seen == expected && verdict.contains("countries.mmdb") == is_named)
                .then_some(())
                .ok_or(format!("{seen:?} {verdict}"))
        });
    };
    let second = database(&[("192.0.2.0/24", "FR")]);
    for broken in [Some(first[..first.len() / 2].to_vec()), Some(database(&[])), None] {
        broken
            .map_or_else(|| fs::remove_file(&file), |bytes| fs::write(&file, bytes))
            .unwrap();
        wait_for([200, 403, 403, 403, 200], true);
        fs::write(&file, &second).unwrap();
        wait_for([403, 200, 200, 200, 200], false);
        fs::write(&file, &first).unwrap();
        wait_for([200, 403, 403, 403, 200], false);
    }

    // A node that has never read the file admits nobody.
    fs::remove_file(&file).unwrap();
    node.stop();
    node.start();
    node.wait_healthy();
    node.fetch("/").expecting(500);
}
