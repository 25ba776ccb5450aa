//! The controller's main loop for one Raft term. A single task receives updates, translates resources, writes the
//! entities, and then reports back to Kubernetes. A change is written without any delay, and updates that arrive during
//! a write are batched into the next write.

use super::{
    linting::Linting,
    parts::Parts,
    report::SharedReport,
    serving::{Serving, owners_of},
    sources::{Sources, UPDATES_MAX},
    stored::{has_entities, load_plugins},
    writing::{Writing, Written},
};
use crate::{
    api::{ApiError, Source, Update},
    engine::Engine,
    feedback::{Events, Job, Request, Requests, Services, Statuses},
    model::{Key, Kind, ObjectRef, Parsed, Parser, Problem, Resource, Service, StatusShape},
    translators,
};
use futures_util::FutureExt;
use serde_json::Value;
use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
    time::Duration,
};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};
use tokio::{
    task::block_in_place,
    time::{Instant, MissedTickBehavior, interval, sleep_until},
};
use troop_catalog::Catalog;
use troop_stdx::Backoff;
use troop_store::Subscription;

/// The interval of the timer that drives retries and other periodic work.
const TICK: Duration = Duration::from_millis(250);
const WRITE_PAUSE_MAX: Duration = Duration::from_secs(5);
/// The delay between a write to the store and the status updates in Kubernetes. It lets the other nodes apply the write
/// without competing with an API server for CPU. It also means that a route which arrives just before its Service gets
/// one status update instead of two.
const FEEDBACK_DELAY: Duration = Duration::from_millis(20);
/// How often warning Events are sent again. The API server deletes an Event after an hour, but the problem may last
/// longer.
const EVENTS_INTERVAL: Duration = Duration::from_secs(10 * 60);

struct Session {
    parts: Arc<Parts>,
    report: SharedReport,
    catalog: Arc<Catalog>,
    kinds: BTreeMap<&'static Kind, Parser>,
    sources: Sources,
    engine: Engine,
    writing: Writing,
    serving: Serving,
    statuses: Statuses,
    services: Services,
    events: Events,
    linting: Linting,
    requests: Requests,
    /// The versions of the objects that are being fetched.
    fetching: HashMap<ObjectRef, String>,
    /// Whether the first full write has succeeded. That write must wait for all Secrets and ConfigMaps, because a
    /// resource that is still waiting for them would look deleted.
    has_written: bool,
    write_backoff: Backoff,
    /// Why the last write failed, and when the next one is due.
    write_failure: Option<(String, Instant)>,
    /// The time at which the pending [`FEEDBACK_DELAY`] ends. Further writes do not extend the delay.
    feedback_due: Option<Instant>,
    events_sent: Instant,
}

/// Runs the controller until it has to be restarted, and returns the reason for the restart.
pub async fn run(parts: Arc<Parts>, term: u64, report: SharedReport) -> String {
    let (translators, catalog) = (translators::all(), parts.catalog.load());
    let (sources, mut receiver) = Sources::start(&parts.api, &parts.options, &translators);
    let kinds = translators.kinds.clone();
    let mut engine = Engine::new(translators, parts.options.clone(), Arc::clone(catalog.registry()));
    let (writing, revision) = match block_in_place(|| Writing::start(Arc::clone(&parts), term, &mut engine)) {
        Ok(started) => started,
        Err(error) => return format!("cannot read the store: {error}"),
    };
    let mut subscription = Subscription::new(parts.store.clone(), revision);
    let mut session = Session {
        serving: Serving::start(Arc::clone(&parts)),
        services: Services::new(&parts.options),
        parts,
        report,
        catalog,
        kinds,
        sources,
        engine,
        writing,
        statuses: Statuses::default(),
        events: Events::default(),
        linting: Linting::default(),
        requests: Requests::default(),
        fetching: HashMap::new(),
        has_written: false,
        write_backoff: Backoff::new(TICK, WRITE_PAUSE_MAX),
        write_failure: None,
        feedback_due: None,
        events_sent: Instant::now(),
    };
    let (mut updates, mut ticks) = (Vec::new(), interval(TICK));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let feedback_due = session.feedback_due;
        tokio::select! {
            count = receiver.recv_many(&mut updates, UPDATES_MAX) => {
                if count == 0 {
                    return "all watches have ended".to_owned();
                }
            }
            (job, response) = session.requests.finished() => session.responded(job, response),
            page = subscription.next() => match page {
                Ok(Some(page)) => {
                    if !session.writing.observe(&page.events, &session.catalog, &mut session.engine) {
                        return "the store was restored".to_owned();
                    }
                }
                Ok(None) => return "the store has stopped".to_owned(),
                Err(error) => return error.to_string(),
            },
            closed = session.serving.next_result() => {
                let owners = closed.iter().flat_map(|closed| owners_of(closed, &session.writing.wanted));
                for object in owners.cloned().chain(session.statuses.take_waiting()) {
                    session.requests.add(Job::Status(object));
                }
            }
            () = sleep_until(feedback_due.unwrap_or_else(Instant::now)), if feedback_due.is_some() => {}
            _ = ticks.tick() => session.tick(),
        }
        // Take all queued updates, whichever branch woke the task, so that they do not wait for the next iteration.
        while updates.len() < UPDATES_MAX
            && let Ok(update) = receiver.try_recv()
        {
            updates.push(update);
        }
        for (source, update) in updates.drain(..) {
            session.update(source, update);
        }
        while let Some((job, response)) = session.requests.finished().now_or_never() {
            session.responded(job, response);
        }
        let obstacle = session
            .advance()
            .await
            .or_else(|| session.sources.skipped_watches());
        session.report.lock().set_obstacle(obstacle);
    }
}

