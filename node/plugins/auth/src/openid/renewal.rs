//! Renews the tokens of sessions. A refresh token is often single-use, and a provider may end the session if it sees
//! one twice. So concurrent requests on a node share one call, and the nodes use a lease to agree on which node makes
//! it.

use super::{
    client::{CallError, ProviderCalls, Tokens},
    cluster_storage::ClusterStorage,
    engine::Engine,
    refusal::{NotRenewed, Refusal},
    session::{Session, TokenExpiry},
    signature::TokenError,
};
use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};
use troop_jose::unverified_claims;
use troop_stdx::clock::now_s;

/// Renewed tokens are remembered for requests that a browser sent before it had the new cookie.
const RENEWED_S: u64 = 60;
/// How long one call to the store may take. It normally takes milliseconds.
const STORE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a node tries to acquire the renewal lease, or to publish the tokens. It covers the election after the leader's
/// machine has died. After this time, the cluster has no quorum, and the node renews the tokens without a lease.
const ELECTION_MAX: Duration = Duration::from_secs(8);
/// The value of a lease starts with this character, which sealed tokens do not contain. In 0.5.0, a lease is empty.
const LEASE_MARK: char = '!';
/// After the renewal lease could not be acquired, the node renews tokens without a lease for this many seconds.
const UNCOORDINATED_S: u64 = 10;
/// How often a node polls the store for tokens that another node is renewing.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a node waits before it tries to acquire the lease again, after another node's renewal gave it no usable
/// tokens.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The renewal lease lasts for the timeout of a call to the provider plus this margin.
const LEASE_MARGIN: Duration = Duration::from_secs(5);

impl Engine {
    pub async fn renewed_tokens(self: &Arc<Self>, session: &Session) -> Result<Tokens, NotRenewed> {
        let (mut session, began_s) = (session.clone(), now_s());
        // An old cookie may be several renewals behind. Each cached renewal was valid for at least a second, so there
        // are at most `RENEWED_S` to step through.
        for _ in 0..=RENEWED_S {
            let mut tokens = self.next_tokens(&session).await?;
            tokens.keeps_refresh = tokens.refresh == session.tokens.refresh;
            let is_outdated = tokens
                .due_s()
                .is_some_and(|due_s| tokens.issued_s < due_s && due_s <= began_s);
            if !is_outdated {
                return Ok(tokens);
            }
            session.tokens = tokens;
        }
        Err(NotRenewed::Failed("all renewed tokens have expired".to_owned()))
    }

    /// Returns the tokens that replace the session's tokens, either from an earlier renewal or by renewing them now.
    async fn next_tokens(self: &Arc<Self>, session: &Session) -> Result<Tokens, NotRenewed> {
        let refresh = session
            .tokens
            .refresh
            .clone()
            .filter(|_| self.options.session.expiry == TokenExpiry::Renews);
        let refresh = refresh.ok_or(NotRenewed::Ended)?;
        let key = self.renewed.hash("refresh", &[&renewal_name(&session.tokens)]);
        if let Some(found) = self.renewed.get(key) {
            return Ok(found.value.clone());
        }
        let (engine, session) = (Arc::clone(self), session.clone());
        let call = self.renewals.join("renew tokens", key, || {
            Some(async move {
                // Another request may have finished the renewal in the meantime.
                if let Some(found) = engine.renewed.get(key) {
                    return Ok(found.value.clone());
                }
                let tokens = engine.renew_once(&session, &refresh).await?;
                engine.renewed.put(key, tokens.clone(), now_s() + RENEWED_S);
                Ok(tokens)
            })
        });
        let result = match call {
            Some(call) => call.result().await,
            None => None,
        };
        result.unwrap_or_else(|| Err(NotRenewed::Failed("this node stops".to_owned())))
    }

    /// Renews the tokens, or gets those that another node has renewed.
    async fn renew_once(self: &Arc<Self>, session: &Session, refresh: &str) -> Result<Tokens, NotRenewed> {
        let lease_storage = self
            .lease_storage
            .clone()
            .filter(|_| now_s() >= self.uncoordinated_until_s.load(Relaxed));
        let Some(storage) = lease_storage else {
            return self.renew(session, refresh).await;
        };
        let hash = digest(&SHA256, renewal_name(&session.tokens).as_bytes());
        let key = URL_SAFE_NO_PAD.encode(hash);
        let (provider, _) = self.provider().await?;
        let lease = provider.http().timeout() + LEASE_MARGIN;
        let deadline = Instant::now() + ELECTION_MAX + lease;
        let holder = format!("{LEASE_MARK}{:032x}", rand::random::<u128>());
        while Instant::now() < deadline {
            if self.may_renew(&storage, &key, &holder, lease).await {
                let result = self.renew(session, refresh).await;
                self.publish_in_background(storage, key, &result);
                return result;
            }
            if let Some(tokens) = self.tokens_of_other(&storage, &key, deadline).await {
                return Ok(tokens);
            }
            sleep(RETRY_INTERVAL).await;
        }
        Err(NotRenewed::Failed(
            "another node does not finish to renew the tokens".to_owned(),
        ))
    }

