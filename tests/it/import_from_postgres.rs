//! Kong's Postgres database is imported with `troop import`, and by the first start of a node.
//!
//! The tests are ignored by default because they need Postgres. `./ci test --all` installs it and runs them, or reports that
//! they were not run.

use crate::import::{COLLECTIONS, configure, contents, counts, read};
use serde_json::{Value, json};
use std::{fs, net::TcpStream, time::UNIX_EPOCH};
use troop_tests::{
    admin::Admin,
    deadline::{DEADLINE, eventually},
    node::Node,
    permits::ProcessPermits,
    postgres::{PASSWORD, Postgres},
};

const TABLES: &str = include_str!("../kong_tables/3.9.sql");
const TABLES_OF_2_8: &str = include_str!("../kong_tables/2.8.sql");
const WORKSPACE: &str = "a0000000-0000-4000-8000-000000000001";

fn database(tables: &str) -> Postgres {
    Postgres::with_tables(&read("deck/shop.crt"), &read("deck/shop.key"), tables)
}

/// Kong's table for a collection.
fn table(path: &str) -> String {
    match path {
        "/key-auths" => "keyauth_credentials".to_owned(),
        "/basic-auths" => "basicauth_credentials".to_owned(),
        "/hmac-auths" => "hmacauth_credentials".to_owned(),
        "/jwts" => "jwt_secrets".to_owned(),
        "/oauth2" => "oauth2_credentials".to_owned(),
        _ => path.rsplit('/').next().unwrap_or_default().to_owned(),
    }
}

/// Writes a record of the Admin API as Kong stores it.
fn insert(table: &str, record: &Value) -> String {
    let mut row = record.as_object().cloned().expect("a record");
    let mut times = vec![format!("'ws_id', '{WORKSPACE}'")];
    for (name, value) in record.as_object().into_iter().flatten() {
        match name.as_str() {
            "created_at" | "updated_at" => times.push(format!("'{name}', to_timestamp({value})")),
            "ttl" if value.is_number() => {
                // The instant: starting Postgres takes a while.
                let now = UNIX_EPOCH.elapsed().expect("the clock is right").as_secs();
                times.push(format!("'ttl', to_timestamp({now} + {value})"));
            }
            _ if value.get("id").is_some() => {
                row.remove(name);
                row.insert(format!("{name}_id"), value["id"].clone());
            }
            _ => {}
        }
    }
    format!(
        "INSERT INTO {table} SELECT (jsonb_populate_record(NULL::{table}, $json${}$json$::jsonb || jsonb_build_object({}))).*;\n",
        Value::Object(row),
        times.join(", ")
    )
}

/// The records of all collections, as SQL.
fn rows(admin: &Admin) -> String {
    let upstreams = admin.get("/upstreams").expecting(200).json();
    let upstreams = upstreams["data"].as_array().cloned().unwrap_or_default();
    let targets = upstreams.iter().map(|upstream| {
        format!(
            "/upstreams/{}/targets",
            upstream["id"].as_str().unwrap_or_default()
        )
    });
    let mut sql = String::new();
    for path in COLLECTIONS.iter().map(|path| (*path).to_owned()).chain(targets) {
        let page = admin.get(&path).expecting(200).json();
        let records = page["data"].as_array().into_iter().flatten();
        sql.extend(records.map(|record| insert(&table(&path), record)));
    }
    sql
}

#[test]
#[ignore = "needs Postgres"]
fn an_import_from_the_database_has_the_same_result_as_one_from_the_admin_api() {
    let old = Node::single(&[]);
    configure(&old.admin());
    let postgres = database(&format!("{TABLES}{}", rows(&old.admin())));
    let new = Node::single(&[]);
    let import = ["import", "--from", &postgres.url(), "--output", "json"];

    new.run_command(&[&import[..], &["--dry-run"]].concat())
        .expecting(0);
    assert!(contents(&new.admin()).is_empty(), "a dry run wrote something");
    let report = new.run_command(&import).expecting(0);
    assert!(!report.stdout.contains("hidden"), "{report:?}");
    assert_eq!(report.json()["version"], "3.9");
    assert_eq!(contents(&new.admin()), contents(&old.admin()));

    let again = new.run_command(&import).expecting(0).json();
    for row in again["entities"].as_array().into_iter().flatten() {
        assert_eq!(row["unchanged"], row["found"], "{row}");
    }
    let from_api = format!("http://{}", old.admin().address());
    let from_api = new.run_command(&["import", "--from", &from_api, "--output", "json"]);
    for row in from_api.expecting(0).json()["entities"]
        .as_array()
        .into_iter()
        .flatten()
    {
        assert_eq!(row["unchanged"], row["found"], "{row}");
    }
}

