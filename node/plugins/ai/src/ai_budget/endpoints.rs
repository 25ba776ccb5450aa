//! `GET /ai-budget/spending` lists the accounts of the current and the previous period from this node's state, so it
//! needs no quorum. `PATCH` corrects the spending of one account.

use crate::{
    budgets::{
        account::{BudgetKey, Per},
        spending::Spending,
    },
    call_limits::Measure,
};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderValue, Method, Response, StatusCode, header};
use serde_json::{Value, json};
use siphasher::sip::SipHasher13;
use std::{
    hash::Hasher as _,
    sync::{Arc, OnceLock},
};
use troop_ledger::accounts::{Account, AccountKey as _, Table as _};
use troop_plugin_api::{AdminEndpoints, AdminRequest, BackgroundTasks};
use troop_stdx::clock::now_s;
use troop_web::query::{arguments, encoded};
use uuid::Uuid;

const PATH: &str = "/ai-budget/spending";

/// The default page size, which is the same as in the Admin API's entity lists.
const SIZE_DEFAULT: usize = 100;
const SIZE_MAX: usize = 1_000;

/// The highest spending that `PATCH` accepts. It equals the highest `limit` that a budget can have.
const SPENT_MAX: f64 = 1e13;

const DAY_S: u64 = 86_400;

pub(super) struct SpendingEndpoints {
    pub spending: Arc<Spending>,
    /// Gives access to the store, to look up the names of consumers and groups. It is set when the first plugin
    /// instance is configured.
    pub store: OnceLock<Arc<dyn BackgroundTasks>>,
}

#[derive(Default)]
struct Filter {
    id: Option<String>,
    budget: Option<String>,
    owner: Option<(Per, String)>,
    is_previous: bool,
    offset: usize,
    size: usize,
    /// The query arguments to repeat in the link to the next page: all of them except `offset`.
    next_page_query: String,
}

/// Returns the entity type of an account's owner, the entity field that holds the owner's name, and the JSON key under
/// which the response shows the owner.
fn entity(per: Per) -> (&'static str, &'static str, &'static str) {
    match per {
        Per::ConsumerGroup => ("consumer_groups", "name", "consumer_group"),
        Per::Consumer | Per::All => ("consumers", "username", "consumer"),
    }
}

/// Returns a hash of the whole account key. The id distinguishes an owner's accounts in different budgets that have the
/// same name.
fn account_id(key: &BudgetKey) -> String {
    let (per, measure, mut hasher) = (key.per.name(), key.measure.name(), SipHasher13::new());
    let parts = json!([key.budget, per, key.owner, measure, key.starts_s, key.ends_s]);
    hasher.write(parts.to_string().as_bytes());
    format!("{:016x}", hasher.finish())
}

impl Filter {
    fn read(query: &str) -> Result<Self, String> {
        let mut filter = Filter {
            size: SIZE_DEFAULT,
            ..Filter::default()
        };
        for argument in arguments(query) {
            let (name, value) = (argument.name, argument.value.unwrap_or_default());
            if name != "offset" {
                filter.next_page_query += &format!("{}={}&", encoded(&name), encoded(&value));
            }
            match (name.as_str(), value.as_str()) {
                ("id", _) => filter.id = Some(value),
                ("budget", _) => filter.budget = Some(value),
                ("consumer" | "consumer_group", _) if filter.owner.is_some() => {
                    return Err("only one consumer or consumer_group can be given".to_owned());
                }
                ("consumer", _) => filter.owner = Some((Per::Consumer, value)),
                ("consumer_group", _) => filter.owner = Some((Per::ConsumerGroup, value)),
                ("period", "current" | "previous") => filter.is_previous = value == "previous",
                ("period", _) => return Err("period must be current or previous".to_owned()),
                ("offset", _) => filter.offset = value.parse().map_err(|_| "invalid offset")?,
                ("size", _) => {
                    let size = value.parse().ok().filter(|size| (1..=SIZE_MAX).contains(size));
                    filter.size = size.ok_or(format!("size must be an integer between 1 and {SIZE_MAX}"))?;
                }
                _ => {
                    return Err(
                        "the arguments are budget, consumer, consumer_group, id, period, size and offset"
                            .to_owned(),
                    );
                }
            }
        }
        Ok(filter)
    }

    fn matches(&self, key: &BudgetKey, now_s: u64) -> bool {
        let is_of_owner = |(per, owner): &(Per, String)| key.per == *per && key.owner == *owner;
        self.budget.as_ref().is_none_or(|budget| key.budget == *budget)
            && self.owner.as_ref().is_none_or(is_of_owner)
            && (key.ends_s <= now_s) == self.is_previous
            && now_s < key.expires_s()
            && self.id.as_ref().is_none_or(|id| account_id(key) == *id)
    }
}

impl SpendingEndpoints {
    async fn filter(&self, query: &str) -> Result<Filter, (StatusCode, String)> {
        let mut filter = Filter::read(query).map_err(|message| (StatusCode::BAD_REQUEST, message))?;
        if let Some((per, owner)) = &mut filter.owner
            && let Some(id) = self.id_of(*per, owner).await?
        {
            *owner = id;
        }
        Ok(filter)
    }

