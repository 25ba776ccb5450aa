//! The definition of a field: its type, its validation rules, and options such as required, default, unique or secret.
//!
//! Fields are defined by method chains, such as `Field::integer().between(0, 65535).required().default(80)`. Rules are
//! evaluated in the fixed order of [`crate::rule`], and only the first violated rule is reported. Empty strings are
//! rejected unless `len_min(0)` is set. A [`Shape`] is a set of fields with shorthands and checks.

mod protection;

use crate::{
    access::Access,
    check::Check,
    conversion::Conversion,
    deprecation::Deprecation,
    field_errors::FieldError,
    function::Function,
    hazard::{Hazard, Risk},
    level_requirement::{Conditions, Requirement, Trigger},
    masking_rule::Masking,
    record::Record,
    rule::{Custom, Pattern, Rule},
    traffic::TrafficEffect,
};
use serde_json::Value;

#[derive(Clone, Debug)]
pub enum Kind {
    String,
    Number,
    /// A number without a fraction.
    Integer,
    Boolean,
    Array(Box<Field>),
    /// An ordered list without duplicates.
    Set(Box<Field>),
    /// A map, with the field definitions for its keys and for its values.
    Map(Box<Field>, Box<Field>),
    /// An object with fixed fields.
    Record(Box<Shape>),
    /// Any JSON object, stored as it is.
    Json,
    /// A foreign key to a record of the named entity type.
    Foreign(&'static str),
}

/// How the value of a field is generated if the client does not send it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Auto {
    /// A random UUID.
    Id,
    /// The time of creation.
    CreatedAt,
    /// The time of the last write. A value sent by the client is ignored.
    UpdatedAt,
    /// 32 random letters and digits.
    Token,
    /// Like [`Auto::Token`], but `/schemas` does not report the field as `auto`. Kong: its schemas omit that flag for
    /// these fields too.
    UnreportedToken,
}

/// What happens to a record when the record that it references is deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnDelete {
    /// The referenced record cannot be deleted.
    #[default]
    Restrict,
    /// The referring record is deleted too.
    Cascade,
    /// The referring record stays, and its foreign key is set to null.
    Null,
}

#[derive(Clone, Debug)]
pub struct Field {
    pub(crate) kind: Kind,
    pub(crate) rules: Vec<Rule>,
    pub(crate) required: bool,
    pub(crate) default: Option<Value>,
    /// The default is filled in only if the record that has the field satisfies this condition.
    pub(crate) default_if: Option<fn(&Record) -> bool>,
    pub(crate) auto: Option<Auto>,
    pub(crate) unique: bool,
    /// Whether `/schemas` explicitly prints `"unique": false` for the field.
    pub(crate) reported_not_unique: bool,
    pub(crate) secret: bool,
    pub(crate) masking: Masking,
    pub(crate) access: Option<Access>,
    pub(crate) traffic: Option<TrafficEffect>,
    hazard: Option<Hazard>,
    protecting_values: Option<Vec<Value>>,
    pub(crate) requirements: Vec<Requirement>,
    pub(crate) referenceable: bool,
    pub(crate) is_abstract: bool,
    pub(crate) never_null: bool,
    pub(crate) immutable: bool,
    pub(crate) accepts_single: bool,
    pub(crate) is_unlisted: bool,
    pub(crate) is_troop_specific: bool,
    pub(crate) is_state: bool,
    pub(crate) is_identifying: bool,
    /// Values that are accepted in addition to those of [`Rule::OneOf`], but that `/schemas` does not show.
    pub(crate) unlisted_values: Vec<Value>,
    /// The name of a sibling field that is not required while this field has a value.
    pub(crate) instead_of: Option<&'static str>,
    pub(crate) soft_reference: Option<&'static str>,
    pub(crate) on_delete: OnDelete,
    pub(crate) err: Option<&'static str>,
    pub(crate) deprecation: Option<Deprecation>,
    description: Option<&'static str>,
}

/// Constructors for each field type.
impl Field {
    fn of(kind: Kind) -> Self {
        Field {
            kind,
            rules: Vec::new(),
            required: false,
            default: None,
            default_if: None,
            auto: None,
            unique: false,
            reported_not_unique: false,
            secret: false,
            masking: Masking::Derived,
            access: None,
            traffic: None,
            hazard: None,
            protecting_values: None,
            requirements: Vec::new(),
            referenceable: false,
            is_abstract: false,
            never_null: false,
            immutable: false,
            accepts_single: false,
            is_unlisted: false,
            is_troop_specific: false,
            is_state: false,
            is_identifying: false,
            unlisted_values: Vec::new(),
            instead_of: None,
            soft_reference: None,
            on_delete: OnDelete::Restrict,
            err: None,
            deprecation: None,
            description: None,
        }
    }

