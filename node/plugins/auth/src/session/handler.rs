//! Admits clients that have a valid session, starts a session for clients that another plugin has authenticated, and
//! handles logouts.
//! The cookie is encrypted. With the storage `kong` it refers to a stored session, which can be deleted on the server.

use super::{
    cookie::{Attributes, CookieFormat},
    credential,
    ticket::{Login, Stale, StoredLogin, Ticket, Timeouts},
};
use crate::{
    authentication::{GROUPS_HEADER, admit_consumer, admit_without_consumer, consumer_headers_and},
    claimed_groups::ClaimedGroups,
    openid::{
        cluster_storage::as_record,
        cookie_keys::CookieKeys,
        cookies::{self, SET_COOKIE},
    },
};
use http::{HeaderName, HeaderValue, header::COOKIE};
use serde::Deserialize;
use serde_json::{Value, json};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};
use troop_plugin_api::{
    AccessResult, Action, BackgroundTasks, Exchange, Groups, Handler, Identity, Misconfigured, Phases,
    Plugin, PluginError, Reply, Response, ScriptValue, Setup, Shared, Subject, keys,
};
use troop_plugins_shared::{
    body::Unreadable,
    config::{secret, wrong},
    form::{Field, FormBody},
    stop,
};
use troop_schema::Record;
use troop_stdx::clock::now_s;
use troop_web::query;
use uuid::Uuid;

const SESSIONS: &str = "sessions";

/// The key under which the access phase passes the request's session to the header filter.
const OPENED: &str = "session";

/// The maximum number of concurrent session writes. Beyond it, a client gets no session and authenticates again with
/// its next request.
const WRITES_MAX: usize = 1_000;

/// For this many seconds after a login or a renewal, its write may still arrive, because it is made while the cookie is
/// already being sent. The value allows for clock skew between nodes.
const NEW_S: u64 = 10;
/// How long a request waits for a new session to appear in the store, which normally takes milliseconds. After this
/// time, for example without a quorum or after an immediate logout, the request continues without a session.
const WRITE_WAIT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Deserialize)]
struct Config {
    secret: Option<String>,
    storage: Option<String>,
    audience: Option<String>,
    cookie_name: String,
    idling_timeout: Option<f64>,
    rolling_timeout: Option<f64>,
    absolute_timeout: Option<f64>,
    stale_ttl: Option<f64>,
    remember: bool,
    remember_cookie_name: String,
    remember_rolling_timeout: Option<f64>,
    remember_absolute_timeout: Option<f64>,
    request_headers: Vec<String>,
    response_headers: Vec<String>,
    logout_methods: Vec<String>,
    logout_query_arg: Option<String>,
    logout_post_arg: Option<String>,
    read_body_for_logout: bool,
    hide_credentials: Option<bool>,
}

pub(super) struct SessionHandler {
    keys: CookieKeys,
    audience: String,
    cookie: CookieFormat,
    timeouts: Timeouts,
    remembering: Option<(CookieFormat, Timeouts)>,
    /// The server-side session store, if `storage` is `kong`.
    store: Option<SessionStore>,
    logout_methods: Vec<String>,
    logout_argument: Option<String>,
    /// The body field that marks a logout, or `None` if the body is not searched.
    logout_field: Option<String>,
    response_headers: Vec<String>,
    request_headers: Vec<String>,
    identity_headers: Vec<HeaderName>,
    hides_cookies: bool,
}

struct SessionStore {
    tasks: Arc<dyn BackgroundTasks>,
    writes: Arc<Semaphore>,
    life_s: Option<u64>,
    /// How long the old cookie stays valid after a session is renewed, in seconds.
    stale_s: u64,
}

/// The session of a request.
#[derive(Clone)]
struct Opened {
    ticket: Ticket,
    login: Login,
    /// Whether the client needs a new cookie.
    is_changed: bool,
}

