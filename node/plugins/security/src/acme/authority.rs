//! Orders certificates from an ACME certificate authority.

use super::{
    configured_key::ConfiguredAccountKey,
    connection::Connection,
    dns::{provider::DnsProvider, published::Publisher},
    instance::{Instance, KeyType},
    known::Message,
    order_polling,
    storage::{PLUGIN, Storage, StoredCertificate, UnfinishedOrder, account_key, lock_key, order_key},
};
use base64::Engine as _;
use instant_acme::{
    Account, AccountBuilder, AccountCredentials, AuthorizationStatus, CertificateIdentifier, ChallengeHandle,
    ChallengeType, Error, ExternalAccountKey, Identifier, NewAccount, NewOrder, Order, OrderStatus,
};
use rcgen::{
    CertificateParams, DistinguishedName, KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_RSA_SHA256, RsaKeySize,
};
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use serde_json::{Value, json};
use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};
use thiserror::Error;
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};
use troop_plugin_api::{RecordError, Records};
use troop_plugins_shared::base64_engines::BASE64_URL;
use troop_stdx::clock::now_s;

/// The longest `Retry-After` that an order waits out instead of failing. It has to be short, because the order's lock
/// lasts for five minutes.
const SHORT_PAUSE: Duration = Duration::from_secs(60);
const SHORT_PAUSES_MAX: u32 = 2;
/// The upper limit for a `Retry-After` from the CA. The longest rate limit windows of Let's Encrypt are one week.
const PAUSE_MAX: Duration = Duration::from_secs(7 * 24 * 3_600);
/// How long an order waits for its challenge to reach the other nodes through the Raft log, because the CA may contact
/// any node.
const CHALLENGE_PROPAGATION_TIME: Duration = Duration::from_millis(500);
/// How long later attempts continue an order instead of placing a new one. A CA may have lost an order that takes longer.
const UNFINISHED_TTL: Duration = Duration::from_secs(2 * 24 * 3_600);
/// How long the creation of an account may take. It needs three calls to the CA.
const ACCOUNT_TIME: Duration = Duration::from_secs(100);
/// How often an order polls the store for the account that another order is creating.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The ACME error type for an unknown account (RFC 8555, section 6.7).
const NO_ACCOUNT: &str = "urn:ietf:params:acme:error:accountDoesNotExist";

