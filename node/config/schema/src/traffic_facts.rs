//! Lets a field [declare](crate::traffic::TrafficEffect) what a change of it does to requests, and collects these
//! declarations for an entity or a plugin.

use crate::{
    access::Access,
    entity::Entity,
    field::{Auto, Field, Kind, Shape},
    traffic::{TrafficEffect, TrafficRule},
};

impl Field {
    /// Declares what a change of the field, or of anything nested in it, does to requests.
    pub fn on_traffic(mut self, effect: TrafficEffect) -> Self {
        self.traffic = Some(effect);
        self
    }
}

impl Shape {
    /// Declares the effect for several fields. `paths` are separated by white space, and lead through records with dots.
    ///
    /// # Panics
    /// Panics if the shape lacks one of the fields.
    pub(crate) fn declare_traffic(&mut self, effect: TrafficEffect, paths: &str) {
        for path in paths.split_whitespace() {
            let field = self.field_mut_at(path);
            let field = field.expect("invariant: a schema declares facts only of its own fields");
            field.traffic = Some(effect);
        }
    }

    fn field_mut_at(&mut self, path: &str) -> Option<&mut Field> {
        let (name, rest) = path.split_once('.').unwrap_or((path, ""));
        let (_, field) = self.fields.iter_mut().find(|(known, _)| *known == name)?;
        if rest.is_empty() {
            return Some(field);
        }
        match &mut field.kind {
            Kind::Record(shape) => shape.field_mut_at(rest),
            _ => None,
        }
    }
}

impl Entity {
    /// Declares the effect for several fields, whose paths are separated by white space.
    pub(crate) fn on_traffic(mut self, effect: TrafficEffect, paths: &str) -> Self {
        self.shape_mut().declare_traffic(effect, paths);
        self
    }

    /// Returns one rule for each field.
    pub fn traffic_rules(&self) -> Vec<TrafficRule> {
        traffic_rules(self.shape(), false)
    }
}

/// Returns one rule for each field. In a plugin that `controls_access`, a field that says whom it admits needs no second
/// declaration.
pub(crate) fn traffic_rules(shape: &Shape, controls_access: bool) -> Vec<TrafficRule> {
    let rule = |(name, field): (&'static str, &Field)| {
        let is_bookkeeping = matches!(field.auto, Some(Auto::Id | Auto::CreatedAt | Auto::UpdatedAt));
        let admits = controls_access && field.access.is_some_and(|one| !matches!(one, Access::Neutral));
        let effect = field
            .traffic
            .or(is_bookkeeping.then_some(TrafficEffect::None))
            .or(admits.then_some(TrafficEffect::Admits));
        TrafficRule {
            field: name,
            effect,
            default: field.default.clone().unwrap_or_default(),
            is_masked: field.may_hold_secret(),
            is_generated: is_bookkeeping,
            is_required: field.required,
            nested: match (&field.kind, effect) {
                (Kind::Record(inner), None) => traffic_rules(inner, false),
                _ => Vec::new(),
            },
        }
    };
    shape.fields().map(rule).collect()
}