    async fn correct(&self, query: &str, request: &AdminRequest) -> Result<Value, (StatusCode, String)> {
        let spent = match request.fields.get("spent").filter(|_| request.fields.len() == 1) {
            Some(Value::String(text)) if request.is_form => text.parse::<f64>().ok(),
            value => value.and_then(Value::as_f64),
        };
        let Some(spent) = spent.filter(|spent| (0.0..=SPENT_MAX).contains(spent)) else {
            let message = format!("the body must have only spent, a number between 0 and {SPENT_MAX}");
            return Err((StatusCode::BAD_REQUEST, message));
        };
        let filter = self.filter(query).await?;
        let (mut accounts, now_s) = (self.spending.all(), now_s());
        accounts.retain(|account| filter.matches(&account.key, now_s));
        let (status, message) = match &accounts[..] {
            [account] if self.spending.is_synchronized() => {
                let (key, before) = (&account.key, account.total().spent());
                let after = (spent * key.measure.scale()).round() as u64;
                self.spending.correct(key, after);
                tracing::info!(budget = %key.budget, owner = %key.owner, before, after, "spending was corrected");
                return Ok(self.shown(account).await);
            }
            [_] => (
                StatusCode::SERVICE_UNAVAILABLE,
                "the spending of the other nodes is unknown",
            ),
            [] => (StatusCode::NOT_FOUND, "no account matches the arguments"),
            _ => (
                StatusCode::BAD_REQUEST,
                "several accounts match the arguments; add the id of one",
            ),
        };
        Err((status, message.to_owned()))
    }

    async fn list(&self, query: &str) -> Result<Value, (StatusCode, String)> {
        let filter = self.filter(query).await?;
        // Read the synchronization state before the accounts, so that the accounts are at least as recent as that
        // state.
        let has_majority = self.spending.is_synchronized();
        let unheard = self.spending.unheard();
        let is_synchronized = has_majority && unheard.is_empty();
        let (mut accounts, now_s) = (self.spending.all(), now_s());
        accounts.retain(|account| filter.matches(&account.key, now_s));
        let mut data = Vec::new();
        for account in accounts.iter().skip(filter.offset).take(filter.size) {
            data.push(self.shown(account).await);
        }
        let end = filter.offset.saturating_add(filter.size);
        let next = (end < accounts.len()).then(|| format!("{PATH}?{}offset={end}", filter.next_page_query));
        Ok(
            json!({"data": data, "next": next, "synchronized": is_synchronized,
                "unsynchronized_nodes": unheard, "saved": self.spending.is_saved()}),
        )
    }

    /// Looks up the id of the consumer or group with this name. Returns `None` if `name` is a UUID or no entity has
    /// that name; the caller then treats `name` as an id.
    async fn id_of(&self, per: Per, name: &str) -> Result<Option<String>, (StatusCode, String)> {
        let Some(store) = self
            .store
            .get()
            .filter(|_| !name.is_empty() && Uuid::try_parse(name).is_err())
        else {
            return Ok(None);
        };
        let (entity, field, _) = entity(per);
        let found = store.records().find(entity, field, name).await;
        let found = found.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
        Ok(found.and_then(|record| Some(record.get("id")?.as_str()?.to_owned())))
    }

    async fn shown(&self, account: &Account<BudgetKey>) -> Value {
        let (key, total, limit) = (&account.key, account.total(), account.limit());
        let number = |amount: u64| match key.measure {
            Measure::Cost => Value::from(amount as f64 / key.measure.scale()),
            _ => Value::from(amount),
        };
        let mut shown = json!({
            "id": account_id(key),
            "budget": key.budget,
            "per": key.per.name(),
            "consumer": null,
            "consumer_group": null,
            "period": if key.ends_s.saturating_sub(key.starts_s) > DAY_S { "month" } else { "day" },
            "starts_at": key.starts_s,
            "ends_at": key.ends_s,
            "tokens_count_strategy": key.measure.name(),
            "limit": number(limit),
            "spent": number(total.spent()),
            "reserved": number(total.reserved),
            "remaining": number(limit.saturating_sub(total.used)),
        });
        if !key.owner.is_empty() {
            let (entity, field, member) = entity(key.per);
            let mut name = None;
            if let Some((store, id)) = self.store.get().zip(Uuid::try_parse(&key.owner).ok()) {
                // An owner that was deleted has no name.
                let record = store.record(entity, id).await.ok().flatten();
                name = record.and_then(|mut record| record.remove(field));
            }
            shown[member] = json!({"id": key.owner, field: name});
        }
        shown
    }
}

impl AdminEndpoints for SpendingEndpoints {
    fn paths(&self) -> Vec<String> {
        vec![PATH.to_owned()]
    }

    fn methods(&self, path: &str) -> Option<Vec<Method>> {
        (path.trim_end_matches('/') == PATH).then(|| vec![Method::GET, Method::PATCH])
    }

    fn respond(&self, request: AdminRequest) -> BoxFuture<'_, Response<Bytes>> {
        Box::pin(async move {
            let query = request.target.split_once('?').map_or("", |(_, query)| query);
            let result = match request.method {
                Method::PATCH => self.correct(query, &request).await,
                _ => self.list(query).await,
            };
            let (status, document) = match result {
                Ok(document) => (StatusCode::OK, document),
                Err((status, message)) => (status, json!({ "message": message })),
            };
            let mut response = Response::new(Bytes::from(document.to_string()));
            *response.status_mut() = status;
            let json = HeaderValue::from_static("application/json; charset=utf-8");
            response.headers_mut().insert(header::CONTENT_TYPE, json);
            response
        })
    }
}
