//! The schema of one record: the base schema of its entity, and the subschema that overrides it.

use crate::{
    check::Check,
    conversion::Conversion,
    field::{Field, Kind, Shape, Shorthand},
    record::first_and_rest,
};

/// A base schema and the subschema that overrides it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Layers<'a> {
    pub(crate) base: &'a Shape,
    pub(crate) subschema: Option<&'a Shape>,
}

impl<'a> Layers<'a> {
    pub(crate) fn plain(base: &'a Shape) -> Self {
        Layers {
            base,
            subschema: None,
        }
    }

    pub(crate) fn field(&self, name: &str) -> Option<&'a Field> {
        self.subschema
            .and_then(|subschema| subschema.field(name))
            .or_else(|| self.base.field(name))
    }

    /// Returns the fields in the order of the base schema, with the subschema's overrides applied.
    pub(crate) fn fields(self) -> impl Iterator<Item = (&'static str, &'a Field)> {
        self.base.fields.iter().map(move |(name, field)| {
            let subschema = self.subschema.and_then(|subschema| subschema.field(name));
            (*name, subschema.unwrap_or(field))
        })
    }

    pub(crate) fn shorthands(self) -> impl Iterator<Item = &'a Shorthand> {
        let subschema = self.subschema.map(|subschema| subschema.shorthands.as_slice());
        self.base.shorthands.iter().chain(subschema.unwrap_or_default())
    }

    pub(crate) fn checks(self) -> impl Iterator<Item = &'a Check> {
        let subschema = self.subschema.map(|subschema| subschema.checks.as_slice());
        self.base.checks.iter().chain(subschema.unwrap_or_default())
    }

    pub(crate) fn conversions(self) -> impl Iterator<Item = &'a Conversion> {
        let subschema = self.subschema.map(|subschema| subschema.conversions.as_slice());
        self.base.conversions.iter().chain(subschema.unwrap_or_default())
    }

    /// Returns the field at a path such as `config.redis.host`.
    pub(crate) fn field_at(&self, path: &str) -> Option<&'a Field> {
        match first_and_rest(path) {
            None => self.field(path),
            Some((head, rest)) => match &self.field(head)?.kind {
                Kind::Record(shape) => Layers::plain(shape).field_at(rest),
                _ => None,
            },
        }
    }

    /// Returns those of the paths that Kong also has, so that messages and `/schemas` equal Kong's.
    pub(crate) fn listed(&self, paths: &[&'static str]) -> Vec<&'static str> {
        let is_listed = |path: &&str| self.field_at(path).is_none_or(|field| !field.is_unlisted);
        paths.iter().copied().filter(is_listed).collect()
    }
}
