//! Admin tokens, logins of people, and what the audit log says about them.

use crate::guarded::Guarded;
use futures_util::{StreamExt as _, future::BoxFuture};
use serde_json::{Value, json};
use std::sync::Arc;
use troop_admin::{AuditLog, Login, Logins, Options};

#[tokio::test]
async fn a_token_works_until_it_is_revoked_in_either_header_and_a_used_role_stays() {
    let guarded = Guarded::new(Options::default());
    let token = guarded.token_of(json!({ "all": true })).await;
    for (name, value) in [
        ("authorization", format!("bearer {token}")),
        ("kong-admin-token", token.clone()),
    ] {
        let seen = guarded
            .send_with(&[(name, &value)], "GET", "/services", None)
            .await;
        assert_eq!(seen.status, 200, "{name}");
    }
    let admin = Some(guarded.local.as_str());
    let listed = guarded.send(admin, "GET", "/troop/admin-tokens", None).await;
    assert!(
        !listed.text.contains(token.rsplit('.').next().unwrap()),
        "{listed:?}"
    );
    let row = listed.json()["tokens"][0].clone();
    assert_eq!((&row["name"], &row["role"]), (&json!("tester"), &json!("team")));
    assert!(row["last_used_at"].as_u64() >= row["created_at"].as_u64());
    let used = guarded
        .send(admin, "DELETE", "/troop/admin-roles/team", None)
        .await;
    assert_eq!(used.status, 409, "{used:?}");
    let path = format!("/troop/admin-tokens/{}", row["id"].as_str().unwrap());
    assert_eq!(guarded.send(admin, "DELETE", &path, None).await.status, 204);
    assert_eq!(guarded.send(admin, "DELETE", &path, None).await.status, 404);
    let seen = guarded.send(Some(&token), "GET", "/services", None).await;
    assert_eq!(seen.status, 401);
    assert!(seen.message().contains("was revoked"), "{seen:?}");
    assert_eq!(
        guarded
            .send(admin, "DELETE", "/troop/admin-roles/team", None)
            .await
            .status,
        204
    );
    let unknown = json!({ "name": "x", "role": "team" });
    let refused = guarded
        .send(admin, "POST", "/troop/admin-tokens", Some(&unknown))
        .await;
    assert!(refused.message().contains("there is no 'team'"), "{refused:?}");
    // It would live for 90 days.
    let misspelt = json!({ "name": "x", "role": "read-only", "ttl": 60 });
    let refused = guarded
        .send(admin, "POST", "/troop/admin-tokens", Some(&misspelt))
        .await;
    assert!(refused.message().contains("ttl: unknown"), "{refused:?}");
}

#[tokio::test]
async fn open_events_end_when_their_token_loses_its_role() {
    for is_revoked in [true, false] {
        let guarded = Guarded::new(Options::default());
        let token = guarded.token_of(json!({ "all": true })).await;
        guarded
            .prepare("POST", "/consumers", json!({ "username": "ann" }))
            .await;
        let mut events = guarded.events(&token).await;
        let seen = events.next().await.unwrap();
        assert!(String::from_utf8_lossy(&seen).contains("ann"), "{seen:?}");
        if is_revoked {
            let admin = Some(guarded.local.as_str());
            let listed = guarded.send(admin, "GET", "/troop/admin-tokens", None).await;
            let id = listed.json()["tokens"][0]["id"].as_str().unwrap().to_owned();
            let path = format!("/troop/admin-tokens/{id}");
            guarded.prepare("DELETE", &path, Value::Null).await;
        } else {
            let role = json!({ "tags": ["team-a"] });
            guarded.prepare("PUT", "/troop/admin-roles/team", role).await;
        }
        guarded
            .prepare("POST", "/consumers", json!({ "username": "bob" }))
            .await;
        assert_eq!(events.next().await, None, "{is_revoked}");
    }
}

#[tokio::test]
async fn a_response_is_never_replayed_to_another_token() {
    let guarded = Guarded::new(Options::default());
    let first = guarded.token_of(json!({ "write": true, "all": true })).await;
    let second = guarded.token("team").await;
    let send = async |token: &str| {
        let headers = [("kong-admin-token", token), ("idempotency-key", "k")];
        let body = json!({ "username": "ann" });
        guarded
            .send_with(&headers, "POST", "/consumers", Some(&body))
            .await
            .status
    };
    assert_eq!(
        (send(&first).await, send(&first).await, send(&second).await),
        (201, 201, 409)
    );
}

