//! A field: type, rules and options such as required, default, unique or secret.
//!
//! Definitions are chains: `Field::integer().between(0, 65535).required().default(80)`. Rules are evaluated
//! in the fixed order of [`crate::rule`] and only the first broken one is reported. Empty strings are refused
//! unless `len_min(0)` is set. A [`Shape`] is a set of fields with shorthands and checks.

use crate::{
    check::Check,
    conversion::Conversion,
    deprecation::Deprecation,
    field_errors::FieldError,
    function::Function,
    masking_rule::Masking,
    record::Record,
    rule::{Custom, Pattern, Rule},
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
    /// Elements in order, without duplicates.
    Set(Box<Field>),
    /// Keys and values.
    Map(Box<Field>, Box<Field>),
    /// An object with fixed fields.
    Record(Box<Shape>),
    /// Any JSON object, stored as it is.
    Json,
    /// A reference to a record of this schema.
    Foreign(&'static str),
}

/// Value of a field that was not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Auto {
    /// A random UUID.
    Id,
    /// The time of creation.
    CreatedAt,
    /// The time of the last write; a sent value is ignored.
    UpdatedAt,
    /// 32 random letters and digits.
    Token,
    /// As [`Auto::Token`]. Kong: its schemas do not say so.
    UnreportedToken,
}

/// What happens to a record if the one it refers to is deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnDelete {
    /// The deletion is refused.
    #[default]
    Restrict,
    /// It is deleted too.
    Cascade,
    /// It stays and refers to nothing.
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
    /// `/schemas` prints `"unique": false`.
    pub(crate) reported_not_unique: bool,
    pub(crate) secret: bool,
    pub(crate) masking: Masking,
    pub(crate) referenceable: bool,
    pub(crate) is_abstract: bool,
    pub(crate) never_null: bool,
    pub(crate) immutable: bool,
    pub(crate) accepts_single: bool,
    pub(crate) is_unlisted: bool,
    pub(crate) is_own: bool,
    /// Accepted beside the values of [`Rule::OneOf`].
    pub(crate) unlisted_values: Vec<Value>,
    /// A field beside it that is not required while this one has a value.
    pub(crate) instead_of: Option<&'static str>,
    pub(crate) soft_reference: Option<&'static str>,
    pub(crate) on_delete: OnDelete,
    pub(crate) err: Option<&'static str>,
    pub(crate) deprecation: Option<Deprecation>,
    description: Option<&'static str>,
}

/// Constructors.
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
            referenceable: false,
            is_abstract: false,
            never_null: false,
            immutable: false,
            accepts_single: false,
            is_unlisted: false,
            is_own: false,
            unlisted_values: Vec::new(),
            instead_of: None,
            soft_reference: None,
            on_delete: OnDelete::Restrict,
            err: None,
            deprecation: None,
            description: None,
        }
    }

    /// Not empty.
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

    /// An object with fixed fields. Required; if it is not sent, it is created from the defaults of its
    /// fields. [`Field::nullable`] makes it optional.
    pub fn record(fields: Vec<(&'static str, Field)>) -> Self {
        Field::record_of(Shape::new(fields))
    }

    /// As [`Field::record`], with shorthands and checks of its own.
    pub fn record_of(shape: Shape) -> Self {
        Field::of(Kind::Record(Box::new(shape))).required()
    }

    /// Kong: abstract. A record whose fields depend on another field and are declared by a subschema.
    pub(crate) fn abstract_record() -> Self {
        let mut field = Field::of(Kind::Record(Box::new(Shape::new(Vec::new()))));
        field.is_abstract = true;
        field
    }

    /// Any JSON object, such as a part of an OpenAPI document.
    pub fn json() -> Self {
        Field::of(Kind::Json)
    }

    pub fn foreign(schema: &'static str) -> Self {
        Field::of(Kind::Foreign(schema))
    }
}

/// Options.
impl Field {
    /// Null is refused.
    pub fn required(mut self) -> Self {
        self.required = true;
        self
    }

    /// Null is allowed.
    pub fn nullable(mut self) -> Self {
        self.required = false;
        self
    }

    /// Value if the field is not sent.
    pub fn default(mut self, value: impl Into<Value>) -> Self {
        self.default = Some(value.into());
        self
    }

    /// A record that does not satisfy the condition gets null instead of the default.
    pub(crate) fn default_if(mut self, condition: fn(&Record) -> bool) -> Self {
        self.default_if = Some(condition);
        self
    }

    /// Generated if the field is not sent.
    pub fn auto(mut self, auto: Auto) -> Self {
        self.auto = Some(auto);
        self
    }

