//! Adds and removes a record with the API of Amazon Route 53.
//!
//! All values of a name are one record set there. A change deletes the set as it was read and creates the new one in a single
//! transaction, which fails if another program has changed the set meanwhile. So no value of another program is lost.

use super::{
    api::{ProviderApi, Reply},
    propagation::Polling,
    txt_record::{DnsError, TTL_S, TxtRecord},
};
use bytes::Bytes;
use http::{HeaderValue, Response, header};
use std::{sync::Arc, time::Duration};
use troop_plugin_api::BackgroundTasks;
use troop_plugins_shared::aws::{
    Environment,
    credentials::CredentialProvider,
    sign,
    sources::{Role, Sources},
    xml::{self, element, elements},
};

const VERSION: &str = "2013-04-01";
/// The Route 53 endpoints of the special AWS partitions, as the region prefix, the API host and the signing region.
const PARTITIONS: [(&str, &str, &str); 7] = [
    ("cn-", "route53.amazonaws.com.cn", "cn-northwest-1"),
    ("us-gov-", "route53.us-gov.amazonaws.com", "us-gov-west-1"),
    ("us-iso-", "route53.c2s.ic.gov", "us-iso-east-1"),
    ("us-isob-", "route53.sc2s.sgov.gov", "us-isob-east-1"),
    ("us-isof-", "route53.csp.hci.ic.gov", "us-isof-south-1"),
    ("eu-isoe-", "route53.cloud.adc-e.uk", "eu-isoe-west-1"),
    ("eusc-", "route53.amazonaws.eu", "eusc-de-east-1"),
];
const USUAL_PARTITION: (&str, &str, &str) = ("", "route53.amazonaws.com", "us-east-1");
/// The maximum number of pages that are read to find the zones with one name. Those zones are adjacent in the list, and
/// a page holds 100 zones.
const PAGES_MAX: usize = 10;
/// How many times a change is retried because another program changed the record set concurrently.
const CONFLICTS_MAX: u32 = 3;
/// The error codes whose messages are safe to quote. Messages of other errors can echo the request, including its
/// session token.
const QUOTED_ERRORS: [&str; 4] = [
    "AccessDenied",
    "InvalidChangeBatch",
    "InvalidInput",
    "NoSuchHostedZone",
];

pub(super) struct Route53 {
    api: ProviderApi,
    region: &'static str,
    credentials: CredentialProvider,
    zone_id: Option<String>,
}

/// The credentials, role and endpoint for calling Route 53, from the `dns_01` field.
pub(super) struct Access<'a> {
    /// The id and the secret of an AWS access key. Without a key, the node's AWS credentials are used.
    pub key: Option<(&'a str, &'a str)>,
    pub role_arn: Option<String>,
    pub endpoint: Option<String>,
}

impl Route53 {
    pub fn new(
        access: Access<'_>,
        zone_id: Option<String>,
        tasks: &Arc<dyn BackgroundTasks>,
    ) -> Result<Self, String> {
        let environment = Environment::of_process();
        let node_region = environment.region();
        let (host, region) = endpoint_for(node_region.as_deref().unwrap_or_default());
        let endpoint = access.endpoint.or_else(|| environment.endpoint("route_53"));
        let endpoint = endpoint.unwrap_or_else(|| format!("https://{host}"));
        let role = access.role_arn.map(|arn| Role {
            arn,
            session_name: "troop-acme".to_owned(),
            endpoint: None,
        });
        let sources = Sources::new(node_region.as_deref().unwrap_or(region), true);
        Ok(Route53 {
            api: ProviderApi::new("Route 53", &endpoint, is_throttling)?,
            region,
            credentials: CredentialProvider::new(access.key, role, sources, tasks),
            zone_id,
        })
    }

    /// Adds the record and waits until all name servers of Route 53 have it. Fails after `time_max`.
    pub async fn add(&self, record: &TxtRecord, time_max: Duration) -> Result<(), DnsError> {
        let Some(mut change) = self.change(record, true).await? else {
            return Ok(());
        };
        let path = format!("/change/{}", id_in(&change));
        let mut polling = Polling::during(time_max);
        while element(&change, "Status") != Some("INSYNC") {
            if !polling.pause().await {
                return Err(DnsError::Failed(format!(
                    "Route 53 has not spread the record within {} s",
                    time_max.as_secs()
                )));
            }
            let status = self.read("show the status of the change", &path).await;
            change = status.map_err(|error| DnsError::Failed(error.to_string()))?;
        }
        Ok(())
    }

    pub async fn remove(&self, record: &TxtRecord) -> Result<(), DnsError> {
        self.change(record, false).await.map(drop)
    }