const UNUSUAL_ROWS: &str = r#"
INSERT INTO workspaces (id, name) VALUES ('a0000000-0000-4000-8000-000000000002', 'team');
INSERT INTO services (id, ws_id, name, protocol, host, port, retries, connect_timeout, write_timeout, read_timeout, tags) VALUES
    ('10000000-0000-4000-8000-000000000001', 'a0000000-0000-4000-8000-000000000001', 'a', 'http', 'a.test', 80, 5, 1, 1, 1, '{"x y"}'),
    ('10000000-0000-4000-8000-000000000002', 'a0000000-0000-4000-8000-000000000002', 'other', 'http', 'b.test', 80, 5, 1, 1, 1, NULL);
INSERT INTO routes (id, ws_id, name, paths, hosts) VALUES
    ('20000000-0000-4000-8000-000000000001', NULL, 'r', ARRAY['/a', '~/b\d+,"c"$'], '{}');
INSERT INTO consumers (id, ws_id, username)
    SELECT ('50000000-0000-4000-8000-' || lpad(n::text, 12, '0'))::uuid, 'a0000000-0000-4000-8000-000000000001', 'user-' || n
    FROM generate_series(1, 1201) n;
INSERT INTO keyauth_credentials (id, consumer_id, key, ttl) VALUES
    ('60000000-0000-4000-8000-000000000001', '50000000-0000-4000-8000-000000000001', 'over', now() - interval '1 minute'),
    ('60000000-0000-4000-8000-000000000002', '50000000-0000-4000-8000-000000000001', 'valid', now() + interval '1 hour');
INSERT INTO hmacauth_credentials (id, consumer_id, username, secret) VALUES
    ('70000000-0000-4000-8000-000000000001', '50000000-0000-4000-8000-000000000001', 'h', '$ke$1$-id-nonce-text');
INSERT INTO plugins (id, name, service_id, enabled, config) VALUES
    ('30000000-0000-4000-8000-000000000001', 'rate-limiting', NULL, true,
        '{"minute": 5, "fault_tolerant": null, "redis_host": "r.test", "redis": {"host": null, "port": 6380}, "gone": [1]}'),
    ('30000000-0000-4000-8000-000000000002', 'rate-limiting', '10000000-0000-4000-8000-000000000001', true,
        '{"minute": 5, "redis_host": "r.test", "redis": {"host": "s.test"}}'),
    ('30000000-0000-4000-8000-000000000003', 'ip-restriction', NULL, true,
        '{"allow": {}, "deny": ["10.0.0.0/8"], "status": null, "message": ""}');
INSERT INTO filter_chains (id, name) VALUES ('80000000-0000-4000-8000-000000000001', 'f');
DROP TABLE oauth2_credentials;
"#;

const DISABLE_REFUSED_PLUGIN: &str =
    "UPDATE plugins SET enabled = false WHERE id = '30000000-0000-4000-8000-000000000002';";

#[test]
#[ignore = "needs Postgres"]
fn rows_are_imported_as_kong_reads_them() {
    let postgres = database(&format!("{TABLES}{UNUSUAL_ROWS}"));
    let new = Node::single(&[]);
    let import = ["import", "--from", &postgres.url(), "--output", "json"];
    let report = new.run_command(&import).expecting(1).json();
    let admin = new.admin();
    let get = |path: &str| admin.get(path).expecting(200).json();

    assert_eq!(get("/services")["data"].as_array().map(Vec::len), Some(1));
    assert_eq!(get("/services/a")["tags"], json!(["x y"]));
    let route = get("/routes/r");
    assert_eq!(route["paths"], json!(["/a", "~/b\\d+,\"c\"$"]));
    assert_eq!(
        (&route["protocols"], &route["service"]),
        (&json!(["http", "https"]), &Value::Null)
    );
    assert_eq!(counts(&report, "consumers")["created"], 1201, "{report}");
    admin.get("/consumers/user-1201").expecting(200);

    let keys = get("/key-auths")["data"].as_array().cloned().unwrap_or_default();
    assert_eq!((keys.len(), &keys[0]["key"]), (1, &json!("valid")));
    assert!(
        keys[0]["ttl"]
            .as_u64()
            .is_some_and(|left| (3000..=3600).contains(&left)),
        "{keys:?}"
    );

    let limit = get("/plugins/30000000-0000-4000-8000-000000000001")["config"].clone();
    assert_eq!(
        (&limit["redis"]["host"], &limit["redis"]["port"]),
        (&json!("r.test"), &json!(6380))
    );
    assert_eq!(
        (&limit["fault_tolerant"], &limit["gone"]),
        (&json!(true), &Value::Null)
    );
    let restriction = get("/plugins/30000000-0000-4000-8000-000000000003")["config"].clone();
    assert_eq!(
        (&restriction["allow"], &restriction["message"]),
        (&json!([]), &Value::Null)
    );

    let refused = report["refused"].as_array().cloned().unwrap_or_default();
    let reasons: Vec<&str> = refused
        .iter()
        .filter_map(|record| record["reason"].as_str())
        .collect();
    assert_eq!(reasons.len(), 2, "{reasons:?}");
    assert!(
        reasons.iter().any(|reason| reason.contains("redis_host")),
        "{reasons:?}"
    );
    assert!(
        reasons.iter().any(|reason| reason.contains("encrypted")),
        "{reasons:?}"
    );
    let left = json!([{"path": "filter_chains", "records": 1}, {"path": "workspaces", "records": 1}]);
    assert_eq!(report["not_taken"], left);
}