impl SessionHandler {
    pub fn configure(plugin: &dyn Plugin, setup: &Setup<'_>) -> Result<Self, Misconfigured> {
        let (config, attributes): (Config, Attributes) = (setup.read(plugin)?, setup.read(plugin)?);
        // The cast saturates, so negative values become 0.
        let seconds = |time: Option<f64>| time.unwrap_or(0.0).ceil() as u64;
        let timeouts = Timeouts {
            idling_s: seconds(config.idling_timeout),
            rolling_s: seconds(config.rolling_timeout),
            absolute_s: seconds(config.absolute_timeout),
        };
        let remembering = if config.remember {
            let cookie = CookieFormat::new(&attributes, "remember_cookie_name", config.remember_cookie_name)?;
            let timeouts = Timeouts {
                // A persistent session has no idle timeout, because its client may be away for a long time.
                idling_s: 0,
                rolling_s: seconds(config.remember_rolling_timeout),
                absolute_s: seconds(config.remember_absolute_timeout),
            };
            Some((cookie, timeouts))
        } else {
            None
        };
        let longest = remembering.as_ref().map_or(timeouts, |(_, timeouts)| *timeouts);
        let ends_s = [longest.rolling_s, longest.absolute_s];
        let store = (config.storage.as_deref() == Some("kong")).then(|| SessionStore {
            tasks: Arc::clone(setup.background_tasks),
            writes: Arc::new(Semaphore::new(WRITES_MAX)),
            life_s: ends_s.into_iter().filter(|end_s| *end_s > 0).min(),
            stale_s: seconds(config.stale_ttl),
        });
        let request_headers = config.request_headers;
        let session_headers = request_headers.iter().map(|property| header_of(property));
        let secret = secret("secret", config.secret.as_deref())?;
        Ok(SessionHandler {
            keys: CookieKeys::of_secret(secret.ok_or_else(|| wrong("secret", "missing"))?),
            audience: config.audience.unwrap_or_default(),
            cookie: CookieFormat::new(&attributes, "cookie_name", config.cookie_name)?,
            timeouts,
            remembering,
            store,
            logout_methods: config.logout_methods,
            logout_argument: config.logout_query_arg,
            logout_field: config.logout_post_arg.filter(|_| config.read_body_for_logout),
            response_headers: config.response_headers,
            identity_headers: consumer_headers_and(session_headers.chain([GROUPS_HEADER])),
            request_headers,
            hides_cookies: config.hide_credentials != Some(false),
        })
    }

    fn seal(&self, purpose: &str, value: &impl serde::Serialize) -> Option<String> {
        let text = serde_json::to_vec(value).ok()?;
        self.keys
            .seal(&format!("{purpose}:{}", self.audience), &text)
            .ok()
    }

    fn unseal<T: serde::de::DeserializeOwned>(&self, purpose: &str, text: &str) -> Option<T> {
        let text = self.keys.open(&format!("{purpose}:{}", self.audience), text)?;
        serde_json::from_slice(&text).ok()
    }

    /// Reads the session ticket from the request's cookies. The flag is `true` if the session was restarted from the
    /// persistent `remember` cookie.
    fn read(&self, exchange: &Exchange<'_>, now_s: u64) -> Option<(Ticket, bool)> {
        let (mut session, mut remembered) = (None, None);
        cookies::each(&exchange.request, &mut |name, value| {
            if name == self.cookie.name && session.is_none() {
                session = self.unseal("session", value);
            }
            if let Some((cookie, _)) = &self.remembering
                && name == cookie.name
                && remembered.is_none()
            {
                remembered = self.unseal("remember", value);
            }
        });
        let session = session.filter(|ticket| !self.timeouts.is_over(ticket, now_s));
        if let Some(ticket) = session {
            return Some((ticket, false));
        }
        let (_, timeouts) = self.remembering.as_ref()?;
        let ticket: Ticket = remembered?;
        Some((ticket.begin_again(timeouts, now_s)?, true))
    }

