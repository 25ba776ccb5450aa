//! Makes changes through the Admin API of one node, with the token of a role where a team would make them.

use crate::{
    changes::{
        ledger::{Ledger, RAISED_LEVEL},
        shop::{self, BROKEN_HOST, PART_BYTES, PARTS, ROUTE, SERVICE, VERSION_MARK},
    },
    client::Client,
    host::trace,
};
use bytes::Bytes;
use http::{Request, header};
use serde_json::{Value, json};
use std::time::Duration;
use troop_admin::Service as _;
use troop_store::{Revision, read};
use troop_writer::guards::StoredGuard;

const ADMIN: &str = "admin";
/// Each team has a role with this name, which may write the entities with this tag.
const TEAMS: [&str; 2] = ["shop", "document"];
const TTL_S: u64 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Creates the shop, the roles and their tokens. It can be repeated.
    SetUp,
    /// Writes a new version of the document, which is staged over several entries.
    Document,
    RollBackDocument,
    /// Changes the shop with this argument, such as `guard=4s`.
    Guarded {
        argument: &'static str,
        is_harmful: bool,
    },
    /// Confirms or undoes the newest pending guard.
    EndGuard(&'static str),
    Encrypt(bool),
    NewDataKey,
    PurgeHistory,
    RaiseLevel,
    LowerLevel,
    /// Creates a key and a block that expire.
    Expiring,
    /// Creates a key and deletes it.
    Revoke,
}

struct Answer {
    body: Value,
    revision: Option<Revision>,
}

/// Whether a request that has failed may have been applied nevertheless.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Failure {
    Refused,
    Unknown,
}

impl Client {
    /// Returns whether the change was acknowledged.
    pub async fn make(&self, change: Change) -> bool {
        trace::note(format_args!("is asked for {change:?}"));
        let number = self.ledger(Ledger::next_number);
        let made = match change {
            Change::SetUp => self.set_up(number).await,
            Change::Document => self.write_document(number).await,
            Change::RollBackDocument => self.roll_back_document().await,
            Change::Guarded { argument, is_harmful } => {
                let host = if is_harmful { BROKEN_HOST } else { "shop.test" };
                let (request, body) = (
                    format!("PATCH /services/shop?{argument}"),
                    json!({"host": host, "port": number}),
                );
                self.call_with("shop", &request, &body, Some(number))
                    .await
                    .map(drop)
            }
            Change::EndGuard(action) => self.end_guard(action).await,
            Change::Encrypt(is_on) => {
                let state = json!({"state": if is_on { "on" } else { "off" }});
                self.send("PUT /troop/encryption", state).await
            }
            Change::NewDataKey => self.send("POST /troop/encryption/data-key", json!({})).await,
            Change::PurgeHistory => {
                let latest = *self.node.records.applied().borrow();
                self.send(&format!("DELETE /troop/history?before={latest}"), json!({}))
                    .await
            }
            Change::RaiseLevel | Change::LowerLevel => self.set_level(change == Change::RaiseLevel).await,
            Change::Expiring => self.create_expiring(number).await,
            Change::Revoke => self.revoke(number).await,
        };
        made.is_ok()
    }

    async fn set_up(&self, number: u16) -> Result<(), Failure> {
        let service = json!({"name": "shop", "url": "http://shop.test", "tags": ["shop"]});
        self.send(&format!("PUT /services/{SERVICE}"), service).await?;
        let route = json!({"name": "shop", "paths": ["/shop"]});
        self.send(&format!("PUT /services/shop/routes/{ROUTE}"), route)
            .await?;
        self.send("PUT /consumers/ann", json!({})).await?;
        for part in 0..PARTS {
            let service = json!({"url": "http://document.test", "tags": ["document"]});
            self.send(&format!("PUT /services/{}", shop::part_ids(part).1), service)
                .await?;
        }
        for team in TEAMS {
            self.send(
                &format!("PUT /troop/admin-roles/{team}"),
                json!({"write": true, "tags": [team]}),
            )
            .await?;
            let token = json!({"name": format!("{team}-{number}"), "role": team});
            let created = self.call(ADMIN, "POST /troop/admin-tokens", &token).await?;
            let token = created.body["token"].as_str().unwrap_or_default().to_owned();
            self.ledger(|ledger| ledger.tokens.insert(team, token));
        }
        Ok(())
    }