#[tokio::test]
async fn changes_and_refused_requests_are_in_the_audit_log_without_secrets() {
    let directory = std::env::temp_dir().join(format!("troop-audited-{}", std::process::id()));
    let _ = std::fs::remove_dir_all(&directory);
    let log = AuditLog::new(directory.clone(), 0);
    let guarded = Guarded::new(Options {
        audit_log: Some(Arc::clone(&log)),
        ..Options::default()
    });
    let admin = Some(guarded.local.as_str());
    let reader = guarded.token("read-only").await;
    guarded
        .prepare("POST", "/consumers", json!({ "username": "ann" }))
        .await;
    guarded
        .prepare("POST", "/consumers/ann/key-auth", json!({ "key": "hunter2" }))
        .await;
    guarded
        .send(admin, "DELETE", "/consumers/ann/key-auth/hunter2", None)
        .await;
    guarded.send(Some(&reader), "GET", "/services", None).await;
    // What would happen, and what an open page asks for by itself, are no events.
    let tried = guarded
        .send(admin, "DELETE", "/consumers/ann?dry_run=1", None)
        .await;
    assert_eq!(tried.status, 204, "{tried:?}");
    assert_eq!(guarded.try_read(&reader, "/troop/tokens").await, 403);
    guarded.send(Some(&reader), "DELETE", "/services/x", None).await;
    guarded.send(None, "GET", "/services", None).await;
    let text = guarded.send(admin, "GET", "/troop/audit", None).await.text;
    let lines: Vec<Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let seen: Vec<_> = lines
        .iter()
        .map(|line| {
            let who = line["who"].as_str().unwrap_or("-");
            (
                who,
                line["method"].as_str().unwrap(),
                line["path"].as_str().unwrap(),
                line["status"].as_u64().unwrap(),
            )
        })
        .collect();
    let expected = [
        ("local", "POST", "/troop/admin-tokens", 201),
        ("local", "POST", "/consumers", 201),
        ("local", "POST", "/consumers/ann/key-auth", 201),
        ("local", "DELETE", "/consumers/ann/key-auth/******", 204),
        ("tester", "DELETE", "/services/x", 403),
        ("-", "GET", "/services", 401),
    ];
    assert_eq!(seen, expected);
    assert!(
        lines[1]["revision"].as_u64() < lines[3]["revision"].as_u64(),
        "{lines:?}"
    );
    assert!(!text.contains("hunter2") && !text.contains(reader.rsplit('.').next().unwrap()));
    let rest = guarded
        .send(admin, "GET", "/troop/audit?after=4", None)
        .await
        .text;
    assert_eq!(rest.lines().next(), text.lines().nth(4));

    // Without a place for the log, changes are refused and reads go on.
    std::fs::remove_dir_all(&directory).unwrap();
    let blocked = AuditLog::new("/dev/null/audit".into(), 0);
    let guarded = Guarded::new(Options {
        audit_log: Some(blocked),
        ..Options::default()
    });
    let admin = Some(guarded.local.as_str());
    let refused = guarded
        .send(admin, "POST", "/consumers", Some(&json!({ "username": "ann" })))
        .await;
    assert_eq!(refused.status, 503);
    assert!(
        refused
            .message()
            .contains("the audit log of this node cannot be written"),
        "{refused:?}"
    );
    assert_eq!(guarded.send(admin, "GET", "/consumers", None).await.status, 200);
}

#[derive(Debug)]
struct Provider;

impl Logins for Provider {
    fn login<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<Login, String>> {
        let login = match token.split_once('=') {
            Some((name, roles)) => Ok(Login {
                name: name.to_owned(),
                roles: roles.split(',').map(str::to_owned).collect(),
                email: None,
            }),
            None => Err("token expired".to_owned()),
        };
        Box::pin(std::future::ready(login))
    }
}

#[tokio::test]
async fn a_person_has_the_roles_of_the_provider_that_exist_here() {
    let guarded = Guarded::new(Options {
        logins: Some(Arc::new(Provider)),
        ..Options::default()
    });
    let consumer = json!({ "username": "ann" });
    for (token, status, part) in [
        ("ann=staff,read-only", 403, "'read-only'"),
        ("ann=staff,read-only,admin", 201, "ann"),
        ("ann=staff", 403, "no role that exists here"),
        ("old", 401, "token expired"),
    ] {
        let seen = guarded
            .send(Some(token), "POST", "/consumers", Some(&consumer))
            .await;
        assert_eq!(seen.status, status, "{token}: {seen:?}");
        assert!(seen.text.contains(part), "{token}: {seen:?}");
    }
    // Admin tokens work as before.
    assert_eq!(
        guarded
            .send(Some(&guarded.local), "GET", "/consumers", None)
            .await
            .status,
        200
    );
}
