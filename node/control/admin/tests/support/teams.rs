//! Two teams on one Admin API: the roles `a` and `b`, each with its tag and a service of its name.

use crate::{
    guarded::{Guarded, Seen},
    test_admin::TestAdmin,
};
use serde_json::{Value, json};
use std::sync::Arc;
use troop_admin::Options;
use troop_schema::Flavor;
use troop_store::{MemoryStore, WritableStore};

pub struct Teams {
    pub guarded: Guarded,
    pub a: String,
    pub b: String,
}

impl Teams {
    pub async fn new() -> Teams {
        Teams::on(Flavor::default(), Arc::new(MemoryStore::new())).await
    }

    pub async fn on(flavor: Flavor, store: Arc<dyn WritableStore>) -> Teams {
        let guarded = Guarded::of(TestAdmin::of_flavor(flavor, store, Options::default()));
        let mut teams = Teams {
            guarded,
            a: String::new(),
            b: String::new(),
        };
        for name in ["a", "b"] {
            assert_eq!(teams.set_role(name, json!({})).await.status, 200);
            let service = json!({ "name": name, "host": format!("{name}.internal"), "tags": [name] });
            teams.guarded.prepare("POST", "/services", service).await;
        }
        teams.a = teams.guarded.token("a").await;
        teams.b = teams.guarded.token("b").await;
        teams
    }

    /// A role that writes the entities with its name as tag, and has these members too.
    pub async fn set_role(&self, name: &str, mut more: Value) -> Seen {
        (more["write"], more["tags"]) = (json!(true), json!([name]));
        let path = format!("/troop/admin-roles/{name}");
        self.send(&self.guarded.local, "PUT", &path, &more).await
    }

    pub async fn send(&self, token: &str, method: &str, path: &str, body: &Value) -> Seen {
        self.guarded.send(Some(token), method, path, Some(body)).await
    }

    /// `request` is a method and a path. The response has the status, and `part` in its body.
    pub async fn check(&self, token: &str, request: &str, body: Value, status: u16, part: &str) -> Value {
        let (method, path) = request.split_once(' ').unwrap();
        let seen = self.send(token, method, path, &body).await;
        assert!(
            seen.status == status && seen.text.contains(part),
            "{request} {body}: expected {status} with {part:?}: {seen:?}"
        );
        seen.json()
    }

    /// Sends one change as `troop config apply` does. Returns the last response.
    pub async fn apply(&self, token: &str, entity: &str, id: &Value, after: Value) -> Seen {
        match self.stage(token, entity, id, after).await {
            Ok(commit) => self.send(token, "POST", &commit, &json!({})).await,
            Err(refused) => refused,
        }
    }

    /// Opens a change set with one change. Returns the path that commits it.
    pub async fn stage(&self, token: &str, entity: &str, id: &Value, after: Value) -> Result<String, Seen> {
        let records = self.send(token, "GET", "/troop/records", &Value::Null).await;
        let head: Value = serde_json::from_str(records.text.lines().next().unwrap()).unwrap();
        let since = json!({ "revision": head["revision"] });
        let opened = self.check(token, "POST /troop/changes", since, 201, "").await;
        let path = format!("/troop/changes/{}", opened["id"].as_str().unwrap());
        let changes = json!({ "changes": [{ "entity": entity, "id": id, "after": after }] });
        let added = self.send(token, "POST", &path, &changes).await;
        if added.status != 200 {
            return Err(added);
        }
        Ok(format!("{path}/commit"))
    }
}

/// A batch of one request.
pub fn batch(method: &str, path: &str, body: Value) -> Value {
    json!({ "operations": [{ "method": method, "path": path, "body": body }] })
}

/// A document with the service of the team `a`, which has these members too.
pub fn document(mut service: Value) -> Value {
    (service["name"], service["host"], service["tags"]) = (json!("a"), json!("a.internal"), json!(["a"]));
    json!({ "_format_version": "3.0", "services": [service] })
}

/// A certificate of a team.
pub fn certificate(team: &str, snis: &[&str]) -> Value {
    let pem = |name: &str| {
        let path = format!(
            "{}/../../config/schema/tests/pem/{name}",
            env!("CARGO_MANIFEST_DIR")
        );
        std::fs::read_to_string(path).unwrap()
    };
    json!({ "cert": pem("ec.crt"), "key": pem("ec.key"), "snis": snis, "tags": [team] })
}