    async fn write_document(&self, version: u16) -> Result<(), Failure> {
        let epoch = self.epoch();
        self.ledger(|ledger| ledger.set_may_be_written(version, false));
        let revision = self
            .node
            .records
            .linearize(Duration::from_secs(5))
            .await
            .map_err(|_| Failure::Refused)?;
        let opening = json!({"revision": revision.get(), "selection": {"keep_others": true}});
        let opened = self.call("document", "POST /troop/changes", &opening).await?;
        let request = format!(
            "POST /troop/changes/{}",
            opened.body["id"].as_str().unwrap_or_default()
        );
        for (id, service) in (0..PARTS).map(shop::part_ids) {
            let body = format!("{VERSION_MARK}{version} {}", "x".repeat(PART_BYTES));
            let config = json!({"body": body, "echo": false, "status_code": 503});
            let after = json!({
                "id": id, "name": "request-termination", "service": {"id": service},
                "enabled": true, "protocols": ["http"], "config": config,
            });
            let changes = json!({"changes": [{"entity": "plugins", "id": id, "after": after}]});
            self.call("document", &request, &changes).await?;
        }
        self.ledger(|ledger| ledger.set_may_be_written(version, true));
        let committed = self
            .call("document", &format!("{request}/commit"), &json!({}))
            .await;
        if committed
            .as_ref()
            .is_err_and(|failure| *failure == Failure::Refused)
        {
            self.ledger(|ledger| ledger.set_may_be_written(version, false));
        }
        let revision = committed?.revision.ok_or(Failure::Unknown)?;
        self.record(epoch, |history| {
            history.ledger.documents.push(revision);
            history
                .ledger
                .record_version(revision, version)
                .unwrap_or_else(trace::violation);
        });
        Ok(())
    }

    async fn roll_back_document(&self) -> Result<(), Failure> {
        let revision = self
            .ledger(|ledger| ledger.documents.last().copied())
            .ok_or(Failure::Refused)?;
        self.send("POST /troop/history/rollback", json!({"only": revision.get()}))
            .await?;
        self.ledger(|ledger| ledger.documents.retain(|written| *written != revision));
        Ok(())
    }

    async fn end_guard(&self, action: &str) -> Result<(), Failure> {
        let pending = read(&*self.node.records, StoredGuard::pending).unwrap_or_default();
        let request = format!(
            "POST /troop/guards/{}/{action}",
            pending.first().ok_or(Failure::Refused)?.revision
        );
        self.call("shop", &request, &json!({})).await.map(drop)
    }

    async fn set_level(&self, is_raised: bool) -> Result<(), Failure> {
        if is_raised {
            self.send("DELETE /troop/downgrade", json!({})).await?;
        }
        self.call(
            "shop",
            "PATCH /routes/shop",
            &json!({"allow_ambiguous_paths": is_raised}),
        )
        .await?;
        if !is_raised {
            self.send("POST /troop/downgrade", json!({"level": RAISED_LEVEL - 1}))
                .await?;
        }
        Ok(())
    }

    async fn create_expiring(&self, number: u16) -> Result<(), Failure> {
        self.send(
            "POST /consumers/ann/key-auth",
            json!({"key": format!("key-{number}"), "ttl": TTL_S}),
        )
        .await?;
        let [high, low] = number.to_be_bytes();
        self.send(
            "POST /caller-blocks",
            json!({"address": format!("10.2.{high}.{low}"), "ttl": TTL_S}),
        )
        .await
    }

    async fn revoke(&self, number: u16) -> Result<(), Failure> {
        self.send(
            "POST /consumers/ann/key-auth",
            json!({"key": format!("key-{number}")}),
        )
        .await?;
        self.send(&format!("DELETE /consumers/ann/key-auth/key-{number}"), json!({}))
            .await
    }

    async fn send(&self, request: &str, body: Value) -> Result<(), Failure> {
        self.call(ADMIN, request, &body).await.map(drop)
    }

    async fn call(&self, role: &str, request: &str, body: &Value) -> Result<Answer, Failure> {
        self.call_with(role, request, body, None).await
    }

    /// `request` is a method and a target. Requests of the role `admin` have no token.
    async fn call_with(
        &self,
        role: &str,
        request: &str,
        body: &Value,
        comment: Option<u16>,
    ) -> Result<Answer, Failure> {
        let (method, target) = request
            .split_once(' ')
            .expect("invariant: a request has a method");
        let mut head = Request::builder()
            .method(method)
            .uri(target)
            .header(header::CONTENT_TYPE, "application/json");
        if let Some(token) = self.ledger(|ledger| ledger.tokens.get(role).cloned()) {
            head = head.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        if let Some(comment) = comment {
            head = head.header("X-Troop-Comment", comment);
        }
        let sent = head
            .body(Bytes::from(body.to_string()))
            .expect("invariant: the request is valid");
        let response = self.node.admin.respond(sent).await;
        let (status, text) = (
            response.status(),
            response.body().as_bytes().cloned().unwrap_or_default(),
        );
        if status.is_success() {
            trace::note(format_args!("answers {request}: {status}"));
            let revision = response.headers().get("X-Troop-Revision");
            return Ok(Answer {
                body: serde_json::from_slice(&text).unwrap_or_default(),
                revision: revision
                    .and_then(|value| value.to_str().ok()?.parse().ok())
                    .map(Revision::new),
            });
        }
        let note = format!("answers {request}: {status} {}", String::from_utf8_lossy(&text));
        match status.as_u16() {
            500 => trace::violation(note),
            _ => trace::note(note),
        }
        Err(if status.is_client_error() {
            Failure::Refused
        } else {
            Failure::Unknown
        })
    }

    fn ledger<T>(&self, access: impl FnOnce(&mut Ledger) -> T) -> T {
        access(&mut self.history.borrow_mut().ledger)
    }
}