impl Session {
    fn update(&mut self, source: Source, update: Update<Parsed>) {
        match update {
            Update::Put(object) => self.set(source.kind, object.key.clone(), Some(object)),
            Update::Deleted(object) => self.set(source.kind, object.key, None),
            Update::Listed(objects) => {
                let listed: HashSet<&Key> = objects.iter().map(|object| &object.key).collect();
                let known = self
                    .engine
                    .resources()
                    .all(source.kind, source.namespace.as_deref());
                let gone = known.into_iter().filter(|object| !listed.contains(&object.key));
                let gone: Vec<Key> = gone.map(|object| object.key.clone()).collect();
                gone.into_iter().for_each(|key| self.set(source.kind, key, None));
                for object in objects {
                    self.set(source.kind, object.key.clone(), Some(object));
                }
                self.sources.listed(&source);
            }
            Update::Failed(error) => {
                self.report.lock().watch_failures_total += 1;
                let has_stored = |collection: &str| has_entities(&self.parts, &source, collection);
                self.sources
                    .failed(&source, error, Instant::now().into_std(), has_stored);
            }
        }
    }

    fn set(&mut self, kind: &'static Kind, key: Key, object: Option<Parsed>) {
        if let Some(object) = &object {
            let known = self.engine.resources().get(kind, &key);
            if known.is_some_and(|known| {
                known.resource_version == object.resource_version && known.uid == object.uid
            }) {
                return;
            }
            if object.error().is_some() {
                tracing::warn!(kind = kind.name, object = %key, "cannot read a Kubernetes object");
            }
        }
        self.engine.set(kind, &key, object);
        if kind == Service::KIND {
            let affected = self.services.affected_by(&key, self.engine.resources());
            affected
                .into_iter()
                .for_each(|key| self.requests.add(Job::Service(key)));
        }
        if kind.status != StatusShape::None {
            self.requests.add(Job::Status(ObjectRef { kind, key }));
        }
    }

    fn responded(&mut self, job: Job, response: Result<Value, ApiError>) {
        if let Err(error) = &response
            && !error.has_code(404)
            && !error.has_code(409)
        {
            tracing::debug!(job = describe(&job), %error, "request to the API server failed");
            self.report.lock().request_failures_total += 1;
            if let Job::Service(key) = &job {
                self.service_failed(key, &error.to_string());
            }
        }
        let Job::Fetch(object) = job else { return };
        let (Some(version), Ok(content)) = (self.fetching.remove(&object), response) else {
            return;
        };
        let known = self.engine.resources().find(&object);
        // If the object has changed during the fetch, the fetched content may be outdated, so it is fetched again.
        if known.is_some_and(|known| known.resource_version == version) && self.engine.is_in_demand(&object) {
            let fetched = self.kinds[object.kind](&content);
            self.engine.set(object.kind, &object.key, Some(fetched));
        } else {
            self.requests.add(Job::Fetch(object));
        }
    }

