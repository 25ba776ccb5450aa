//! Lets a field [declare](crate::access::Access) how it decides about access, and collects these declarations for an
//! entity or a plugin.

use crate::{
    access::{Access, AccessRule},
    entity::Entity,
    field::{Field, Kind, Shape},
    masking_rule::Masking,
    record::Record,
};

impl Field {
    /// Declares that whoever knows the value can be admitted as a client. The value is masked, and an automatic undo never
    /// brings back a value that a change has replaced.
    pub fn credential(self) -> Self {
        self.credential_if(|_| true)
    }

    /// Like [`Field::credential`], for a secret that admits clients only while its record satisfies `condition`.
    pub fn credential_if(mut self, condition: fn(&Record) -> bool) -> Self {
        self.access = Some(Access::Credential(condition));
        self.masked(Masking::Whole)
    }

    /// Declares how the field decides which clients are admitted.
    pub fn access(mut self, access: Access) -> Self {
        self.access = Some(access);
        self
    }

    pub(crate) fn may_hold_secret(&self) -> bool {
        let is_masked = !matches!(self.masking, Masking::Derived | Masking::Never);
        let in_nested = match &self.kind {
            Kind::Record(shape) => shape.fields().any(|(_, field)| field.may_hold_secret()),
            Kind::Array(inner) | Kind::Set(inner) | Kind::Map(_, inner) => inner.may_hold_secret(),
            _ => false,
        };
        self.secret || self.referenceable || is_masked || in_nested
    }
}

/// Returns one rule for each field of a plugin's `config`.
pub(crate) fn access_rules(config: &Shape) -> Vec<AccessRule> {
    let rule = |(name, field): (&'static str, &Field)| AccessRule {
        field: name,
        access: field.access,
        default: field.default.clone().unwrap_or_default(),
        is_masked: field.may_hold_secret(),
    };
    config
        .fields
        .iter()
        .map(|(name, field)| rule((*name, field)))
        .collect()
}

impl Entity {
    /// Returns the base schema, and each subschema that a name selects, such as that of a type of vault.
    pub fn shapes(&self) -> impl Iterator<Item = (Option<&str>, &Shape)> {
        let subschemas = self.subschemas_by_name().map(|one| (Some(one.value), one.shape));
        std::iter::once((None, self.shape())).chain(subschemas)
    }

    /// Returns a rule for each field that declares how it decides about access.
    pub fn access_rules(&self) -> Vec<AccessRule> {
        let mut rules = access_rules(self.shape());
        rules.retain(|rule| rule.access.is_some());
        rules
    }

    /// Returns the values with which a client proves that it holds this credential, each with the name of its field.
    pub fn proofs<'r>(&self, record: &'r Record) -> Vec<(&'static str, &'r str)> {
        let fields = self
            .shape()
            .fields
            .iter()
            .filter(|(_, field)| match field.access {
                Some(Access::Credential(condition)) => condition(record),
                _ => field.secret && self.admission().is_some(),
            });
        let proofs = fields.filter_map(|(name, _)| Some((*name, record.get(*name)?.as_str()?)));
        proofs.collect()
    }
}
