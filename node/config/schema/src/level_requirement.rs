//! Declares which cluster feature level a field, a value or a whole entity needs, because older nodes would ignore or
//! misread it. A field needs its level whenever it is stored, so make a new field `unlisted` and declare its default,
//! which is then never stored. `feature_level.rs` evaluates these declarations.

/// Paths below a record, each with a list of values that is separated by spaces. The conditions hold if one of the listed
/// values occurs at every path. A path continues through lists.
pub type Conditions = &'static [(&'static str, &'static str)];

#[derive(Clone, Copy, Debug)]
pub(crate) struct Requirement {
    pub level: u32,
    pub trigger: Trigger,
}

/// What makes a record need a feature level.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Trigger {
    /// The entity exists. The text, if there is one, names the entity in messages.
    Exists(Option<&'static str>),
    /// The field has any value.
    IsSet,
    /// The field has this value, or is a list that contains it.
    Has(&'static str),
    Meets(Conditions),
}
