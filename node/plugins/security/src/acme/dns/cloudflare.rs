//! Adds and removes a TXT record with version 4 of Cloudflare's API. Cloudflare stores each value as a separate record,
//! so other values at the same name are not touched.

use super::{
    api::ProviderApi,
    txt_record::{DnsError, TxtRecord},
};
use http::{HeaderValue, StatusCode, header};
use serde_json::{Value, json};

const API: &str = "https://api.cloudflare.com/client/v4";
/// Cloudflare accepts no shorter TTL.
const TTL_S: u32 = 60;
/// The page size for lists, which is the maximum that Cloudflare allows when listing zones.
const PAGE_ITEMS: usize = 50;
/// The maximum number of pages that are read. A name has only a few TXT records, unless other programs have left old
/// records behind.
const PAGES_MAX: usize = 20;
/// Cloudflare's error codes for a record that already exists.
const EXISTS: [u64; 2] = [81_057, 81_058];

pub(super) struct Cloudflare {
    api: ProviderApi,
    authorization: HeaderValue,
    zone_id: Option<String>,
}

impl Cloudflare {
    pub fn new(token: &str, zone_id: Option<String>, endpoint: Option<&str>) -> Result<Self, String> {
        let authorization = troop_stdx::header_value(format!("Bearer {}", token.trim()));
        let mut authorization =
            authorization.map_err(|_| "dns_01.api_token has characters that no token has")?;
        authorization.set_sensitive(true);
        Ok(Cloudflare {
            api: ProviderApi::new("Cloudflare", endpoint.unwrap_or(API), |_| false)?,
            authorization,
            zone_id,
        })
    }

    pub async fn add(&self, record: &TxtRecord) -> Result<(), DnsError> {
        let body = json!({
            "type": "TXT", "name": record.fqdn.trim_end_matches('.'), "content": format!("\"{}\"", record.value),
            "ttl": TTL_S, "comment": "ACME challenge of troop",
        });
        let path = format!("/zones/{}/dns_records", self.zone_of(record).await?);
        let added = self
            .call("add the record", ("POST", &path), body.to_string())
            .await?;
        if self.zone_id.is_some() {
            self.refuse_other_zone(record, &path, added).await?;
        }
        Ok(())
    }

    /// Fails, and removes the record again, if its name is not in the zone. Cloudflare then appends the name of the zone.
    /// That name cannot be read beforehand, because `zone_id` exists for tokens that may not read zones.
    async fn refuse_other_zone(&self, record: &TxtRecord, path: &str, added: Value) -> Result<(), DnsError> {
        let records = match added {
            // An attempt whose response was lost has added the record.
            Value::Null => {
                let listed = self
                    .list(
                        "list the records",
                        &format!("{path}?type=TXT&name.startswith={}", record.fqdn),
                    )
                    .await;
                listed.map_err(|error| DnsError::Failed(error.to_string()))?
            }
            added => vec![added],
        };
        for found in records.iter().filter(|found| {
            found["content"]
                .as_str()
                .is_some_and(|text| text.trim_matches('"') == record.value)
        }) {
            if let Some(zone) = found["name"]
                .as_str()
                .and_then(|name| name.strip_prefix(&record.fqdn.to_ascii_lowercase()))
            {
                self.call(
                    "remove the record",
                    ("DELETE", &format!("{path}/{}", id_of(found)?)),
                    String::new(),
                )
                .await?;
                return Err(DnsError::Refused(format!(
                    "dns_01.zone_id is the zone {zone}, which does not have {}; remove zone_id, and give the token the permission Zone:Read",
                    record.fqdn
                )));
            }
        }
        Ok(())
    }

    pub async fn remove(&self, record: &TxtRecord) -> Result<(), DnsError> {
        let path = format!("/zones/{}/dns_records", self.zone_of(record).await?);
        let query = format!("{path}?type=TXT&name.exact={}", record.fqdn.trim_end_matches('.'));
        for found in self.list("list the records", &query).await? {
            if found["content"]
                .as_str()
                .is_some_and(|text| text.trim_matches('"') == record.value)
            {
                let record_path = format!("{path}/{}", id_of(&found)?);
                self.call("remove the record", ("DELETE", &record_path), String::new())
                    .await?;
            }
        }
        Ok(())
    }