    /// Creates a string field, which by default must not be empty.
    pub fn string() -> Self {
        Field::of(Kind::String).len_min(1)
    }

    pub fn number() -> Self {
        Field::of(Kind::Number)
    }

    pub fn integer() -> Self {
        Field::of(Kind::Integer)
    }

    pub fn boolean() -> Self {
        Field::of(Kind::Boolean)
    }

    pub fn array(elements: Field) -> Self {
        Field::of(Kind::Array(Box::new(elements.required())))
    }

    pub fn set(elements: Field) -> Self {
        Field::of(Kind::Set(Box::new(elements.required())))
    }

    pub fn map(keys: Field, values: Field) -> Self {
        Field::of(Kind::Map(Box::new(keys), Box::new(values.required())))
    }

    /// Creates a field for an object with fixed fields. It is required, and if the client omits it, it is built from
    /// the defaults of its fields. [`Field::nullable`] makes it optional.
    pub fn record(fields: Vec<(&'static str, Field)>) -> Self {
        Field::record_of(Shape::new(fields))
    }

    /// Like [`Field::record`], but takes a [`Shape`], which can also have shorthands and checks.
    pub fn record_of(shape: Shape) -> Self {
        Field::of(Kind::Record(Box::new(shape))).required()
    }

    /// Creates a record field whose fields are declared by the subschema that another field selects. Kong: this is an
    /// `abstract` field.
    pub(crate) fn abstract_record() -> Self {
        let mut field = Field::of(Kind::Record(Box::new(Shape::new(Vec::new()))));
        field.is_abstract = true;
        field
    }

    /// Creates a field that holds any JSON object, such as a part of an OpenAPI document.
    pub fn json() -> Self {
        Field::of(Kind::Json)
    }

    pub fn foreign(schema: &'static str) -> Self {
        Field::of(Kind::Foreign(schema))
    }
}

/// Builder methods for a field's options.
impl Field {
    /// Makes the field reject null.
    pub fn required(mut self) -> Self {
        self.required = true;
        self
    }

    /// Makes the field accept null.
    pub fn nullable(mut self) -> Self {
        self.required = false;
        self
    }

    /// Sets the value that the field gets if the client does not send it.
    pub fn default(mut self, value: impl Into<Value>) -> Self {
        self.default = Some(value.into());
        self
    }

    /// Applies the default only if the enclosing record satisfies `condition`. Otherwise the field defaults to null.
    pub(crate) fn default_if(mut self, condition: fn(&Record) -> bool) -> Self {
        self.default_if = Some(condition);
        self
    }

    /// Makes the field get a generated value if the client does not send it.
    pub fn auto(mut self, auto: Auto) -> Self {
        self.auto = Some(auto);
        self
    }

    /// Requires that no two records have the same value in this field.
    pub fn unique(mut self) -> Self {
        self.unique = true;
        self
    }

    /// Makes `/schemas` print `"unique": false`. Kong: its schemas state this explicitly for a few fields, and omit it
    /// for all other non-unique fields.
    pub(crate) fn reported_not_unique(mut self) -> Self {
        self.reported_not_unique = true;
        self
    }

    /// Makes the field accept a vault reference as its value.
    pub fn referenceable(mut self) -> Self {
        self.referenceable = true;
        self
    }

    /// Makes null pass validation but be rejected when the record is stored. Kong: its database table has a `NOT NULL`
    /// constraint here that its schema lacks, and it reports the error as a primary key violation.
    pub fn never_null(mut self) -> Self {
        self.never_null = true;
        self
    }

    /// Prevents updates from changing the field's value. Kong: this applies only to the top-level fields of an entity.
    pub fn immutable(mut self) -> Self {
        self.immutable = true;
        self
    }

    /// Makes a list field also accept a single value, which is treated as a list with one element.
    pub fn or_single(mut self) -> Self {
        self.accepts_single = true;
        self
    }

    /// Marks an optional field that Kong's open-source edition lacks. `/schemas` leaves it out, and records contain it
    /// only if its value differs from the default. Tools written for that edition therefore see only fields that they
    /// know.
    pub fn unlisted(mut self) -> Self {
        self.is_unlisted = true;
        self.troop_specific()
    }

