//! Keeps protected plugins in force. A plugin is protected from a role if the role may not configure it. The role
//! cannot change or delete such a plugin, either directly or through its parent. It also cannot move a route,
//! credential or consumer to a scope where the plugin does not run. The configuration model, which is never older than
//! the write's view, tells which instances run before and after a write.

use crate::roles::{requester::Requester, role::EntityRights};
use serde_json::Value;
use std::{
    cell::{OnceCell, RefCell},
    collections::BTreeSet,
};
use troop_catalog::{CatalogError, parent_id};
use troop_model::{Model, Plugin, Route, Scope, Snapshot, Traffic};
use troop_schema::{Entity, MEMBERSHIPS, Record};
use troop_stdx::clock::now_ms;
use troop_store::{Key, Op, ReadView, ViewError};
use uuid::Uuid;

const PLUGINS: &str = "plugins";

pub(super) struct ProtectedPlugins<'a> {
    rights: &'a EntityRights,
    requester: Requester<'a>,
    view: &'a dyn ReadView,
    /// The configuration model. It is built on first use, because most writes do not need it.
    model: OnceCell<Model>,
    /// The routes, services, consumers and groups whose plugins were compared.
    pub compared: RefCell<Vec<Uuid>>,
}

/// The properties of a request that determine which plugin instances run: its scope, its consumer's groups, and its
/// type of traffic.
type Request<'g> = (Scope, &'g [Uuid], Traffic);

impl<'a> ProtectedPlugins<'a> {
    pub(super) fn new(rights: &'a EntityRights, requester: Requester<'a>, view: &'a dyn ReadView) -> Self {
        ProtectedPlugins {
            rights,
            requester,
            view,
            model: OnceCell::new(),
            compared: RefCell::default(),
        }
    }

    /// Returns whether a write leaves a protected plugin exactly as it is. Such writes happen because a tool that sees
    /// masked secrets considers the plugin changed when its own file has the real values.
    pub(super) fn is_unchanged(
        &self,
        entity: &Entity,
        before: &Record,
        after: Option<&Record>,
    ) -> Result<bool, CatalogError> {
        let Some(after) = after.filter(|_| entity.name() == PLUGINS && self.is_protected(name(before)))
        else {
            return Ok(false);
        };
        let rest = |record: &Record| self.requester.catalog.without_clocks(PLUGINS, record.clone());
        Ok(rest(before)? == rest(after)?)
    }

    /// Describes how a write to a plugin, credential or group membership would change or bypass a protected plugin.
    /// Returns `None` if all protected plugins stay in force.
    pub(super) fn undone_by(
        &self,
        entity: &Entity,
        before: &Record,
        after: Option<&Record>,
    ) -> Result<Option<String>, CatalogError> {
        if entity.name() == PLUGINS {
            let verb = if after.is_some() { "configure" } else { "delete" };
            let what = || format!("{verb} the plugin '{}'", name(before));
            return Ok(self.is_protected(name(before)).then(what));
        }
        let parents = |record: &Record| (parent_id(record, "consumer"), parent_id(record, "consumer_group"));
        let lost = match (parents(before), after.map(parents)) {
            (old, new) if Some(old) == new => None,
            // Ignore the consumer's other groups, because a concurrent write may remove the consumer from them.
            ((_, group), _) if entity.name() == MEMBERSHIPS => {
                self.lost_by_client((None, group.as_slice()), (None, &[]))?
            }
            ((old, _), Some((new, _))) => {
                self.lost_by_client((old, &self.groups_of(old)?), (new, &self.groups_of(new)?))?
            }
            (_, None) => None,
        };
        Ok(lost.map(|plugin| taken_away("it", plugin)))
    }