    /// Returns whether this node has acquired the lease, or has to do without one. A write whose outcome is unknown may have
    /// acquired it, which `holder` shows.
    async fn may_renew(&self, storage: &ClusterStorage, key: &str, holder: &str, lease: Duration) -> bool {
        let acquire = || async move {
            let is_new = storage.create(key, holder, lease.as_secs()).await.ok()?;
            Some(is_new || storage.get(key).await.ok()?? == holder)
        };
        // A node that has found no quorum does not make its clients wait for another election.
        let within = match self.uncoordinated_until_s.load(Relaxed) {
            0 => ELECTION_MAX,
            _ => STORE_TIMEOUT,
        };
        let acquired = repeated(within, acquire).await;
        if acquired.is_none() {
            tracing::warn!("the cluster does not agree on who renews tokens; this node does it alone");
        }
        let until_s = acquired.map_or_else(|| now_s() + UNCOORDINATED_S, |_| 0);
        self.uncoordinated_until_s.store(until_s, Relaxed);
        acquired.unwrap_or(true)
    }

    /// Waits for the tokens that another node is renewing. Returns `None` if that node failed or the deadline passed.
    async fn tokens_of_other(
        &self,
        storage: &ClusterStorage,
        key: &str,
        deadline: Instant,
    ) -> Option<Tokens> {
        while Instant::now() < deadline {
            let value = timeout(STORE_TIMEOUT, storage.get(key)).await.ok()?.ok()??;
            if !value.is_empty() && !value.starts_with(LEASE_MARK) {
                let data = self.cookie_keys.open(&self.purpose("renewed"), &value)?;
                return serde_json::from_slice(&data).ok();
            }
            sleep(POLL_INTERVAL).await;
        }
        None
    }

    /// Publishes the result of a renewal to the other nodes in the background. The request does not wait for that,
    /// because its response already carries the new tokens.
    fn publish_in_background(
        &self,
        storage: ClusterStorage,
        key: String,
        result: &Result<Tokens, NotRenewed>,
    ) {
        let sealed = result.as_ref().ok().and_then(|tokens| {
            let data = serde_json::to_vec(tokens).ok()?;
            self.cookie_keys.seal(&self.purpose("renewed"), &data).ok()
        });
        let work = async move {
            let publish = || async {
                match &sealed {
                    Some(value) => storage.put(&key, value, RENEWED_S).await.ok(),
                    // The renewal failed, so the lease is released for another node to try.
                    None => storage.remove(&key).await.ok(),
                }
            };
            if repeated(ELECTION_MAX, publish).await.is_none() {
                tracing::warn!("other nodes do not know of renewed tokens");
            }
        };
        self.tasks.spawn("share renewed tokens", Box::pin(work));
    }

    async fn renew(&self, session: &Session, refresh: &str) -> Result<Tokens, NotRenewed> {
        let (provider, metadata) = self.provider().await?;
        let client = self.options.clients.get(session.client);
        let calls = ProviderCalls {
            provider: &provider,
            metadata: &metadata,
            client: client.ok_or(NotRenewed::Ended)?,
        };
        let grant = vec![("grant_type", "refresh_token"), ("refresh_token", refresh)];
        let mut tokens = calls.tokens(grant).await.map_err(not_renewed)?;
        let claims = match self.claims(&calls, &mut tokens, None).await {
            // The new ID token has an unknown key, but the old refresh token is already spent. A new ID token is
            // optional, so the session continues with the old ID token.
            Err(Refusal::Invalid(reason, _)) if reason == TokenError::UnknownKey.to_string() => {
                tokens.id = None;
                self.claims(&calls, &mut tokens, None).await?
            }
            claims => claims?,
        };
        let old = session
            .tokens
            .id
            .as_deref()
            .and_then(unverified_claims)
            .unwrap_or_default();
        // The new ID token is for another user.
        if !claims.id.is_empty() && claims.id.get("sub") != old.get("sub") {
            return Err(NotRenewed::Ended);
        }
        tokens.refresh = tokens.refresh.or_else(|| Some(refresh.to_owned()));
        tokens.id = tokens.id.or_else(|| session.tokens.id.clone());
        Ok(tokens)
    }
}

/// Repeats a call to the store until it has a result, or until `within` has passed.
async fn repeated<T, F: Future<Output = Option<T>>>(within: Duration, call: impl Fn() -> F) -> Option<T> {
    let repeating = async {
        loop {
            if let Some(result) = call().await {
                return result;
            }
            sleep(RETRY_INTERVAL).await;
        }
    };
    timeout(within, repeating).await.ok()
}

/// Returns a string that uniquely identifies the renewal of these tokens on all nodes. The refresh token alone is
/// unique only if the provider rotates it.
fn renewal_name(tokens: &Tokens) -> String {
    let refresh = tokens.refresh.as_deref().unwrap_or_default();
    match tokens.keeps_refresh {
        true => format!("refresh\0{refresh}\0{}\0{}", tokens.access, tokens.issued_s),
        false => format!("refresh\0{refresh}"),
    }
}

fn not_renewed(error: CallError) -> NotRenewed {
    match error {
        CallError::Failed(reason) => NotRenewed::Failed(reason),
        error if error.ends_refresh_token() => NotRenewed::Ended,
        error => {
            tracing::warn!(%error, "tokens are not renewed; the user is asked to log in");
            NotRenewed::Rejected
        }
    }
}