#[test]
#[ignore = "needs Postgres"]
fn a_database_of_kong_2_8_is_imported_in_the_form_of_3_9() {
    let postgres = database(TABLES_OF_2_8);
    let new = Node::single(&[]);
    let report = new.run_command(&["import", "--from", &postgres.url(), "--output", "json"]);
    assert_eq!(report.expecting(0).json()["version"], "2.8");
    let admin = new.admin();
    let get = |path: &str| admin.get(path).expecting(200).json();
    let route = get("/routes/old");
    assert_eq!(route["paths"], json!(["/c d", "~/a/\\d+"]));
    assert_eq!(route["created_at"], 1_614_834_367);
    let limit = get("/plugins/30000000-0000-4000-8000-000000000001")["config"].clone();
    assert_eq!(
        (&limit["minute"], &limit["redis"]["port"]),
        (&json!(5), &json!(6379))
    );
    let log = get("/plugins/30000000-0000-4000-8000-000000000002")["config"].clone();
    assert_eq!(log["headers"], json!({"x-a": "1, 2"}));
    assert_eq!(get("/vaults/mine")["config"]["prefix"], "my_");
    let targets = get("/upstreams/pool/targets")["data"].clone();
    assert_eq!(
        (targets.as_array().map(Vec::len), &targets[0]["weight"]),
        (Some(1), &json!(50))
    );
}

#[test]
#[ignore = "needs Postgres"]
fn a_database_that_cannot_be_imported_is_refused_with_the_reason() {
    let mut postgres = database("");
    let new = Node::single(&[]);
    let check = |url: &str, code: i32, reason: &str| {
        let output = new.run_command(&["import", "--from", url]).expecting(code);
        assert!(output.stderr.contains(reason), "{output:?}");
        assert!(!output.stderr.contains("hidden"), "{output:?}");
    };
    let url = postgres.url();
    check(&url, 1, "no tables of Kong in the schema public");
    postgres.run(TABLES);
    check(&format!("{url}&sslmode=disable"), 1, "no encryption");
    check(&format!("{url}&sslmode=verify-full"), 3, "certificate");
    check(
        &url.replace("?sslmode=require", ""),
        3,
        "skip the check with ?sslmode=require",
    );
    check(&url.replace("word", "wrong"), 1, "authentication failed");
    check(&url.replace("%40", "@"), 2, "write @ as %40");
    postgres
        .run("CREATE ROLE reader LOGIN PASSWORD 'reader'; GRANT SELECT ON schema_meta, services TO reader");
    let reader = format!(
        "postgres://reader:reader@{}/kong?sslmode=require",
        postgres.address()
    );
    check(&reader, 1, "may not read");
    postgres.run("GRANT SELECT ON ALL TABLES IN SCHEMA public TO reader");
    new.run_command(&["import", "--from", &reader]).expecting(0);
    postgres.run("UPDATE schema_meta SET pending = '{024_380_to_390}' WHERE subsystem = 'core'");
    check(&url, 1, "kong migrations finish");
    postgres.stop();
    check(&url, 3, "no Postgres answers at postgres://127.0.0.1");
}