    async fn open(
        &self,
        exchange: &mut Exchange<'_>,
        mut ticket: Ticket,
        is_new: bool,
        now_s: u64,
    ) -> Result<Action, PluginError> {
        // Only cookies with a ticket are removed, because the application may have a cookie of the same name.
        if self.hides_cookies {
            let remembered = self.remembering.as_ref().map(|(cookie, _)| cookie.name.as_str());
            cookies::hide(exchange, |name| {
                name == self.cookie.name || Some(name) == remembered
            });
        }
        let Some((mut login, is_store_behind)) = self.login(exchange, &ticket, now_s).await? else {
            return Ok(Action::Continue);
        };
        exchange.shared.hide(COOKIE.as_str());
        let is_logout = match self.is_logout(exchange).await {
            Ok(is_logout) => is_logout,
            Err(reason) => return stop::finish(Err(reason.into()), exchange),
        };
        if is_logout {
            if self.store.is_some() {
                self.delete(ticket.id).await?;
            }
            let mut reply = Reply::empty(200);
            reply.headers = self.removals().map(|value| (SET_COOKIE, value)).collect();
            return Ok(reply.into());
        }
        let claimed = ClaimedGroups::find(exchange, &login.consumer_groups, login.consumer).await;
        let claimed = claimed.map_err(|error| PluginError::caused_by("group lookup failed", error))?;
        if claimed.as_ref().map_or(0, |claimed| claimed.names.len()) < login.consumer_groups.len() {
            // The session is ignored if one of its groups was deleted, because the client may have been admitted
            // through that group.
            return Ok(Action::Continue);
        }
        let credential = credential::of(&mut login, exchange.lookup()).await;
        let credential =
            credential.map_err(|error| PluginError::caused_by("credential lookup failed", error))?;
        let Some(credential) = credential else {
            return Ok(self.end(exchange));
        };
        if ticket.login.is_some() {
            ticket.login = Some(login.clone());
        }
        let (credential, identifier) = (
            Arc::new(credential),
            troop_stdx::header_value(login.credential.to_string()),
        );
        if login.consumer.is_nil() {
            admit_without_consumer(exchange, credential, identifier.ok());
        } else {
            let found = exchange.lookup().consumer(login.consumer).await;
            let found = found.map_err(|error| PluginError::caused_by("consumer lookup failed", error))?;
            let Some(consumer) = found else {
                return Ok(self.end(exchange));
            };
            admit_consumer(exchange, consumer, credential, identifier.ok());
        }
        if let Some(token) = login.grants.iter().flatten().nth(1) {
            exchange.shared.set(keys::ACCESS_TOKEN, token.clone());
        }
        // The session id is part of the caller's identity, because several users may have logged in with the same
        // credential, such as an application's.
        let user = Subject::new("session", login.credential.to_string());
        exchange.vouch_for(user.with_detail("id", ticket.id.as_bytes()));
        if let Some(claimed) = claimed {
            claimed.apply(exchange);
        }
        if !login.groups.is_empty() {
            let groups = Groups::new(login.groups.clone());
            if let Some(listed) = groups.listed() {
                exchange.request.set_header(GROUPS_HEADER, listed);
            }
            exchange.shared.set(keys::LOGIN_GROUPS, groups);
        }
        let is_changed = self.refresh(&mut ticket, &login, is_new, is_store_behind, now_s);
        for name in &self.request_headers {
            let (name, value) = self.property_header(name, &ticket, now_s);
            match value {
                Some(value) => exchange.request.set_header(name, value),
                None => exchange.request.remove_header(name),
            }
        }
        let for_scripts = self.for_scripts(exchange, &ticket, &login);
        exchange.shared.set(keys::AUTHENTICATED_SESSION, for_scripts);
        let opened = Opened {
            ticket,
            login,
            is_changed,
        };
        exchange.shared.put(OPENED, opened);
        Ok(Action::Continue)
    }

    /// Removes the cookies of a session whose credential or consumer is gone. Another plugin may still admit the client.
    fn end(&self, exchange: &mut Exchange<'_>) -> Action {
        self.removals()
            .for_each(|value| exchange.response_headers.add(SET_COOKIE, value));
        Action::Continue
    }