    /// Adds the record's value to its record set, or removes it, according to `is_wanted`. Returns Route 53's XML
    /// description of the change, or `None` if no change was needed.
    async fn change(&self, record: &TxtRecord, is_wanted: bool) -> Result<Option<String>, DnsError> {
        let (path, mut conflicts) = (format!("/hostedzone/{}/rrset", self.zone_of(record).await?), 0);
        loop {
            let listed = self
                .read(
                    "list the records",
                    &format!("{path}?maxitems=1&name={}&type=TXT", record.fqdn),
                )
                .await?;
            // If no record set has this name and type, Route 53 returns the next record set instead, so the result has
            // to be checked.
            let old = element(&listed, "ResourceRecordSet")
                .filter(|set| has_name(set, &record.fqdn) && element(set, "Type") == Some("TXT"));
            let Some(batch) = change_batch(old, record, is_wanted)? else {
                return Ok(None);
            };
            let reply = self.call("POST", &format!("{path}/"), batch).await?;
            let text = String::from_utf8_lossy(reply.response.body()).into_owned();
            if reply.response.status().is_success() {
                return Ok(Some(text));
            }
            if error_code(&text) != "InvalidChangeBatch" || conflicts == CONFLICTS_MAX {
                return Err(self.refusal(&reply, "change the record"));
            }
            conflicts += 1;
        }
    }

    async fn zone_of(&self, record: &TxtRecord) -> Result<String, DnsError> {
        if let Some(id) = &self.zone_id {
            return Ok(id.clone());
        }
        for name in record.zone_names() {
            match &self.public_zones(&format!("{name}.")).await?[..] {
                [] => {}
                [only] => return Ok(only.clone()),
                several => {
                    return Err(DnsError::Refused(format!(
                        "Route 53 has several public zones {name} ({}); put the delegated one into dns_01.zone_id",
                        several.join(", ")
                    )));
                }
            }
        }
        Err(DnsError::Refused(format!(
            "Route 53 has no public zone for {}; a private one needs dns_01.zone_id",
            record.fqdn
        )))
    }

    /// Returns the ids of the public zones with this name.
    async fn public_zones(&self, name: &str) -> Result<Vec<String>, DnsError> {
        let (mut ids, mut next) = (Vec::new(), String::new());
        for _ in 0..PAGES_MAX {
            let page = self
                .read(
                    "list the zones",
                    &format!("/hostedzonesbyname?dnsname={name}{next}"),
                )
                .await?;
            let is_meant = |zone: &&str| has_name(zone, name) && element(zone, "PrivateZone") != Some("true");
            ids.extend(
                elements(&page, "HostedZone")
                    .filter(is_meant)
                    .map(|zone| id_in(zone).to_owned()),
            );
            match element(&page, "NextHostedZoneId").filter(|_| element(&page, "NextDNSName") == Some(name)) {
                Some(id) => next = format!("&hostedzoneid={id}"),
                None => return Ok(ids),
            }
        }
        Err(DnsError::Refused(format!(
            "Route 53 has too many zones {name}; set dns_01.zone_id"
        )))
    }

    async fn read(&self, action: &str, path: &str) -> Result<String, DnsError> {
        let reply = self
            .call("GET", path, String::new())
            .await
            .map_err(DnsError::into_refused)?;
        if !reply.response.status().is_success() {
            return Err(self.refusal(&reply, action).into_refused());
        }
        Ok(String::from_utf8_lossy(reply.response.body()).into_owned())
    }

    async fn call(&self, method: &str, path: &str, body: String) -> Result<Reply, DnsError> {
        let mut request = self.api.request(method, &format!("/{VERSION}{path}"), body)?;
        request
            .headers_mut()
            .insert(header::CONTENT_TYPE, HeaderValue::from_static("application/xml"));
        let unsigned =
            |error: &dyn std::fmt::Display| DnsError::Refused(format!("Route 53 cannot be called: {error}"));
        let credentials = self.credentials.get().await.map_err(|error| unsigned(&error))?;
        sign(&mut request, &credentials, self.region, "route53").map_err(|error| unsigned(&error))?;
        self.api.call(&request).await
    }

    fn refusal(&self, reply: &Reply, action: &str) -> DnsError {
        let text = String::from_utf8_lossy(reply.response.body());
        let code = error_code(&text);
        let message = xml::text(&text, "Message").filter(|_| QUOTED_ERRORS.contains(&code));
        self.api.refusal(
            reply,
            action,
            format!("{code} {}", message.unwrap_or_default()).trim_end(),
        )
    }
}