    /// Returns the id of the record's zone. Several accounts can have a zone with the same name, so only the active
    /// zone is considered.
    async fn zone_of(&self, record: &TxtRecord) -> Result<String, DnsError> {
        if let Some(id) = &self.zone_id {
            return Ok(id.clone());
        }
        for name in record.zone_names().filter(|name| name.contains('.')) {
            let zones = self
                .list("list the zones", &format!("/zones?name={name}&status=active"))
                .await?;
            if let Some(zone) = zones.first() {
                return id_of(zone).map(str::to_owned);
            }
        }
        Err(DnsError::Refused(format!(
            "Cloudflare shows no active zone for {}; give the token the permission Zone:Read there, or set dns_01.zone_id",
            record.fqdn
        )))
    }

    async fn list(&self, action: &str, query: &str) -> Result<Vec<Value>, DnsError> {
        let mut all = Vec::new();
        for page in 1..=PAGES_MAX {
            let path = format!("{query}&per_page={PAGE_ITEMS}&page={page}");
            let result = self.call(action, ("GET", &path), String::new()).await;
            let Value::Array(items) = result.map_err(DnsError::into_refused)? else {
                return Err(DnsError::Refused(format!(
                    "Cloudflare sends no list when asked to {action}"
                )));
            };
            let is_last = items.len() < PAGE_ITEMS;
            all.extend(items);
            if is_last {
                return Ok(all);
            }
        }
        Err(DnsError::Refused(format!(
            "Cloudflare sends more than {PAGES_MAX} pages when asked to {action}"
        )))
    }

    /// Returns the member `result` of the response. A change that an earlier attempt has made counts as a success.
    async fn call(
        &self,
        action: &str,
        (method, path): (&str, &str),
        body: String,
    ) -> Result<Value, DnsError> {
        let mut request = self.api.request(method, path, body)?;
        let headers = request.headers_mut();
        headers.insert(header::AUTHORIZATION, self.authorization.clone());
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let reply = self.api.call(&request).await?;
        let (status, body) = (reply.response.status(), reply.response.body());
        let mut body: Value = serde_json::from_slice(body).unwrap_or_default();
        let errors = body["errors"].as_array().map(Vec::as_slice).unwrap_or_default();
        let is_done = match method {
            "POST"
                if errors
                    .iter()
                    .any(|error| EXISTS.iter().any(|code| error["code"] == *code)) =>
            {
                true
            }
            // In Cloudflare's published API schema, the response to a `DELETE` has no `success` field.
            "DELETE" => status == StatusCode::NOT_FOUND || (status.is_success() && body["success"] != false),
            _ => status.is_success() && body["success"] == true,
        };
        if !is_done {
            let messages = errors.iter().filter_map(|error| error["message"].as_str());
            return Err(self
                .api
                .refusal(&reply, action, &Vec::from_iter(messages).join("; ")));
        }
        Ok(body.get_mut("result").map(Value::take).unwrap_or_default())
    }
}

fn id_of(item: &Value) -> Result<&str, DnsError> {
    let id = item["id"]
        .as_str()
        .filter(|id| !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_alphanumeric()));
    id.ok_or_else(|| DnsError::Refused("Cloudflare sends an item without an id".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Arc, Mutex};
    use troop_test_kit::http_server::{HttpServer, response};

    #[tokio::test]
    async fn a_name_outside_the_configured_zone_is_refused_and_leaves_no_record() {
        for (name, exists, is_refused) in [
            ("c.a.test", false, false),
            ("c.a.test.b.test", false, true),
            ("c.a.test.b.test", true, true),
        ] {
            let deleted = Arc::new(Mutex::new(Vec::new()));
            let (noted, stored) = (
                Arc::clone(&deleted),
                json!({"id": "r1", "name": name, "content": "\"v\""}),
            );
            let server = HttpServer::start(move |request| match request.method.as_str() {
                "POST" if exists => response(400, json!({"errors": [{"code": 81_058}]}).to_string()),
                "POST" => response(200, json!({"success": true, "result": stored}).to_string()),
                "GET" => response(200, json!({"success": true, "result": [stored]}).to_string()),
                _ => {
                    noted.lock().unwrap().push(request.target.clone());
                    response(200, "{}".to_owned())
                }
            });
            let cloudflare = Cloudflare::new(
                "token",
                Some("z".to_owned()),
                Some(&format!("http://{}", server.address())),
            )
            .unwrap();
            let record = json!({"domain": "a.test", "fqdn": "c.a.test.", "value": "v", "token": "", "authorization": ""});
            let added = cloudflare.add(&serde_json::from_value(record).unwrap()).await;
            assert_eq!(
                added
                    .err()
                    .map(|error| error.to_string().contains("is the zone b.test")),
                is_refused.then_some(true)
            );
            assert_eq!(
                *deleted.lock().unwrap(),
                Vec::from_iter(is_refused.then_some("/zones/z/dns_records/r1"))
            );
        }
    }
}