    fn service_failed(&mut self, key: &Key, error: &str) {
        if let Some(owner) = self.services.owner_of(key) {
            self.requests.add(Job::Event(Problem {
                object: owner.clone(),
                is_warning: true,
                reason: "ServiceFailed",
                message: format!("cannot write the Service {key}: {error}"),
            }));
        }
    }

    fn tick(&mut self) {
        self.requests.resume();
        self.writing.retry();
        if self.has_written {
            announce(
                self.linting.advance(&self.parts, &self.writing.wanted),
                &mut self.requests,
            );
        }
        if self.events_sent.elapsed() >= EVENTS_INTERVAL {
            self.events_sent = Instant::now();
            for problem in self.events.warnings().chain(&self.linting.lasting) {
                self.requests.add(Job::Event(problem.clone()));
            }
        }
        let failure = self.requests.failure();
        let failure = failure.map(|(job, error)| format!("cannot {}: {error}", describe(job)));
        let mut report = self.report.lock();
        if let (Some(failure), None) = (&failure, &report.request_failure) {
            tracing::warn!(failure, "request to the API server failed");
        }
        report.request_failure = failure;
        let resources = self.engine.resources();
        report.resources = self
            .kinds
            .keys()
            .map(|kind| (kind.name, resources.count(kind)))
            .collect();
        report.refused = self.statuses.refused_count();
    }

    /// Translates changed resources, writes the entities and sends pending requests, as far as currently possible.
    /// Returns the reason if the configuration is out of sync with Kubernetes.
    async fn advance(&mut self) -> Option<String> {
        let is_feedback_due = self.feedback_due.take_if(|due| *due <= Instant::now()).is_some();
        for source in self.sources.without_namespace(self.engine.resources()) {
            self.update(source, Update::Listed(Vec::new()));
        }
        if let Some(obstacle) = self.sources.obstacle() {
            return Some(obstacle);
        }
        if let Err(error) = load_plugins(&self.parts, &mut self.writing.unread_plugins, &mut self.engine) {
            return Some(format!("cannot read the store: {error}"));
        }
        self.translate();
        self.send(true);
        let is_waiting = !self.engine.waiting().is_empty();
        let unfetched = self
            .requests
            .failure()
            .filter(|(job, _)| matches!(job, Job::Fetch(_)));
        let unfetched = unfetched.map(|(job, error)| format!("cannot {}: {error}", describe(job)));
        if is_waiting && !self.has_written {
            return unfetched.or_else(|| Some("Secrets and ConfigMaps are being read".to_owned()));
        }
        if !self.has_written || self.writing.wanted.has_work() {
            self.write().await;
            if !is_feedback_due {
                self.feedback_due.get_or_insert(Instant::now() + FEEDBACK_DELAY);
            }
        }
        if !self.has_written || self.writing.wanted.has_work() {
            let failure = self.write_failure.as_ref().map(|(error, _)| error.clone());
            return failure.or_else(|| Some("others keep changing the configuration".to_owned()));
        }
        self.take_outcomes();
        self.send(self.feedback_due.is_some());
        if self.statuses.has_waiting() {
            self.serving.ask();
        }
        unfetched.filter(|_| is_waiting)
    }

    fn translate(&mut self) {
        let catalog = self.parts.catalog.load();
        if !Arc::ptr_eq(&catalog, &self.catalog) {
            self.engine.set_registry(Arc::clone(catalog.registry()));
            self.writing.wanted.retry(true);
            self.catalog = catalog;
        }
        if !self.engine.has_work() {
            return;
        }
        let Session {
            engine,
            catalog,
            writing,
            statuses,
            services,
            events,
            requests,
            ..
        } = self;
        // A unit may be translated several times below. Only the problems of its last translation are reported.
        let mut problems = BTreeMap::new();
        block_in_place(|| {
            engine.translate(|unit, output, resources| {
                writing
                    .wanted
                    .set(catalog.registry(), unit, output.entities, output.refusal);
                let changed = statuses.set(unit, output.statuses, resources);
                changed
                    .into_iter()
                    .for_each(|object| requests.add(Job::Status(object)));
                let touched = services.set(unit, output.services);
                touched
                    .into_iter()
                    .for_each(|key| requests.add(Job::Service(key)));
                problems.insert(unit.clone(), output.problems);
            });
        });
        writing.wanted.set_claim_rows(engine.claims().take_changed());
        for (unit, problems) in problems {
            announce(events.set(&unit, false, problems), requests);
        }
        for object in engine.missing() {
            requests.add(Job::Fetch(object.clone()));
        }
    }

