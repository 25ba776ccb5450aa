//! Compares the plugin instances that run for a request before and after a change. An instance that is added or removed is
//! compared with the defaults of its plugin, so that every field which has another value is accounted for.

use crate::{
    effect::{Check, Effect, Only, Outcome, PluginChange, Unchecked, What},
    fields::{Context, has_vault_reference, judge, texts},
    side::Plugins,
};

use troop_access::keeps_admitting;
use troop_model::{Answered, Model, Plugin, Scope};
use troop_schema::{
    Access, Bound, Bounds, Effect as PluginKind, FieldDifference, Meaning, TrafficEffect, differences,
};

pub(crate) struct PluginComparison<'r> {
    /// The model after the change.
    pub(crate) model: &'r Model,
    pub(crate) compares_secrets: bool,
}

impl PluginComparison<'_> {
    /// Returns an effect for each instance that would respond to requests which reached the service, whatever they carry.
    pub(crate) fn newly_answering(&self, old: &Plugins<'_>, new: &Plugins<'_>) -> Vec<Effect> {
        let is_untriggered = |plugin: &Plugin| plugin.answered().is_some_and(|which| which.trigger.is_none());
        let is_new = |plugin: &&&Plugin| {
            is_untriggered(plugin)
                && !old
                    .get(plugin.name.as_str())
                    .is_some_and(|before| is_untriggered(before))
        };
        let found = new.values().filter(is_new).filter(|_| !ends_requests(old));
        found
            .map(|plugin| Effect::from(What::Answered).by(&plugin.name).about_route(true))
            .collect()
    }

    pub(crate) fn compare(&self, old: &Plugins<'_>, new: &Plugins<'_>, outcome: &mut Outcome) {
        let names = new
            .keys()
            .chain(old.keys().filter(|name| !new.contains_key(*name)));
        for name in names {
            let found = self.of_instances(old.get(name).copied(), new.get(name).copied(), new);
            outcome
                .effects
                .extend(found.effects.into_iter().map(|effect| effect.by(name)));
            outcome.checks.extend(found.checks);
        }
    }

    /// Compares two instances of one plugin, either of which may be missing. `beside` are the instances after the change.
    pub(crate) fn of_instances(
        &self,
        old: Option<&Plugin>,
        new: Option<&Plugin>,
        beside: &Plugins<'_>,
    ) -> Outcome {
        let mut outcome = Outcome::default();
        let (plugin, change) = match (old, new) {
            (Some(old), Some(new)) if std::ptr::eq(old, new) => return outcome,
            (Some(old), Some(new)) if self.compares_secrets && old.is_configured_like(new) => {
                self.of_bounds(Some(old), new, &mut outcome);
                return outcome;
            }
            (Some(_), Some(new)) => (new, PluginChange::Changed),
            (None, Some(new)) => (new, PluginChange::Added),
            (Some(old), None) => (old, PluginChange::Removed),
            (None, None) => return outcome,
        };
        let refuses = |plugin: &Plugin| plugin.likely_effect().controls_access() && !plugin.has_anonymous;
        match (change, plugin.effect) {
            // The loss of a protection is reported with the findings about access.
            (PluginChange::Removed, _) if plugin.likely_effect().protects() && plugin.scope.is_for_all() => {}
            _ if new.is_some_and(refuses) && !old.is_some_and(refuses) => outcome.add(What::MustPass),
            (_, PluginKind::Unknown) => outcome.add(What::Passes {
                change,
                is_known: false,
            }),
            (_, PluginKind::Terminates) => self.of_answers(old, new, &mut outcome),
            (PluginChange::Added | PluginChange::Removed, _) if plugin.descriptor.traffic.is_none() => {
                outcome.add(Unchecked::Plugin(change));
            }
            _ => {
                let context = Context::of(beside, Some((plugin, self.model.descriptors())));
                outcome.effects.extend(presence(plugin, change, &context));
                self.of_config(old, new, &context, &mut outcome);
                new.into_iter()
                    .for_each(|new| self.of_bounds(old, new, &mut outcome));
                if outcome.effects.is_empty() || outcome.effects.iter().all(|effect| effect.only != Only::All)
                {
                    outcome.add(What::Passes {
                        change,
                        is_known: true,
                    });
                }
            }
        }
        if [old, new]
            .into_iter()
            .flatten()
            .any(|plugin| plugin.ordering.is_some())
            && !self.only_eases(old, new)
        {
            outcome.add(Unchecked::Field(Some("plugin"), "ordering".to_owned()));
        }
        outcome
    }

    pub(crate) fn bounds(&self, plugin: &Plugin) -> Bounds {
        let rules = self.model.descriptors().traffic_rules(&plugin.name);
        Bounds::of(rules, &plugin.config.get())
    }

    /// Returns whether an instance keeps its place among the plugins, and no bound of it is lowered.
    fn only_eases(&self, old: Option<&Plugin>, new: Option<&Plugin>) -> bool {
        old.zip(new).is_some_and(|(old, new)| {
            old.ordering == new.ordering
                && new.effect.protects()
                && self.bounds(new).admit_all_of(&self.bounds(old))
        })
    }

    fn of_config(
        &self,
        old: Option<&Plugin>,
        new: Option<&Plugin>,
        context: &Context<'_>,
        outcome: &mut Outcome,
    ) {
        let Some(plugin) = new.or(old) else { return };
        let rules = self.model.descriptors().traffic_rules(&plugin.name);
        let configs = [old, new].map(|one| one.map(|plugin| plugin.config.get()).unwrap_or_default());
        let found = differences(rules, &configs[0], &configs[1], !self.compares_secrets);
        // A header that is also sent back to the client is no mere edit of the request.
        let echoes = rules.iter().any(|rule| {
            rule.effect == Some(TrafficEffect::AddsToResponses) && configs[1][rule.field] == true
        });
        for difference in &found {
            let unchecked = || Effect::from(Unchecked::Field(None, difference.path.clone()));
            let needs_secret = plugin.effect != PluginKind::Observes && has_vault_reference(difference.new);
            match (difference.effect, old.zip(new)) {
                _ if needs_secret => outcome.add(unchecked()),
                (Some(TrafficEffect::Admits), Some(both)) => {
                    outcome.effects.extend(self.of_admission(both, difference))
                }
                (Some(TrafficEffect::HidesInResponses | TrafficEffect::Bounds(Bound::Unmeasured)), None) => {}
                (Some(TrafficEffect::EditsRequests), Some(_)) if echoes => outcome.add(unchecked()),
                (Some(TrafficEffect::Bounds(Bound::Unmeasured)), Some((old, new))) => {
                    let is_safe = self
                        .bounds(new)
                        .is_not_lowered(&difference.path, &self.bounds(old));
                    outcome.effects.extend((!is_safe).then(unchecked));
                }
                // No request has tried the server that would hold the counters.
                (Some(TrafficEffect::Bounds(Bound::CountedIn)), _) if *difference.new == "redis" => {
                    outcome.add(unchecked())
                }
                _ => outcome.effects.extend(judge(difference, None, context)),
            }
        }
    }

    /// Judges a field that decides who is admitted.
    fn of_admission(&self, (old, new): (&Plugin, &Plugin), difference: &FieldDifference<'_>) -> Vec<Effect> {
        if !keeps_admitting(self.model, (old, new), &difference.path, self.compares_secrets) {
            let only = if is_cors(new) {
                Only::CrossOrigin
            } else {
                Only::All
            };
            return vec![Effect::from(What::PerhapsRefused).only(only)];
        }
        // A request that has something else under a newly accepted name would have that taken for its credential.
        let rules = self.model.descriptors().access_rules(&new.name);
        let accepts = rules
            .iter()
            .any(|rule| rule.field == difference.path && matches!(rule.access, Some(Access::Accepts)));
        let (before, after) = (texts(difference.old), texts(difference.new));

        let moved = after
            .iter()
            .enumerate()
            .filter(|(at, name)| accepts && before.get(*at) != Some(name));
        let conditions = moved.flat_map(|(_, name)| {
            [
                Only::WithHeader((*name).to_owned()),
                Only::PerhapsWithArgument((*name).to_owned()),
            ]
        });
        conditions
            .map(|only| Effect::from(What::PerhapsRefused).only(only))
            .collect()
    }

    fn of_bounds(&self, old: Option<&Plugin>, new: &Plugin, outcome: &mut Outcome) {
        if new.effect != PluginKind::Limits {
            return;
        }
        let (before, after) = (
            old.map(|old| self.bounds(old)).unwrap_or_default(),
            self.bounds(new),
        );
        if let Some(limit) = after
            .size_bytes
            .clone()
            .filter(|limit| !limit.is_at_least(before.size_bytes.as_ref()))
        {
            outcome.ask(Check::Size {
                plugin: new.name.clone(),
                limit,
            });
        }
        let counts_no_more =
            old.is_some_and(|old| is_within(new.scope, old.scope) && old.traffic == new.traffic);
        // No statistics count a caller's requests in flight, so a limit that may be stricter is reported as unchecked.
        if let Some(limit) = &after.concurrency
            && !(counts_no_more && after.key == before.key && limit.is_at_least(before.concurrency.as_ref()))
        {
            outcome.add(Unchecked::Field(None, limit.field.clone()));
        }
        for (at, rate) in after.rates.iter().enumerate() {
            if !(counts_no_more && after.admits_at(rate, &before)) {
                let continues = before
                    .rates
                    .iter()
                    .any(|earlier| earlier.window_s == rate.window_s);
                outcome.ask(Check::Rate {
                    instance: new.id,
                    at,
                    continues,
                });
            }
        }
        if after.rates.is_empty()
            && new.descriptor.traffic.is_none()
            && old.is_some_and(|old| old.scope != new.scope)
        {
            outcome.add(Unchecked::SharedCounters);
        }
    }

    /// Compares two instances that respond instead of the service, apart from what [`Self::newly_answering`] reports.
    fn of_answers(&self, old: Option<&Plugin>, new: Option<&Plugin>, outcome: &mut Outcome) {
        let (before, after) = (old.and_then(Plugin::answered), new.and_then(Plugin::answered));
        let fails = |which: &Answered| which.status.is_some_and(|status| status >= 400);
        match (&before, &after) {
            (
                _,
                Some(Answered {
                    trigger: Some(name), ..
                }),
            ) if before
                .as_ref()
                .is_none_or(|old| old.trigger.as_ref().is_some_and(|old| old != name)) =>
            {
                outcome.add(Effect::from(What::Answered).only(Only::WithHeader(name.clone())));
                outcome
                    .add(Effect::from(What::PerhapsAnswered).only(Only::PerhapsWithArgument(name.clone())));
            }
            (None, Some(_)) => outcome.add(Unchecked::Plugin(PluginChange::Added)),
            (Some(old), Some(new)) if old.exceptions.iter().any(|one| !new.exceptions.contains(one)) => {
                outcome.add(What::PerhapsAnswered)
            }
            (Some(old), Some(new)) if old.trigger.is_some() && new.trigger.is_none() => {
                outcome.add(What::PerhapsAnswered)
            }
            _ => {}
        }
        let Some((plugin, before)) = old.zip(before) else {
            return;
        };
        let rules = self.model.descriptors().traffic_rules(&plugin.name);
        let configs = [old, new].map(|one| one.map(|plugin| plugin.config.get()).unwrap_or_default());
        let found = differences(rules, &configs[0], &configs[1], !self.compares_secrets);
        let is_open = |one: &&FieldDifference<'_>| {
            one.effect != Some(TrafficEffect::None)
                && !(fails(&before) && one.effect == Some(TrafficEffect::Answers))
        };
        match after {
            // A request that got an error cannot fare worse.
            None if fails(&before) => outcome.add(What::Passes {
                change: PluginChange::Removed,
                is_known: true,
            }),
            None => outcome.add(Unchecked::Plugin(PluginChange::Removed)),
            Some(after) if fails(&after) && !fails(&before) && before.trigger.is_none() => {
                outcome.add(What::Answered)
            }
            Some(_) => found
                .iter()
                .filter(is_open)
                .for_each(|one| outcome.add(Unchecked::Field(None, one.path.clone()))),
        }
    }
}