#[derive(Debug, Error)]
pub(super) enum OrderError {
    #[error("the authority refused or failed: {0}")]
    Authority(#[from] Error),
    #[error(transparent)]
    Records(#[from] RecordError),
    #[error("the key cannot be made: {0}")]
    Key(#[from] rcgen::Error),
    #[error("account_key cannot be used: {0}")]
    AccountKey(String),
    #[error("not offered by the authority")]
    NotOffered,
    /// All challenges failed. The text has the reason for each challenge.
    #[error("the authority could not reach the nodes under this name: {0}")]
    Unproven(String),
    /// The DNS record could not be published, so the CA was not asked to validate it.
    #[error("the record of dns-01 cannot be published: {0}")]
    Unpublished(String),
    #[error("the authority did not accept the record of dns-01: {0}")]
    RecordRefused(String),
    /// No order was placed, because the name is in backoff. The text is the reason why the previous order failed.
    #[error("{0}")]
    Paused(String),
    /// No order was placed, because clients have requested too many names on demand.
    #[error("on_demand_limit is reached for {0}; put the name into domains, or order it with POST /acme")]
    Limited(String),
    #[error("{0}")]
    Other(&'static str),
}

/// An order that has failed.
pub(super) struct Failure {
    pub error: OrderError,
    /// The delay that the CA requested with `Retry-After`.
    pub pause: Option<Duration>,
    /// Whether the failure and its delay also apply to orders for other names.
    pub is_for_all: bool,
    /// Whether the CA rejected this particular name, as opposed to an outage or a problem with the account.
    pub is_about_name: bool,
    /// Whether the CA received the signing request, so that it may count a certificate against its rate limits even
    /// though none arrived.
    pub may_be_issued: bool,
}

/// Orders a certificate for `name`, which can take several minutes. `replaced` is the id of the certificate that is
/// being renewed, and `lock` is the key of the lock that the caller holds for this order.
pub(super) async fn order(
    instance: &Instance,
    records: &dyn Records,
    name: &str,
    lock: &str,
    replaced: Option<&CertificateIdentifier<'static>>,
) -> Result<StoredCertificate, Failure> {
    let key = own_key(instance, records).await.map_err(|reason| Failure {
        error: OrderError::AccountKey(reason),
        pause: None,
        is_for_all: false,
        is_about_name: false,
        may_be_issued: false,
    })?;
    let connection = Connection::new(key);
    let mut attempt = Attempt {
        instance,
        records,
        name,
        lock,
        replaced,
        connection: &connection,
        has_account: false,
        has_finalized: AtomicBool::new(false),
    };
    let mut pauses = 0;
    loop {
        let error = match attempt.run().await {
            Ok(certificate) => return Ok(certificate),
            Err(error) => error,
        };
        let last = connection.last();
        match last.retry_after {
            Some(pause) if last.is_busy() && pause <= SHORT_PAUSE && pauses < SHORT_PAUSES_MAX => {
                sleep(pause).await
            }
            pause => {
                let is_for_all = last.status == 503 || !attempt.has_account;
                let is_about_name = match error {
                    OrderError::Unproven(_) | OrderError::RecordRefused(_) => true,
                    OrderError::Authority(_) => attempt.has_account && (200..500).contains(&last.status),
                    _ => false,
                };
                return Err(Failure {
                    error,
                    pause: pause.map(|pause| pause.min(PAUSE_MAX)),
                    is_for_all,
                    is_about_name,
                    may_be_issued: attempt.has_finalized.load(Relaxed),
                });
            }
        }
        pauses += 1;
    }
}

async fn own_key(instance: &Instance, records: &dyn Records) -> Result<Option<ConfiguredAccountKey>, String> {
    let Some(name) = &instance.account_key else {
        return Ok(None);
    };
    let external = instance.external.as_ref().and_then(|(_, key)| external_key(key));
    ConfiguredAccountKey::read(name, external.as_deref(), records)
        .await
        .map(Some)
}

struct Attempt<'a> {
    instance: &'a Instance,
    records: &'a dyn Records,
    name: &'a str,
    lock: &'a str,
    replaced: Option<&'a CertificateIdentifier<'static>>,
    connection: &'a Connection,
    has_account: bool,
    has_finalized: AtomicBool,
}

impl Attempt<'_> {
    async fn run(&mut self) -> Result<StoredCertificate, OrderError> {
        let storage = Storage(self.records);
        let mut key = account_key(&self.instance.directory, &self.instance.email);
        if let Some(account_key_pair) = &self.connection.key {
            key = format!("{key}:{}", account_key_pair.thumbprint);
        }
        self.has_account = false;
        let known = account(self.instance, self.connection, &key, &storage).await?;
        self.has_account = true;
        match self.certificate(&known).await {
            // The CA does not know the stored account, probably because it was reinstalled, so a new account is
            // created.
            Err(OrderError::Authority(Error::Api(problem)))
                if problem.r#type.as_deref() == Some(NO_ACCOUNT) =>
            {
                forget(&known, &key, &storage).await?;
                let new = account(self.instance, self.connection, &key, &storage).await?;
                self.certificate(&new).await
            }
            result => result,
        }
    }

    async fn certificate(&self, account: &Account) -> Result<StoredCertificate, OrderError> {
        let name = self.name;
        if let Some((order, key)) = self.unfinished(account).await? {
            return self.sign(account, order, key).await;
        }
        let mut reasons = Vec::new();
        // dns-01 is used only for configured names, because names that are ordered on demand are usually in other
        // people's zones.
        if let Some(provider) = self.instance.dns.as_ref().filter(|_| self.instance.lists(name)) {
            match self.certificate_by_dns(account, provider).await {
                // Fall back to the other challenges, because the name may be in a zone that the DNS provider does not
                // host.
                Err(OrderError::Unpublished(reason)) if !name.starts_with("*.") => {
                    tracing::warn!(
                        name,
                        reason,
                        "dns-01 is not possible; trying the other challenges"
                    );
                    reasons.push(format!("dns-01: {reason}"));
                }
                result => return result,
            }
        }
        // Both challenges are tried, because port 80 may be closed and port 443 may be served by another server.
        for (kind, challenge) in [
            (ChallengeType::Http01, "http-01"),
            (ChallengeType::TlsAlpn01, "tls-alpn-01"),
        ] {
            let mut order = self.new_order(account).await?;
            let reason = match self.ready(&mut order, &kind).await {
                Ok(OrderStatus::Ready) => return self.finish(account, order).await,
                Ok(status) => refusal(&mut order).await.unwrap_or_else(|| format!("{status:?}")),
                // Some CAs, such as step-ca, validate the name synchronously and return a failure as an error response.
                Err(OrderError::Authority(Error::Api(problem))) if !self.connection.last().is_busy() => {
                    problem.to_string()
                }
                Err(error @ OrderError::NotOffered) => error.to_string(),
                Err(error) => return Err(error),
            };
            tracing::warn!(
                name,
                challenge,
                reason,
                "the authority did not accept a challenge"
            );
            reasons.push(format!("{challenge}: {reason}"));
        }
        Err(OrderError::Unproven(reasons.join("; ")))
    }

    async fn certificate_by_dns(
        &self,
        account: &Account,
        provider: &DnsProvider,
    ) -> Result<StoredCertificate, OrderError> {
        let mut order = self.new_order(account).await?;
        let status = match self.pending_dns_challenge(&mut order).await? {
            // The CA still has a valid authorization from an earlier order.
            None => order_polling::validation(&mut order, self.connection).await?,
            Some((token, authorization)) => {
                let publisher = Publisher {
                    storage: &Storage(self.records),
                    provider,
                    name: self.name,
                    lock: (self.lock, self.instance.backoff),
                };
                let message = serde_json::to_vec(&Message::DnsRecord).unwrap_or_default();
                let noted = async { self.records.broadcast(PLUGIN, message.into()).await };
                let validated =
                    publisher.with_record((&token, &authorization), noted, self.validate_by_dns(&mut order));
                validated.await?.map_err(OrderError::Unpublished)??
            }
        };
        if status != OrderStatus::Ready {
            let reason = refusal(&mut order).await.unwrap_or_else(|| format!("{status:?}"));
            return Err(OrderError::RecordRefused(reason));
        }
        self.finish(account, order).await
    }

    /// Returns the token and the key authorization of the dns-01 challenge, or `None` if the name is already
    /// authorized. Each order has exactly one name.
    async fn pending_dns_challenge(&self, order: &mut Order) -> Result<Option<(String, String)>, OrderError> {
        let mut authorizations = order.authorizations();
        let authorization = authorizations.next().await.transpose()?;
        let Some(mut authorization) =
            authorization.filter(|candidate| candidate.status == AuthorizationStatus::Pending)
        else {
            return Ok(None);
        };
        let challenge = authorization.challenge(ChallengeType::Dns01);
        let challenge =
            challenge.ok_or_else(|| OrderError::Unpublished(OrderError::NotOffered.to_string()))?;
        let authorization = key_authorization(&challenge, self.connection.key.as_deref());
        Ok(Some((challenge.token.clone(), authorization)))
    }

    async fn validate_by_dns(&self, order: &mut Order) -> Result<OrderStatus, OrderError> {
        if let Some(authorization) = order.authorizations().next().await {
            let mut authorization = authorization?;
            let challenge = authorization.challenge(ChallengeType::Dns01);
            match challenge.ok_or(OrderError::NotOffered)?.set_ready().await {
                // Some CAs, such as step-ca, validate the record synchronously and return a failure as an error
                // response.
                Err(Error::Api(problem)) if !self.connection.last().is_busy() => {
                    return Err(OrderError::RecordRefused(problem.to_string()));
                }
                result => result?,
            }
        }
        Ok(order_polling::validation(order, self.connection).await?)
    }

    /// Creates an order. A renewal names the certificate that it replaces, because that may exempt it from the CA's
    /// rate limits.
    async fn new_order(&self, account: &Account) -> Result<Order, Error> {
        let names = [Identifier::Dns(self.name.to_owned())];
        if let Some(id) = self.replaced {
            match account
                .new_order(&NewOrder::new(&names).replaces(id.clone()))
                .await
            {
                // Retry as a plain order: the CA may not support renewal information, or the certificate may belong to
                // another account or already be replaced.
                Err(error) if !self.connection.last().is_busy() => {
                    tracing::debug!(name = self.name, %error, "a certificate is ordered as a new one");
                }
                result => return result,
            }
        }
        account.new_order(&NewOrder::new(&names)).await
    }

    async fn ready(&self, order: &mut Order, kind: &ChallengeType) -> Result<OrderStatus, OrderError> {
        prove(
            order,
            kind,
            self.name,
            self.connection.key.as_deref(),
            self.records,
        )
        .await?;
        Ok(order_polling::validation(order, self.connection).await?)
    }

    /// Returns the order that an earlier attempt has left after the name was proven, if the CA can still complete it.
    async fn unfinished(&self, account: &Account) -> Result<Option<(Order, KeyPair)>, OrderError> {
        let (storage, key) = (
            Storage(self.records),
            order_key(self.name, &self.instance.directory),
        );
        let Some(UnfinishedOrder { url, key_pair }) = storage.get(&key).await? else {
            return Ok(None);
        };
        match account
            .order(url)
            .await
            .map(|mut order| (order.state().status, order))
        {
            Ok((OrderStatus::Ready | OrderStatus::Processing | OrderStatus::Valid, order)) => {
                Ok(Some((order, KeyPair::from_pem(&key_pair)?)))
            }
            Err(error) if self.is_temporary() => Err(error.into()),
            _ => Ok(storage.remove(&key).await.map(|()| None)?),
        }
    }

    /// Returns whether the last call may succeed when it is repeated.
    fn is_temporary(&self) -> bool {
        let last = self.connection.last();
        last.is_outage() || last.is_busy()
    }

    /// Stores the order with its key before the CA signs, because CAs sign only a few certificates for a name each week.
    async fn finish(&self, account: &Account, order: Order) -> Result<StoredCertificate, OrderError> {
        let key = new_key(self.instance.key_type).await?;
        let unfinished = json!(UnfinishedOrder {
            url: order.url().to_owned(),
            key_pair: key.serialize_pem()
        });
        Storage(self.records)
            .replace_for(
                &order_key(self.name, &self.instance.directory),
                &unfinished,
                Some(UNFINISHED_TTL),
            )
            .await?;
        self.sign(account, order, key).await
    }

    /// Completes an order, and forgets it if the CA refuses that for good.
    async fn sign(
        &self,
        account: &Account,
        order: Order,
        key: KeyPair,
    ) -> Result<StoredCertificate, OrderError> {
        let signed = self.finalize_and_fetch(account, order, key).await;
        if signed.is_err() && self.connection.last().status >= 400 && !self.is_temporary() {
            Storage(self.records)
                .remove(&order_key(self.name, &self.instance.directory))
                .await?;
        }
        signed
    }

    async fn finalize_and_fetch(
        &self,
        account: &Account,
        mut order: Order,
        key: KeyPair,
    ) -> Result<StoredCertificate, OrderError> {
        let mut parameters = CertificateParams::new([self.name.to_owned()])?;
        parameters.distinguished_name = DistinguishedName::new();
        let request = parameters.serialize_request(&key)?;
        self.has_finalized.store(true, Relaxed);
        if order.state().status == OrderStatus::Ready {
            order.finalize_csr(request.der()).await?;
        }
        let certificate = order_polling::certificate(&mut order, self.connection).await?;
        Ok(StoredCertificate {
            certificate: self.preferred(account, certificate).await,
            key: key.serialize_pem(),
            ordered_s: now_s(),
            early: 0,
            directory: Some(self.instance.directory.clone()),
        })
    }

    /// Returns the alternate chain that leads to the preferred root, or the default chain `usual` if there is none. The
    /// CA's most recent response must be the one that contained `usual`.
    async fn preferred(&self, account: &Account, usual: String) -> String {
        let Some(root) = self
            .instance
            .preferred_chain
            .as_deref()
            .filter(|root| !leads_to(&usual, root))
        else {
            return usual;
        };
        for url in self.connection.last().alternates {
            // `order` is the library's only way to send a signed request to an arbitrary URL. It fails because the
            // response is not an order, but the connection records the body.
            _ = account.order(url).await;
            let chain = String::from_utf8_lossy(&self.connection.last().body).into_owned();
            if leads_to(&chain, root) {
                return chain;
            }
        }
        tracing::warn!(
            name = self.name,
            root,
            "the authority has no chain to the preferred root"
        );
        usual
    }
}

/// Whether the issuer of the chain's last certificate has the common name `root`.
fn leads_to(chain: &str, root: &str) -> bool {
    let Some(Ok(last)) = CertificateDer::pem_slice_iter(chain.as_bytes()).last() else {
        return false;
    };
    x509_parser::parse_x509_certificate(&last).is_ok_and(|(_, last)| {
        last.issuer()
            .iter_common_name()
            .any(|name| name.as_str().is_ok_and(|name| name == root))
    })
}

/// Returns the CA's error message for the first failed challenge of the order.
async fn refusal(order: &mut Order) -> Option<String> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let authorization = authorization.ok()?;
        let mut problems = authorization
            .challenges
            .iter()
            .filter_map(|challenge| challenge.error.as_ref());
        if let Some(problem) = problems.next() {
            return Some(problem.to_string());
        }
    }
    None
}