    /// Renews the ticket and its stored session if that is due, and returns whether the client needs a new cookie.
    fn refresh(
        &self,
        ticket: &mut Ticket,
        login: &Login,
        is_new: bool,
        is_store_behind: bool,
        now_s: u64,
    ) -> bool {
        let renewed_s = ticket.renewed_s;
        if is_store_behind {
            ticket.renew(now_s);
        }
        let is_changed = self.timeouts.refresh(ticket, now_s) || is_new || is_store_behind;
        // Extend the stored session, so that it lives as long as the new cookie.
        if let Some(store) = &self.store
            && (is_new || ticket.renewed_s != renewed_s)
        {
            let stored = StoredLogin {
                login: login.clone(),
                stale: Some(Stale {
                    renewed_s,
                    ends_s: now_s.saturating_add(store.stale_s),
                }),
            };
            // A session that is restarted from the `remember` cookie replaces no session cookie, so nothing is marked
            // as stale.
            let data = self.seal("data", &stored).filter(|_| !is_new);
            store.extend(ticket.id, data, now_s);
        }
        is_changed
    }

    /// Builds the session object that scripts see. Kong: its `data` holds the consumer, the credential and the groups.
    fn for_scripts(&self, exchange: &Exchange<'_>, ticket: &Ticket, login: &Login) -> ScriptValue {
        let consumer = exchange.identity().map(|identity| Arc::clone(&identity.consumer));
        let (id, audience, login) = (ticket.id, self.audience.clone(), login.clone());
        ScriptValue::new(move || {
            let subject = consumer.as_ref().map(|identity_consumer| {
                let name = identity_consumer
                    .username
                    .as_ref()
                    .or(identity_consumer.custom_id.as_ref());
                String::from_utf8_lossy(name.unwrap_or(&identity_consumer.id_text).as_bytes())
            });
            let data = json!([login.consumer, login.credential, login.groups]);
            json!({ "id": id, "audience": audience, "subject": subject, "data": data })
        })
    }

    /// Returns the identity that a ticket stands for, or `None` if the session was deleted or the cookie has been
    /// replaced by a renewal. The flag is `true` if the store has missed the cookie's last renewal.
    async fn login(
        &self,
        exchange: &Exchange<'_>,
        ticket: &Ticket,
        now_s: u64,
    ) -> Result<Option<(Login, bool)>, PluginError> {
        let Some(store) = &self.store else {
            return Ok(ticket.login.clone().map(|login| (login, false)));
        };
        let found = exchange
            .lookup()
            .credential(SESSIONS, "session_id", &ticket.id.to_string());
        let found = found
            .await
            .map_err(|error| PluginError::caused_by("session lookup failed", error))?;
        let written;
        let data = match &found {
            Some(record) => record.text("data"),
            None => {
                written = timeout(WRITE_WAIT, store.written(ticket)).await.ok().flatten();
                written.as_deref()
            }
        };
        let stored: Option<StoredLogin> = data.and_then(|data| self.unseal("data", data));
        let login = stored.and_then(|stored| stored.login_of(ticket, now_s));
        let is_behind = found.is_some_and(|found| store.has_missed_renewal(found.record(), ticket, now_s));
        Ok(login.map(|login| (login, is_behind)))
    }

    async fn is_logout(&self, exchange: &mut Exchange<'_>) -> Result<bool, Unreadable> {
        let method = exchange.request.method();
        if !self.logout_methods.iter().any(|listed| listed == method) {
            return Ok(false);
        }
        let has_argument = self.logout_argument.as_ref().is_some_and(|name| {
            query::arguments(exchange.request.query()).any(|argument| argument.name == *name)
        });
        if has_argument {
            return Ok(true);
        }
        let Some(name) = &self.logout_field else {
            return Ok(false);
        };
        let form = FormBody::of_request(exchange).await?;
        Ok(form.is_some_and(|form| form.field(name) != Field::Absent))
    }