/// Builds the change request that adds the record's value to the `old` record set or removes it. Returns `None` if no
/// change is needed. Values of other programs are copied unchanged from the XML in which they were read.
fn change_batch(old: Option<&str>, record: &TxtRecord, is_wanted: bool) -> Result<Option<String>, DnsError> {
    if old.is_some_and(|set| {
        element(set, "SetIdentifier")
            .or(element(set, "AliasTarget"))
            .is_some()
    }) {
        return Err(DnsError::Refused(format!(
            "{} has a routing policy or is an alias in Route 53",
            record.fqdn
        )));
    }
    let quoted = format!("\"{}\"", record.value);
    let is_challenge_value = |value: &&str| value.contains(&record.value);
    let mut values = Vec::from_iter(elements(old.unwrap_or_default(), "Value"));
    if values.iter().any(is_challenge_value) == is_wanted {
        return Ok(None);
    }
    values.retain(|value| !is_challenge_value(value));
    values.extend(is_wanted.then_some(&*quoted));
    let change = |action, set: &str| {
        format!("<Change><Action>{action}</Action><ResourceRecordSet>{set}</ResourceRecordSet></Change>")
    };
    let mut changes = old.map(|set| change("DELETE", set)).unwrap_or_default();
    if !values.is_empty() {
        let ttl = old
            .and_then(|set| element(set, "TTL"))
            .map_or_else(|| TTL_S.to_string(), str::to_owned);
        let records = values
            .iter()
            .map(|value| format!("<ResourceRecord><Value>{value}</Value></ResourceRecord>"));
        let (name, records) = (&record.fqdn, String::from_iter(records));
        let set = format!(
            "<Name>{name}</Name><Type>TXT</Type><TTL>{ttl}</TTL><ResourceRecords>{records}</ResourceRecords>"
        );
        changes += &change("CREATE", &set);
    }
    Ok(Some(format!(
        "<ChangeResourceRecordSetsRequest xmlns=\"https://route53.amazonaws.com/doc/{VERSION}/\">\
         <ChangeBatch><Changes>{changes}</Changes></ChangeBatch></ChangeResourceRecordSetsRequest>"
    )))
}

fn has_name(xml: &str, name: &str) -> bool {
    element(xml, "Name").is_some_and(|found| found.eq_ignore_ascii_case(name))
}

/// Extracts the bare id from the `Id` element, which Route 53 writes with a prefix, as in `/hostedzone/Z1`.
fn id_in(xml: &str) -> &str {
    element(xml, "Id")
        .and_then(|id| id.rsplit('/').next())
        .unwrap_or_default()
}

/// Returns the error code of a response. A rejected batch may come as an `InvalidChangeBatch` document that has no
/// `Code` element.
fn error_code(xml: &str) -> &str {
    let of_batch = element(xml, "InvalidChangeBatch").map(|_| "InvalidChangeBatch");
    element(xml, "Code").or(of_batch).unwrap_or_default()
}

/// Route 53 throttles with the status 400.
fn is_throttling(response: &Response<Bytes>) -> bool {
    let text = String::from_utf8_lossy(response.body());
    !response.status().is_success()
        && matches!(
            error_code(&text),
            "Throttling" | "ThrottlingException" | "PriorRequestNotComplete"
        )
}

/// Returns the API host and the signing region for a node in `region`.
fn endpoint_for(region: &str) -> (&'static str, &'static str) {
    let (_, host, signed_for) = PARTITIONS
        .into_iter()
        .find(|(start, ..)| region.starts_with(start))
        .unwrap_or(USUAL_PARTITION);
    (host, signed_for)
}

#[cfg(test)]
mod tests {
    /// The expected values are from requests of botocore.
    #[test]
    fn each_partition_has_its_own_endpoint_and_signing_region() {
        for (region, host, signed_for) in [
            ("af-south-1", "route53.amazonaws.com", "us-east-1"),
            ("cn-north-1", "route53.amazonaws.com.cn", "cn-northwest-1"),
            ("us-gov-east-1", "route53.us-gov.amazonaws.com", "us-gov-west-1"),
            ("us-iso-east-1", "route53.c2s.ic.gov", "us-iso-east-1"),
            ("us-isob-east-1", "route53.sc2s.sgov.gov", "us-isob-east-1"),
            ("eu-isoe-west-1", "route53.cloud.adc-e.uk", "eu-isoe-west-1"),
            ("us-isof-east-1", "route53.csp.hci.ic.gov", "us-isof-south-1"),
            ("eusc-de-east-1", "route53.amazonaws.eu", "eusc-de-east-1"),
        ] {
            assert_eq!(super::endpoint_for(region), (host, signed_for));
        }
    }
}