/// Returns what a plugin does by being added or removed, with its default configuration.
fn presence(plugin: &Plugin, change: PluginChange, context: &Context<'_>) -> Option<Effect> {
    let unchecked = Effect::from(Unchecked::Plugin(change));
    match (plugin.descriptor.traffic?, change) {
        (_, PluginChange::Changed)
        | (TrafficEffect::None, _)
        | (TrafficEffect::AddsToResponses, PluginChange::Added) => None,
        (TrafficEffect::EditsRequests, _) if !context.may_read(&[]) => Some(What::Edited.into()),
        (TrafficEffect::AffectsCrossOrigin, _) => Some(unchecked.only(Only::CrossOrigin)),
        _ => Some(unchecked),
    }
}

/// Returns whether every request in the scope `inner` was counted by the instance with the scope `outer`. Kong: an instance
/// for a route and a service also takes the place of the instances of consumers.
fn is_within(inner: Scope, outer: Scope) -> bool {
    let takes_more = inner.route.is_some() && inner.service.is_some() && inner.is_for_all();
    let is_same_client = outer.is_for_all() || (inner.consumer, inner.group) == (outer.consumer, outer.group);
    let has_route = outer.route.is_none() || outer.route == inner.route;
    let has_service = outer.service.is_none() || outer.service == inner.service || inner.route.is_some();
    inner == outer || (!takes_more && is_same_client && has_route && has_service)
}

/// Returns whether the plugins respond to every request themselves.
pub(crate) fn ends_requests(plugins: &Plugins<'_>) -> bool {
    plugins.values().any(|plugin| plugin.answers_all())
}

pub(crate) fn is_cors(plugin: &Plugin) -> bool {
    plugin.descriptor.paths(Meaning::Origins).next().is_some()
}