    async fn delete(&self, id: Uuid) -> Result<(), PluginError> {
        let Some(store) = &self.store else { return Ok(()) };
        let deleted = store.tasks.records().delete(SESSIONS, id).await;
        deleted
            .map(drop)
            .map_err(|error| PluginError::caused_by("the session could not be deleted", error))
    }

    /// Starts a new session. Returns `None` if it cannot be stored.
    fn begin(&self, login: Login, now_s: u64) -> Option<Opened> {
        let mut ticket = Ticket {
            id: Uuid::new_v4(),
            began_s: now_s,
            renewed_s: now_s,
            used_s: now_s,
            logged_in_s: None,
            login: Some(login.clone()),
        };
        if let Some(store) = &self.store {
            ticket.login = None;
            store.insert(ticket.id, self.seal("data", &login)?, now_s)?;
        }
        Some(Opened {
            ticket,
            login,
            is_changed: true,
        })
    }

    fn cookies(&self, ticket: &Ticket) -> impl Iterator<Item = HeaderValue> {
        let session = self.seal("session", ticket);
        let session = session.and_then(|text| self.cookie.value(&text, None));
        let remembered = self.remembering.as_ref().and_then(|(cookie, timeouts)| {
            let life_s = Some(timeouts.rolling_s).filter(|life_s| *life_s > 0);
            cookie.value(&self.seal("remember", ticket)?, life_s)
        });
        session.into_iter().chain(remembered)
    }

    fn removals(&self) -> impl Iterator<Item = HeaderValue> {
        let remembered = self.remembering.as_ref().and_then(|(cookie, _)| cookie.removal());
        self.cookie.removal().into_iter().chain(remembered)
    }

    /// Returns the name and value of the `Session-*` header for one session property.
    fn property_header(
        &self,
        property: &str,
        ticket: &Ticket,
        now_s: u64,
    ) -> (HeaderName, Option<HeaderValue>) {
        let [idling_s, rolling_s, absolute_s] = self.timeouts.left_s(ticket, now_s);
        let seconds = |left: Option<u64>| left.map(HeaderValue::from);
        let value = match property {
            "id" => troop_stdx::header_value(ticket.id.to_string()).ok(),
            "audience" => troop_stdx::header_value(self.audience.as_bytes()).ok(),
            "timeout" => seconds([idling_s, rolling_s, absolute_s].into_iter().flatten().min()),
            "idling-timeout" => seconds(idling_s),
            "rolling-timeout" => seconds(rolling_s),
            "absolute-timeout" => seconds(absolute_s),
            // Kong: `subject` has no value, because Kong's sessions have no subject.
            _ => None,
        };
        (header_of(property), value)
    }
}

fn header_of(property: &str) -> HeaderName {
    HeaderName::try_from(format!("session-{property}")).expect("invariant: the schema lists the facts")
}

impl SessionStore {
    /// Returns whether the stored session would end before its cookie, although the write of the last renewal has had
    /// time to arrive.
    fn has_missed_renewal(&self, stored: &Record, ticket: &Ticket, now_s: u64) -> bool {
        let stored_ends_s = stored.get("expires").and_then(Value::as_u64);
        let (Some(stored_ends_s), Some(life_s)) = (stored_ends_s, self.life_s) else {
            return false;
        };
        now_s.saturating_sub(ticket.renewed_s) > NEW_S
            && stored_ends_s < ticket.renewed_s.saturating_add(life_s)
    }

    /// Polls the store for a new session that has not reached this node yet, and returns its data. Only a cookie that
    /// the gateway issued can trigger this wait.
    async fn written(&self, ticket: &Ticket) -> Option<String> {
        let (records, id) = (self.tasks.records(), ticket.id.to_string());
        let mut pause = POLL_INTERVAL;
        loop {
            if let Some(record) = records.find(SESSIONS, "session_id", &id).await.ok()? {
                return Some(record.get("data")?.as_str()?.to_owned());
            }
            if now_s().saturating_sub(ticket.logged_in_s.unwrap_or(ticket.began_s)) > NEW_S {
                return None;
            }
            sleep(pause).await;
            pause += POLL_INTERVAL;
        }
    }