    /// Describes how the route and service writes in `ops` would bypass a protected plugin, like
    /// [`ProtectedPlugins::undone_by`]. Services are checked because a route's `backends` may refer to a service by
    /// name.
    pub(super) fn undone_for_routes(&self, ops: &[Op]) -> Result<Option<String>, ViewError> {
        let written = ops.iter().filter_map(|op| {
            let Op::Put { key, value } = op else { return None };
            let (entity, id) = key.as_record()?;
            let entity = ["routes", "services"]
                .into_iter()
                .find(|candidate| *candidate == entity)?;
            Some((entity, Uuid::from_slice(id).ok()?, Some(&value[..])))
        });
        let written: Vec<(&'static str, _, _)> = written.collect();
        if written.is_empty() {
            return Ok(None);
        }
        // Update the model with the rows from the view, which also contains the earlier operations of a batch.
        let mut stored = Vec::new();
        for &(entity, id, _) in &written {
            stored.push((entity, id, self.view.get(&Key::record(entity, id.as_bytes()))?));
        }
        let stored = stored
            .iter()
            .map(|(entity, id, row)| (*entity, *id, row.as_ref().map(|row| &row.value[..])));
        let before = &self.model()?.with(stored);
        let after = before.with(written.clone());
        let subjects = written
            .iter()
            .map(|&(entity, id, _)| (entity, id))
            .filter(|candidate| candidate.0 == "routes" || before.name(*candidate) != after.name(*candidate));
        let affected = [before, &after].map(|model| model.routes_affected_by(subjects.clone()).routes);
        let mut routes = affected[0].union(&affected[1]);
        let lost = routes.find_map(|id| Some((*id, self.lost_by_route(before, &after, *id)?)));
        Ok(lost.map(|(id, plugin)| {
            // Name the route only if the role wrote it. A route that merely refers to a renamed service may be hidden
            // from the role.
            let is_written = written.iter().any(|(_, candidate, _)| *candidate == id);
            let name = after.name(("routes", id)).filter(|_| is_written);
            taken_away(&format!("routes/{}", name.unwrap_or(&id.to_string())), plugin)
        }))
    }

    /// Returns the exemptions for which the write of a route needs the right to remove a plugin, each with the instances that
    /// it waives. Those are the new exemptions, or all of them if the route gets other requests or sends them elsewhere.
    pub(super) fn exemptions_used(
        &self,
        before: Option<&Record>,
        after: &Record,
    ) -> Result<Vec<(String, Vec<Uuid>)>, ViewError> {
        if after.get("exempt_from").is_none_or(Value::is_null) {
            return Ok(Vec::new());
        }
        let model = self.model()?;
        let read = |record: &Record| {
            let json = serde_json::to_vec(record).expect("invariant: a record is JSON");
            model.with([("routes", Uuid::nil(), Some(&json[..]))])
        };
        let (old, new) = (before.map(read), read(after));
        let (old, new) = (
            old.as_ref().and_then(|old| old.route(Uuid::nil())),
            new.route(Uuid::nil()),
        );
        let new = new.expect("invariant: the model has the route that it was given");
        let services = model.named_services(new);
        let kept = old.filter(|old| old.matches_alike(new) && model.named_services(old) == services);
        let kept = kept.map(|old| old.exempt_from()).unwrap_or_default();
        let used = new.exempt_from().iter().filter(|name| !kept.contains(name));
        let with_instances = used.map(|name| {
            let scopes = services.iter().map(|service| Scope::of(None, *service));
            let waived = scopes.flat_map(|scope| model.waivable(scope, name));
            (name.clone(), waived.map(|plugin| plugin.id).collect())
        });
        Ok(with_instances.collect())
    }

    /// Returns a protected plugin that route `id` would lose through the change. Every new combination of service and
    /// traffic type must run the protected plugins of all the old combinations. A backend counts even while it gets no
    /// requests, because the role can change its weight and enable its service.
    fn lost_by_route<'m>(&self, before: &'m Model, after: &Model, id: Uuid) -> Option<&'m Plugin> {
        let targets = |model: &Model, route: &Route| -> Vec<(Option<Uuid>, Traffic)> {
            let services = model.named_services(route).into_iter();
            services.map(|service| (service, route.traffic())).collect()
        };
        let (old, new) = (
            targets(before, before.route(id)?),
            targets(after, after.route(id)?),
        );
        let added = new.iter().filter(|target| !old.contains(target));
        let mut pairs = added.flat_map(|new| old.iter().map(move |old| (old, new)));
        pairs.find_map(|(old, new)| {
            let [from, to] = [old, new].map(|(service, _)| Scope::of(Some(id), *service));
            self.compared
                .borrow_mut()
                .extend([Some(id), old.0, new.0].into_iter().flatten());
            // Check anonymous requests, and the requests of every consumer and group that has a plugin instance in
            // these scopes.
            let mut clients = BTreeSet::from([(None, None)]);
            let scopes = [from, to]
                .into_iter()
                .flat_map(|candidate| candidate.preferred(&[]));
            let limited = scopes.filter(|candidate| *candidate != Scope::default());
            let instances = limited.flat_map(|candidate| before.plugins_of_any_client(candidate));
            clients.extend(instances.map(|plugin| (plugin.scope.consumer, plugin.scope.group)));
            clients.into_iter().find_map(|(consumer, group)| {
                let request = |scope, traffic| (Scope { consumer, ..scope }, group.as_slice(), traffic);
                self.lost(before, request(from, old.1), request(to, new.1))
            })
        })
    }

    /// Returns a protected plugin that runs for the `old` consumer and groups but not for the `new` ones. It checks
    /// every scope in which any of them has a plugin instance.
    fn lost_by_client(
        &self,
        old: (Option<Uuid>, &[Uuid]),
        new: (Option<Uuid>, &[Uuid]),
    ) -> Result<Option<&Plugin>, ViewError> {
        let model = self.model()?;
        let consumers = [old.0, new.0].into_iter().flatten().map(|id| ("consumers", id));
        let groups = old.1.iter().chain(new.1).map(|id| ("consumer_groups", *id));
        let clients = consumers.chain(groups);
        self.compared
            .borrow_mut()
            .extend(clients.clone().map(|(_, id)| id));
        let referrers = clients.flat_map(|candidate| model.referrers_of(candidate));
        let mut instances = referrers.filter_map(|(_, id)| model.plugin(id));
        Ok(instances.find_map(|Plugin { scope, .. }| {
            let mut kinds = [Traffic::Http, Traffic::WebSocket, Traffic::Stream].into_iter();
            kinds.find_map(|traffic| {
                let request = |(consumer, groups)| (Scope { consumer, ..*scope }, groups, traffic);
                self.lost(model, request(old), request(new))
            })
        }))
    }

    /// Returns a protected plugin instance that runs for the `old` request but has no identically configured
    /// counterpart for the `new` request.
    fn lost<'m>(&self, model: &'m Model, old: Request<'_>, new: Request<'_>) -> Option<&'m Plugin> {
        let [old, new] = [old, new].map(|(scope, groups, traffic)| model.plugins_of(scope, groups, traffic));
        old.into_values().find(|plugin| {
            let is_kept = |other: &&Plugin| other.id == plugin.id || other.is_configured_like(plugin);
            self.is_protected(&plugin.name) && !new.get(plugin.name.as_str()).is_some_and(is_kept)
        })
    }

    /// Returns the ids of a consumer's groups, sorted by group name, which is their order of precedence.
    fn groups_of(&self, consumer: Option<Uuid>) -> Result<Vec<Uuid>, CatalogError> {
        let found = consumer.map(|id| self.requester.catalog.groups_of(self.view, id, now_ms()));
        let mut groups = found.transpose()?.unwrap_or_default();
        groups.sort_by(|one, other| name(&one.record).cmp(name(&other.record)));
        Ok(groups.iter().map(|group| group.id).collect())
    }

    fn model(&self) -> Result<&Model, ViewError> {
        if let Some(model) = self.model.get() {
            return Ok(model);
        }
        let Requester {
            store,
            catalog,
            snapshot,
            ..
        } = self.requester;
        let descriptors = catalog.registry().descriptors();
        let snapshot = Snapshot::of(self.view, store.generation(), snapshot.cloned(), descriptors)?;
        Ok(self.model.get_or_init(|| snapshot.model))
    }

    pub(super) fn is_protected(&self, plugin: &str) -> bool {
        let descriptor = self.requester.catalog.registry().descriptors().get(plugin);
        !self.rights.may_configure(plugin, descriptor.is_privileged())
    }
}

fn taken_away(subject: &str, plugin: &Plugin) -> String {
    format!("take {subject} away from the plugin '{}'", plugin.name)
}

fn name(record: &Record) -> &str {
    record.get("name").and_then(Value::as_str).unwrap_or_default()
}