/// Kong's settings for this database.
fn settings(postgres: &Postgres) -> Vec<(&'static str, String)> {
    vec![
        ("database", "postgres".to_owned()),
        ("pg_host", "127.0.0.1".to_owned()),
        ("pg_port", postgres.address().port().to_string()),
        ("pg_password", PASSWORD.to_owned()),
        ("pg_ssl", "on".to_owned()),
        ("pg_ssl_verify", "off".to_owned()),
    ]
}

#[test]
#[ignore = "needs Postgres"]
fn the_first_start_imports_the_database_once_and_waits_for_it() {
    let mut postgres = database(&format!("{TABLES}{UNUSUAL_ROWS}{DISABLE_REFUSED_PLUGIN}"));
    postgres.stop();
    let _permit = ProcessPermits::take(1);
    let settings = settings(&postgres);
    let settings: Vec<_> = settings
        .iter()
        .map(|(name, value)| (*name, value.as_str()))
        .collect();
    let mut node = Node::new("alone", &settings);
    node.start();
    eventually(DEADLINE, "the node waits for Postgres", || {
        let log = node.log();
        if log.contains("not imported yet") {
            Ok(())
        } else {
            Err(log)
        }
    });
    assert!(
        TcpStream::connect(node.addresses().proxy).is_err(),
        "the proxy listens without its configuration"
    );

    postgres.start();
    node.wait_healthy();
    let admin = node.admin();
    admin.get("/consumers/user-1201").expecting(200);
    assert_eq!(node.fetch("/a").status, 503, "the route has no service");
    let log = node.log();
    assert_eq!(log.matches("Kong's database imported").count(), 1, "{log}");
    assert!(
        log.contains("consumers 1201") && log.contains("redis_host"),
        "{log}"
    );
    assert!(!log.contains(PASSWORD), "{log}");

    // Later starts need no database, and do not bring back what was deleted.
    admin.delete("/routes/r").expecting(204);
    postgres.stop();
    assert_eq!(node.stop(), Some(0));
    node.start();
    node.wait_healthy();
    node.admin().get("/routes/r").expecting(404);
    assert!(!node.log().contains("Kong's database"), "{}", node.log());

    // The same settings serve the command.
    postgres.start();
    let conf = node.data_dir().with_file_name("kong.conf");
    let lines = settings.iter().map(|(name, value)| format!("{name} = {value}\n"));
    fs::write(&conf, lines.collect::<String>()).expect("a file");
    let conf = conf.display().to_string();
    node.run_command(&["import", "--from", "postgres", "--conf", &conf])
        .expecting(1);
    node.admin().get("/routes/r").expecting(200);
}

/// The plugin may be what protects a service.
#[test]
#[ignore = "needs Postgres"]
fn a_first_start_without_a_plugin_that_is_in_use_is_refused_until_the_user_decides() {
    let postgres = database(&format!("{TABLES}{UNUSUAL_ROWS}"));
    let settings = settings(&postgres);
    let settings: Vec<_> = settings
        .iter()
        .map(|(name, value)| (*name, value.as_str()))
        .collect();
    let _permit = ProcessPermits::take(2);
    let mut node = Node::new("corrected", &settings);
    let reason = node.start_refused().stderr;
    assert!(
        reason.contains("rate-limiting: ") && reason.contains("redis_host"),
        "{reason}"
    );
    postgres.run(DISABLE_REFUSED_PLUGIN);
    node.start();
    node.wait_healthy();
    node.admin().get("/services/a").expecting(200);

    postgres.run("UPDATE plugins SET enabled = true");
    let mut node = Node::new("without", &settings);
    assert_eq!(node.start_refused().code, Some(1));
    node.unset("pg_host");
    node.unset("pg_password");
    node.start();
    node.wait_healthy();
    node.admin().delete("/services/a").expecting(204);

    // Another import would undo the change.
    assert_eq!(node.stop(), Some(0));
    for (name, value) in &settings {
        node.set(name, value);
    }
    node.start();
    node.wait_healthy();
    node.admin().get("/services/a").expecting(404);
}

#[test]
#[ignore = "needs Postgres"]
fn a_node_whose_first_import_is_refused_does_not_start_empty() {
    let postgres = database(TABLES);
    let mut settings = settings(&postgres);
    settings[3].1 = "wrong".to_owned();
    let settings: Vec<_> = settings
        .iter()
        .map(|(name, value)| (*name, value.as_str()))
        .collect();
    let _permit = ProcessPermits::take(1);
    let refused = Node::new("alone", &settings).start_refused();
    assert_eq!(refused.code, Some(1));
    let reason = &refused.stderr;
    assert!(
        reason.contains("authentication failed") && reason.contains("database = off"),
        "{reason}"
    );
}