    /// Stores a new session in the background while the response is sent. Returns `None` if too many writes are in
    /// progress.
    fn insert(&self, id: Uuid, data: String, now_s: u64) -> Option<()> {
        let record = json!({
            "id": id, "session_id": id, "data": data, "ttl": self.life_s,
            "expires": self.life_s.map(|life_s| now_s + life_s),
        });
        let writing = self.tasks.records().insert(SESSIONS, as_record(record));
        self.write(async move { writing.await.map(drop) })
    }

    fn extend(&self, id: Uuid, data: Option<String>, now_s: u64) {
        let Some(life_s) = self.life_s else { return };
        let mut changes = as_record(json!({ "ttl": life_s, "expires": now_s + life_s }));
        changes.extend(data.map(|data| ("data".to_owned(), data.into())));
        let writing = self.tasks.records().update(SESSIONS, id, changes);
        // If the write is skipped or fails, a later request notices the old expiry and renews the session again.
        self.write(async move { writing.await.map(drop) });
    }

    fn write(
        &self,
        writing: impl Future<Output = Result<(), troop_plugin_api::RecordError>> + Send + 'static,
    ) -> Option<()> {
        let permit = Arc::clone(&self.writes).try_acquire_owned().ok()?;
        let task = async move {
            if let Err(error) = writing.await {
                tracing::warn!(%error, "a session was not stored; its client may have to log in again");
            }
            drop(permit);
        };
        self.tasks.spawn("store a session", Box::pin(task));
        Some(())
    }
}

impl Login {
    /// Captures the request's authenticated identity. Returns `None` if the client is anonymous or its credential has
    /// no id.
    fn of(identity: &Identity, shared: &Shared) -> Option<Self> {
        let groups = shared.value(keys::LOGIN_GROUPS);
        let credential = identity
            .credential
            .as_ref()
            .filter(|credential| !credential.id.is_nil())?;
        let token = shared.value(keys::ACCESS_TOKEN).cloned();
        Some(Login {
            consumer: identity.consumer.id,
            credential: credential.id,
            grants: Some(
                credential
                    .grant()
                    .map_or_else(Vec::new, |own| [own].into_iter().chain(token).collect()),
            ),
            consumer_groups: ClaimedGroups::applied_names(shared),
            groups: groups.map(|groups| groups.names().to_vec()).unwrap_or_default(),
        })
    }
}

impl Handler for SessionHandler {
    fn identity_headers(&self) -> &[HeaderName] {
        &self.identity_headers
    }

    fn phases(&self) -> Phases {
        Phases::ACCESS | Phases::HEADER_FILTER
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        let now_s = now_s();
        match self.read(exchange, now_s) {
            Some((ticket, is_new)) => AccessResult::later(self.open(exchange, ticket, is_new, now_s)),
            None => AccessResult::CONTINUE,
        }
    }

    fn header_filter(&self, shared: &mut Shared, response: &mut Response<'_>) -> Result<(), PluginError> {
        let Some(login) = response
            .identity()
            .and_then(|identity| Login::of(identity, shared))
        else {
            return Ok(());
        };
        let now_s = now_s();
        let opened = shared
            .take::<Opened>(OPENED)
            .filter(|opened| opened.login == login);
        let Some(opened) = opened.or_else(|| self.begin(login, now_s)) else {
            return Ok(());
        };
        if opened.is_changed {
            shared.hide(SET_COOKIE.as_str());
            self.cookies(&opened.ticket)
                .for_each(|value| response.add_header(SET_COOKIE, value));
        }
        for name in &self.response_headers {
            if let (name, Some(value)) = self.property_header(name, &opened.ticket, now_s) {
                response.set_header(name, value);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