    /// No two records have the same value.
    pub fn unique(mut self) -> Self {
        self.unique = true;
        self
    }

    /// Kong: of a few fields its schemas say that records may share a value, as of all others they do not
    /// say.
    pub(crate) fn reported_not_unique(mut self) -> Self {
        self.reported_not_unique = true;
        self
    }

    /// Accepts a vault reference.
    pub fn referenceable(mut self) -> Self {
        self.referenceable = true;
        self
    }

    /// Null passes validation and is refused when the record is stored. Kong: its table has a `NOT NULL` here
    /// that its schema does not know, and reports the primary key as violated.
    pub fn never_null(mut self) -> Self {
        self.never_null = true;
        self
    }

    /// A change cannot replace its value. Kong: this counts only for the fields of an entity itself.
    pub fn immutable(mut self) -> Self {
        self.immutable = true;
        self
    }

    /// Of a list: a single value that is sent instead stands for a list with this element.
    pub fn or_single(mut self) -> Self {
        self.accepts_single = true;
        self
    }

    /// An optional field that Kong's open-source edition lacks. `/schemas` leaves it out, and records have it only
    /// while it has another value than its default, so tools that were made for that edition see what they know.
    pub fn unlisted(mut self) -> Self {
        self.is_unlisted = true;
        self.own()
    }

    /// A field that Kong's tools may not know, so that a `PUT` of theirs keeps it. Every unlisted field is one. In a
    /// plugin with the name of one of Kong Enterprise, mark what that plugin lacks.
    pub fn own(mut self) -> Self {
        self.is_own = true;
        self
    }

    /// After [`Field::one_of`]: further values, which Kong's open-source edition lacks. `/schemas` leaves them out.
    pub fn or_unlisted<V: Into<Value>>(mut self, values: impl IntoIterator<Item = V>) -> Self {
        self.unlisted_values.extend(values.into_iter().map(Into::into));
        self
    }

    /// While it has a value, conditional checks do not apply to the field `other` of the same record.
    pub fn instead_of(mut self, other: &'static str) -> Self {
        self.instead_of = Some(other);
        self
    }

    /// The id of a record of `schema` that need not exist, but cannot be deleted while it is named here.
    pub(crate) fn soft_reference(mut self, schema: &'static str) -> Self {
        self.soft_reference = Some(schema);
        self
    }

    /// What happens to the record if the one it refers to is deleted.
    pub fn on_delete(mut self, on_delete: OnDelete) -> Self {
        self.on_delete = on_delete;
        self
    }

    /// Kong's deprecation message. Kong does not log it while the field has `old_default`.
    pub fn deprecated(mut self, message: &str, old_default: impl Into<Value>) -> Self {
        self.deprecation = Some(Deprecation::new(message.to_owned()).old_default(old_default.into()));
        self
    }

    /// The message about a deprecated name, and the path of the field that replaces it.
    pub fn replaced_by(mut self, message: String, path: &'static str) -> Self {
        self.deprecation = Some(Deprecation::new(message).replaced_with(path));
        self
    }

    /// Description for schemas and reference pages: what the field does, its unit, and what null means.
    pub fn describe(mut self, text: &'static str) -> Self {
        self.description = Some(text);
        self
    }

    /// Replaces the error messages of all rules of the field.
    pub fn err(mut self, text: &'static str) -> Self {
        self.err = Some(text);
        self
    }
}

/// Rules.
impl Field {
    /// Adds a rule or replaces the one of the same type.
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

    /// Both ends included.
    pub fn between(self, low: impl Into<f64>, high: impl Into<f64>) -> Self {
        self.rule(Rule::Between(low.into(), high.into()))
    }

    /// In bytes or elements.
    pub fn len_eq(self, len: usize) -> Self {
        self.rule(Rule::LenEq(len))
    }

    /// In bytes or elements.
    pub fn len_min(self, len: usize) -> Self {
        self.rule(Rule::LenMin(len))
    }

    pub fn starts_with(self, head: &'static str) -> Self {
        self.rule(Rule::StartsWith(head))
    }

    pub fn matches(self, pattern: &str) -> Self {
        self.rule(Rule::Match(Pattern::new(pattern)))
    }

    /// Each pattern has its own error message.
    pub fn match_none(self, patterns: impl IntoIterator<Item = (&'static str, &'static str)>) -> Self {
        self.rule(Rule::MatchNone(with_texts(patterns)))
    }