/// Loads the ACME account from the store, or creates it. Only one order creates the account while the others wait,
/// because CAs rate-limit new accounts and some accept an external account binding only once.
async fn account(
    instance: &Instance,
    connection: &Connection,
    key: &str,
    storage: &Storage<'_>,
) -> Result<Account, OrderError> {
    let builder = Account::builder_with_http(Box::new(connection.clone()));
    let (lock, until) = (lock_key(key), Instant::now() + ACCOUNT_TIME);
    let mut is_locked = false;
    let known = loop {
        // The account is read again after the lock is acquired, because another order may have created it just before.
        let known: Option<AccountCredentials> = storage.get(key).await?;
        if known.is_some() || is_locked {
            break known;
        }
        is_locked = storage.create(&lock, &Value::Null, Some(ACCOUNT_TIME)).await?;
        if !is_locked {
            if Instant::now() >= until {
                return Err(OrderError::Other(
                    "another order takes too long to make the account",
                ));
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    let account = match known {
        Some(known) => builder.from_credentials(known).await.map_err(OrderError::from),
        None => new_account(instance, builder, key, storage).await,
    };
    if is_locked {
        storage.remove(&lock).await?;
    }
    account
}

async fn new_account(
    instance: &Instance,
    builder: AccountBuilder,
    key: &str,
    storage: &Storage<'_>,
) -> Result<Account, OrderError> {
    let external = match &instance.external {
        Some((id, key)) => {
            let key = external_key(key).ok_or(OrderError::Other("eab_hmac_key is not in Base64"))?;
            Some(ExternalAccountKey::new(id.clone(), &key))
        }
        None => None,
    };
    let contact = format!("mailto:{}", instance.email);
    let wanted = NewAccount {
        contact: &[&contact],
        terms_of_service_agreed: instance.accepts_terms,
        only_return_existing: false,
    };
    let made = builder
        .create(&wanted, instance.directory.clone(), external.as_ref())
        .await?;
    let (account, credentials) = made;
    let value =
        serde_json::to_value(&credentials).map_err(|_| OrderError::Other("the account cannot be stored"))?;
    // Replace rather than create, because the store may hold an account that this version cannot parse.
    storage.replace(key, &value).await?;
    Ok(account)
}

/// Decodes an external account binding key. CAs display it in either Base64 alphabet.
pub(super) fn external_key(text: &str) -> Option<Vec<u8>> {
    let text = text.trim().replace('+', "-").replace('/', "_");
    BASE64_URL.decode(text).ok()
}

/// Removes the stored account after the CA has reported it as unknown, unless another order has already replaced it.
async fn forget(account: &Account, key: &str, storage: &Storage<'_>) -> Result<(), RecordError> {
    let stored: Option<Value> = storage.get(key).await?;
    if stored.is_some_and(|stored| stored["id"] == account.id()) {
        storage.remove(key).await?;
    }
    Ok(())
}

/// Broadcasts the challenge response to all nodes, and then tells the CA that the challenge is ready.
async fn prove(
    order: &mut Order,
    kind: &ChallengeType,
    name: &str,
    configured_key: Option<&ConfiguredAccountKey>,
    records: &dyn Records,
) -> Result<(), OrderError> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status != AuthorizationStatus::Pending {
            continue;
        }
        let challenge = authorization.challenge(kind.clone());
        let mut challenge = challenge.ok_or(OrderError::NotOffered)?;
        let message = Message::Challenge {
            name: name.to_owned(),
            token: challenge.token.clone(),
            authorization: key_authorization(&challenge, configured_key),
        };
        let message =
            serde_json::to_vec(&message).map_err(|_| OrderError::Other("the challenge cannot be sent"))?;
        records.broadcast(PLUGIN, message.into()).await?;
        sleep(CHALLENGE_PROPAGATION_TIME).await;
        challenge.set_ready().await?;
    }
    Ok(())
}

fn key_authorization(
    challenge: &ChallengeHandle<'_>,
    configured_key: Option<&ConfiguredAccountKey>,
) -> String {
    match configured_key {
        Some(key) => format!("{}.{}", challenge.token, key.thumbprint),
        None => challenge.key_authorization().as_str().to_owned(),
    }
}

async fn new_key(key_type: KeyType) -> Result<KeyPair, OrderError> {
    // The key is generated on a blocking thread, because a large RSA key takes seconds.
    let key = spawn_blocking(move || match key_type {
        KeyType::Ecdsa => KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256),
        KeyType::Rsa(bits) => {
            let size = match bits {
                2048 => RsaKeySize::_2048,
                3072 => RsaKeySize::_3072,
                _ => RsaKeySize::_4096,
            };
            KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, size)
        }
    });
    Ok(key.await.map_err(|_| OrderError::Other("this node stops"))??)
}