    /// Marks a troop-specific field that Kong's tools may not know, so that a `PUT` from such a tool keeps its stored
    /// value. Every unlisted field has this mark. In a plugin that has the name of a Kong Enterprise plugin, use it for
    /// the fields that Kong's plugin lacks.
    pub fn troop_specific(mut self) -> Self {
        self.is_troop_specific = true;
        self
    }

    /// Marks an unlisted field of an entity that troop sets itself. A `PUT` from any client keeps its stored value, unless the
    /// body names the field.
    pub(crate) fn state(mut self) -> Self {
        self.is_state = true;
        self.unlisted()
    }

    /// Adds allowed values that Kong's open-source edition lacks, and that `/schemas` therefore leaves out. Call this
    /// after [`Field::one_of`].
    pub fn or_unlisted<V: Into<Value>>(mut self, values: impl IntoIterator<Item = V>) -> Self {
        self.unlisted_values.extend(values.into_iter().map(Into::into));
        self
    }

    /// Exempts the sibling field `other` from conditional checks while this field has a value.
    pub fn instead_of(mut self, other: &'static str) -> Self {
        self.instead_of = Some(other);
        self
    }

    /// Marks the value as the id of an entity of the type `schema`. That entity does not have to exist, but it cannot
    /// be deleted while this field refers to it.
    pub(crate) fn soft_reference(mut self, schema: &'static str) -> Self {
        self.soft_reference = Some(schema);
        self
    }

    /// Sets what happens to the record when the record that this field references is deleted.
    pub fn on_delete(mut self, on_delete: OnDelete) -> Self {
        self.on_delete = on_delete;
        self
    }

    /// Marks the field as deprecated, with Kong's deprecation message. Kong does not log the message while the field
    /// has the value `old_default`.
    pub fn deprecated(mut self, message: &str, old_default: impl Into<Value>) -> Self {
        self.deprecation = Some(Deprecation::new(message.to_owned()).old_default(old_default.into()));
        self
    }

    /// Marks the field as deprecated in favor of the field at `path`.
    pub fn replaced_by(mut self, message: String, path: &'static str) -> Self {
        self.deprecation = Some(Deprecation::new(message).replaced_with(path));
        self
    }

    /// Sets the description for schemas and reference pages. It should say what the field does, its unit, and what null
    /// means.
    pub fn describe(mut self, text: &'static str) -> Self {
        self.description = Some(text);
        self
    }

    /// Sets one error message that replaces the messages of all of the field's rules.
    pub fn err(mut self, text: &'static str) -> Self {
        self.err = Some(text);
        self
    }
}

/// Builder methods that declare what a field needs from the cluster, and what a change of it can cause.
impl Field {
    /// Declares what a change of the field can cause, if that differs from what its entity declares.
    pub fn hazard(mut self, hazard: Hazard) -> Self {
        self.hazard = Some(hazard);
        self
    }

    /// Declares that any change of the field carries these risks. With none, the field affects no request.
    pub fn risks(self, risks: &[Risk]) -> Self {
        self.hazard(Hazard::Risks(risks.to_vec()))
    }

    /// Declares that a record needs the feature level while it stores this field.
    pub fn since(self, level: u32) -> Self {
        self.requiring(level, Trigger::IsSet)
    }

    /// Declares that a record needs the feature level while this field has one of the `values`.
    pub fn values_since(self, level: u32, values: impl IntoIterator<Item = &'static str>) -> Self {
        let triggers = values.into_iter().map(Trigger::Has);
        triggers.fold(self, |field, trigger| field.requiring(level, trigger))
    }

    fn requiring(mut self, level: u32, trigger: Trigger) -> Self {
        self.requirements.push(Requirement { level, trigger });
        self
    }
}

/// Builder methods for a field's validation rules.
impl Field {
    /// Adds a validation rule, replacing any existing rule of the same type.
    pub fn rule(mut self, rule: Rule) -> Self {
        if matches!(rule, Rule::OneOf(_)) {
            self.unlisted_values.clear();
        }
        self.rules.retain(|old| old.rank() != rule.rank());
        let at = self.rules.partition_point(|old| old.rank() < rule.rank());
        self.rules.insert(at, rule);
        self
    }

    pub fn eq(self, value: impl Into<Value>) -> Self {
        self.rule(Rule::Eq(value.into()))
    }

    pub fn ne(self, value: impl Into<Value>) -> Self {
        self.rule(Rule::Ne(value.into()))
    }

    pub fn one_of<V: Into<Value>>(self, values: impl IntoIterator<Item = V>) -> Self {
        self.rule(Rule::OneOf(values.into_iter().map(Into::into).collect()))
    }