    /// Each pattern has its own error message.
    pub fn match_all(self, patterns: impl IntoIterator<Item = (&'static str, &'static str)>) -> Self {
        self.rule(Rule::MatchAll(with_texts(patterns)))
    }

    pub fn match_any(self, patterns: impl IntoIterator<Item = &'static str>, err: &'static str) -> Self {
        self.rule(Rule::MatchAny(
            patterns.into_iter().map(Pattern::new).collect(),
            err,
        ))
    }

    /// An array with this element.
    pub fn contains(self, value: impl Into<Value>) -> Self {
        self.rule(Rule::Contains(value.into()))
    }

    pub fn uuid(self) -> Self {
        self.rule(Rule::Uuid)
    }

    /// Seconds since 1970, greater than 0.
    pub fn timestamp(self) -> Self {
        self.rule(Rule::Timestamp)
    }

    pub fn is_regex(self) -> Self {
        self.rule(Rule::IsRegex)
    }

    /// An array with elements of at most one of these groups.
    pub fn exclusive_subsets(self, groups: Vec<Vec<&'static str>>) -> Self {
        self.rule(Rule::ExclusiveSubsets(groups))
    }

    pub fn custom(self, validate: impl Fn(&Value) -> Result<(), FieldError> + Send + Sync + 'static) -> Self {
        self.rule(Rule::Custom(Custom::new(validate)))
    }
}

/// Getters.
impl Field {
    /// Whether it is [`Field::secret`].
    pub fn is_secret(&self) -> bool {
        self.secret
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

/// A set of fields with shorthands and checks: the content of a record or of a whole entity.
#[derive(Clone, Debug, Default)]
pub struct Shape {
    pub(crate) fields: Vec<(&'static str, Field)>,
    pub(crate) shorthands: Vec<Shorthand>,
    pub(crate) checks: Vec<Check>,
    /// They count only for a whole entity, or the subschema of a plugin.
    pub(crate) conversions: Vec<Conversion>,
    /// Removed if they are empty or have this value; `None` stands for any.
    pub(crate) left_out: Vec<(&'static str, Option<Value>)>,
    /// Whether it is the subschema of a plugin in Lua.
    pub(crate) is_scripted: bool,
}

impl Shape {
    /// `/schemas` prints the fields in this order.
    pub fn new(fields: Vec<(&'static str, Field)>) -> Self {
        Shape {
            fields,
            ..Shape::default()
        }
    }

    /// Shorthands are expanded in this order.
    pub fn shorthand(mut self, shorthand: Shorthand) -> Self {
        self.shorthands.push(shorthand);
        self
    }

    /// Checks are evaluated in this order.
    pub fn check(mut self, check: Check) -> Self {
        self.checks.push(check);
        self
    }

    /// Conversions run in this order.
    pub fn conversion(mut self, conversion: Conversion) -> Self {
        self.conversions.push(conversion);
        self
    }

    /// Adds a field at the end.
    pub fn and_field(mut self, name: &'static str, field: Field) -> Self {
        self.fields.push((name, field));
        self
    }

    /// Replaces a field.
    pub fn with_field(mut self, name: &str, field: Field) -> Self {
        if let Some((_, own)) = self.fields.iter_mut().find(|(own, _)| *own == name) {
            *own = field;
        }
        self
    }

    /// In the order in which they are printed.
    pub fn fields(&self) -> impl Iterator<Item = (&'static str, &Field)> {
        self.fields.iter().map(|(name, field)| (*name, field))
    }

    pub(crate) fn field(&self, name: &str) -> Option<&Field> {
        self.fields
            .iter()
            .find(|(own, _)| *own == name)
            .map(|(_, field)| field)
    }
}

/// A member that is replaced by others: `url` by protocol, host, port and path.
#[derive(Clone, Debug)]
pub struct Shorthand {
    pub(crate) name: &'static str,
    pub(crate) field: Field,
    pub(crate) meaning: Meaning,
}

#[derive(Clone, Debug)]
pub(crate) enum Meaning {
    /// Replaced by these members, which override other sent members.
    Members(Function<Value, Record>),
    /// Deprecated name of the field at this path.
    Field(&'static str),
}

impl Shorthand {
    /// `field` validates the sent value; `expand` returns the members that replace it and override other sent
    /// members.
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

    /// The deprecated name of the field at `path`. Responses contain it too. If both names are sent, their
    /// values must be equal.
    pub fn old_name(name: &'static str, field: Field, path: &'static str) -> Self {
        Shorthand {
            name,
            field,
            meaning: Meaning::Field(path),
        }
    }

    /// The path of the new field, if this is a deprecated name.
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