    async fn write(&mut self) {
        if self
            .write_failure
            .as_ref()
            .is_some_and(|(_, due)| *due > Instant::now())
        {
            return;
        }
        match self.writing.write(&self.catalog).await {
            Ok(Written::Applied(revision, changed)) => {
                self.write_failure = None;
                self.write_backoff.reset();
                if !changed.is_empty() || !self.has_written {
                    let units = changed.iter().flat_map(|key| self.writing.wanted.units_of(*key));
                    self.serving
                        .written(revision, units.map(|unit| Arc::clone(&unit.object)));
                    self.report.lock().changes_total += u64::from(!changed.is_empty());
                }
                if !std::mem::replace(&mut self.has_written, true) {
                    tracing::info!(
                        changed = changed.len(),
                        "the configuration is in step with Kubernetes"
                    );
                }
            }
            // No retry timer is needed, because the conflicting change in the store wakes the task.
            Ok(Written::Outdated) => self.write_failure = None,
            Err(error) => {
                let due = Instant::now() + self.write_backoff.next_delay(rand::random());
                self.write_failure = Some((format!("cannot write the configuration: {error}"), due));
            }
        }
    }

    fn take_outcomes(&mut self) {
        for (unit, outcome) in self.writing.wanted.take_outcomes() {
            if self.statuses.set_refusal(&unit, outcome.refusal) {
                self.requests.add(Job::Status(ObjectRef::clone(&unit.object)));
            }
            announce(self.events.set(&unit, true, outcome.problems), &mut self.requests);
        }
    }

    /// Starts the queued requests to the API server. `only_fetches` holds back statuses, Services and Events, which
    /// must wait until the store has the entities that they describe.
    fn send(&mut self, only_fetches: bool) {
        while let Some(job) = self.requests.take(only_fetches) {
            let request = self.request(&job);
            self.requests.start(job, request);
        }
    }

    fn request(&mut self, job: &Job) -> Option<Request> {
        let (api, resources) = (&self.parts.api, self.engine.resources());
        match job {
            Job::Fetch(object) => {
                let known = resources.find(object).filter(|known| !known.is_fetched());
                let version = &known
                    .filter(|_| self.engine.is_in_demand(object))?
                    .resource_version;
                self.fetching.insert(object.clone(), version.clone());
                let (api, object) = (api.clone(), object.clone());
                Some(Request::new(version, async move { api.get(&object).await }))
            }
            Job::Service(key) => match self.services.request(key, resources, api) {
                Ok(request) => request,
                Err(error) => {
                    self.service_failed(key, &error);
                    None
                }
            },
            Job::Status(object) => {
                let programmed =
                    |objects: &[&ObjectRef]| self.serving.programmed(objects, &self.writing.wanted);
                let controller = &self.parts.options.controller_name;
                self.statuses
                    .request(object, resources, programmed, (api, controller, &now()))
            }
            Job::Event(problem) => Events::request(problem, resources, api, &now()),
        }
    }
}

fn announce(problems: Vec<Problem>, requests: &mut Requests) {
    for problem in problems {
        if problem.is_warning {
            let (object, reason) = (&problem.object, problem.reason);
            let detail = troop_stdx::escaped(&problem.message);
            tracing::warn!(%object, reason, %detail, "problem with a Kubernetes resource");
        }
        requests.add(Job::Event(problem));
    }
}

fn describe(job: &Job) -> String {
    match job {
        Job::Fetch(object) => format!("read {object}"),
        Job::Service(key) => format!("write the Service {key}"),
        Job::Status(object) => format!("write the status of {object}"),
        Job::Event(problem) => format!("write an Event for {}", problem.object),
    }
}

/// Returns the current time in the timestamp format of Kubernetes.
fn now() -> String {
    let seconds = i64::try_from(troop_stdx::clock::now_s()).unwrap_or_default();
    let now = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    now.format(&Rfc3339).unwrap_or_default()
}