    pub fn not_one_of<V: Into<Value>>(self, values: impl IntoIterator<Item = V>) -> Self {
        self.rule(Rule::NotOneOf(values.into_iter().map(Into::into).collect()))
    }

    pub fn gt(self, bound: impl Into<f64>) -> Self {
        self.rule(Rule::Gt(bound.into()))
    }

    /// Requires a number from `low` to `high`, inclusive.
    pub fn between(self, low: impl Into<f64>, high: impl Into<f64>) -> Self {
        self.rule(Rule::Between(low.into(), high.into()))
    }

    /// Requires an exact length, in bytes for strings and in elements for lists.
    pub fn len_eq(self, len: usize) -> Self {
        self.rule(Rule::LenEq(len))
    }

    /// Requires a minimum length, in bytes for strings and in elements for lists.
    pub fn len_min(self, len: usize) -> Self {
        self.rule(Rule::LenMin(len))
    }

    pub fn starts_with(self, head: &'static str) -> Self {
        self.rule(Rule::StartsWith(head))
    }

    pub fn matches(self, pattern: &str) -> Self {
        self.rule(Rule::Match(Pattern::new(pattern)))
    }

    /// Requires that the string matches none of the patterns. Each pattern is paired with its error message.
    pub fn match_none(self, patterns: impl IntoIterator<Item = (&'static str, &'static str)>) -> Self {
        self.rule(Rule::MatchNone(with_texts(patterns)))
    }

    /// Requires that the string matches all of the patterns. Each pattern is paired with its error message.
    pub fn match_all(self, patterns: impl IntoIterator<Item = (&'static str, &'static str)>) -> Self {
        self.rule(Rule::MatchAll(with_texts(patterns)))
    }

    pub fn match_any(self, patterns: impl IntoIterator<Item = &'static str>, err: &'static str) -> Self {
        self.rule(Rule::MatchAny(
            patterns.into_iter().map(Pattern::new).collect(),
            err,
        ))
    }

    /// Requires that the array contains `value`.
    pub fn contains(self, value: impl Into<Value>) -> Self {
        self.rule(Rule::Contains(value.into()))
    }

    pub fn uuid(self) -> Self {
        self.rule(Rule::Uuid)
    }

    /// Requires a Unix timestamp in seconds that is greater than 0.
    pub fn timestamp(self) -> Self {
        self.rule(Rule::Timestamp)
    }

    pub fn is_regex(self) -> Self {
        self.rule(Rule::IsRegex)
    }

    /// Requires that the array has elements from at most one of these groups.
    pub fn exclusive_subsets(self, groups: Vec<Vec<&'static str>>) -> Self {
        self.rule(Rule::ExclusiveSubsets(groups))
    }

    pub fn custom(self, validate: impl Fn(&Value) -> Result<(), FieldError> + Send + Sync + 'static) -> Self {
        self.rule(Rule::Custom(Custom::new(validate)))
    }
}

/// Accessors for a field's definition.
impl Field {
    /// Returns whether the field was marked with [`Field::secret`].
    pub fn is_secret(&self) -> bool {
        self.secret
    }

    pub fn declared_hazard(&self) -> Option<&Hazard> {
        self.hazard.as_ref()
    }

    /// Returns whether a change of the field can affect a request. Tags and timestamps cannot.
    pub fn affects_requests(&self) -> bool {
        let is_timestamp = matches!(self.auto, Some(Auto::CreatedAt | Auto::UpdatedAt));
        !is_timestamp && !matches!(&self.hazard, Some(Hazard::Risks(risks)) if risks.is_empty())
    }

    pub fn kind(&self) -> &Kind {
        &self.kind
    }

    pub(crate) fn kind_is_string(&self) -> bool {
        matches!(self.kind, Kind::String)
    }

    pub fn declared_default(&self) -> Option<&Value> {
        self.default.as_ref()
    }

    pub fn is_required(&self) -> bool {
        self.required
    }

    pub fn description(&self) -> Option<&'static str> {
        self.description
    }
}

fn with_texts(
    patterns: impl IntoIterator<Item = (&'static str, &'static str)>,
) -> Vec<(Pattern, &'static str)> {
    patterns
        .into_iter()
        .map(|(pattern, err)| (Pattern::new(pattern), err))
        .collect()
}

/// A set of fields with shorthands and checks. It defines the content of a nested record or of a whole entity.
#[derive(Clone, Debug, Default)]
pub struct Shape {
    pub(crate) fields: Vec<(&'static str, Field)>,
    pub(crate) shorthands: Vec<Shorthand>,
    pub(crate) checks: Vec<Check>,
    /// The conversions of records. They are applied only if this shape belongs to a whole entity or is a plugin's
    /// subschema.
    pub(crate) conversions: Vec<Conversion>,
    /// Fields that are accepted but not stored. Each is removed if it is empty or has the given value, where `None`
    /// stands for any value.
    pub(crate) left_out: Vec<(&'static str, Option<Value>)>,
    /// The feature levels that the record needs as a whole, in addition to those of its fields.
    pub(crate) requirements: Vec<Requirement>,
    /// Whether this shape is the subschema of a Lua plugin.
    pub(crate) is_scripted: bool,
}

impl Shape {
    /// Creates a shape. `/schemas` prints its fields in the given order.
    pub fn new(fields: Vec<(&'static str, Field)>) -> Self {
        Shape {
            fields,
            ..Shape::default()
        }
    }

    /// Adds a shorthand. Shorthands are expanded in the order in which they were added.
    pub fn shorthand(mut self, shorthand: Shorthand) -> Self {
        self.shorthands.push(shorthand);
        self
    }

    /// Declares that a record needs the feature level while it meets all `conditions`. Use it for a new combination of
    /// values that older nodes know one by one.
    pub fn since_when(mut self, level: u32, conditions: Conditions) -> Self {
        let trigger = Trigger::Meets(conditions);
        self.requirements.push(Requirement { level, trigger });
        self
    }

    /// Adds a check. Checks are evaluated in the order in which they were added.
    pub fn check(mut self, check: Check) -> Self {
        self.checks.push(check);
        self
    }

    /// Adds a conversion. Conversions run in the order in which they were added.
    pub fn conversion(mut self, conversion: Conversion) -> Self {
        self.conversions.push(conversion);
        self
    }

    /// Adds a field after the existing fields.
    pub fn and_field(mut self, name: &'static str, field: Field) -> Self {
        self.fields.push((name, field));
        self
    }

    /// Replaces the definition of the existing field `name`.
    pub fn with_field(mut self, name: &str, field: Field) -> Self {
        if let Some((_, existing)) = self.fields.iter_mut().find(|(existing, _)| *existing == name) {
            *existing = field;
        }
        self
    }

    /// Returns the fields in the order in which `/schemas` prints them.
    pub fn fields(&self) -> impl Iterator<Item = (&'static str, &Field)> {
        self.fields.iter().map(|(name, field)| (*name, field))
    }

    pub(crate) fn field(&self, name: &str) -> Option<&Field> {
        self.fields
            .iter()
            .find(|(field_name, _)| *field_name == name)
            .map(|(_, field)| field)
    }
}

/// An input field that is expanded into other fields. For example, a service's `url` becomes `protocol`, `host`, `port`
/// and `path`.
#[derive(Clone, Debug)]
pub struct Shorthand {
    pub(crate) name: &'static str,
    pub(crate) field: Field,
    pub(crate) meaning: Meaning,
}

#[derive(Clone, Debug)]
pub(crate) enum Meaning {
    /// The function returns the fields that replace the shorthand. They override fields that the client also sent.
    Members(Function<Value, Record>),
    /// The shorthand is a deprecated name of the field at this path.
    Field(&'static str),
}

impl Shorthand {
    /// Creates a shorthand. `field` validates the sent value. `expand` returns the fields that replace it, which
    /// override fields that the client also sent.
    pub fn new(
        name: &'static str,
        field: Field,
        expand: impl Fn(&Value) -> Record + Send + Sync + 'static,
    ) -> Self {
        Shorthand {
            name,
            field,
            meaning: Meaning::Members(Function::new(expand)),
        }
    }

    /// Creates a shorthand that is the deprecated name of the field at `path`. Responses contain both names. If a
    /// request has both, their values must be equal.
    pub fn old_name(name: &'static str, field: Field, path: &'static str) -> Self {
        Shorthand {
            name,
            field,
            meaning: Meaning::Field(path),
        }
    }

    /// Returns the path of the replacement field if this shorthand is a deprecated name.
    pub(crate) fn new_path(&self) -> Option<&'static str> {
        match &self.meaning {
            Meaning::Members(_) => None,
            Meaning::Field(path) => Some(*path),
        }
    }

    pub(crate) fn description(&self) -> Option<String> {
        match &self.meaning {
            Meaning::Members(_) => self.field.description().map(str::to_owned),
            Meaning::Field(path) => Some(format!("Deprecated name of `{path}`.")),
        }
    }
}
