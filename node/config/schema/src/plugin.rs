//! The schema of one plugin: its `config`, its protocols and its scopes. It is a subschema of the entity `plugins`.
//!
//! Multi-field checks name their fields by the path from the root of the record, such as `config.minute`.

use crate::{
    access::Access,
    access_facts::access_rules,
    check::Check,
    conversion::Conversion,
    descriptor::{Descriptor, Descriptors, FieldRules, Property},
    document,
    entity::Entity,
    field::{Field, Shape, Shorthand},
    field_errors::{FieldError, FieldErrors},
    function::Function,
    layers::Layers,
    level_rules::rules_of,
    record::Record,
    rule::{Custom, Rule},
    traffic::TrafficEffect,
    traffic_facts::traffic_rules,
    undeclared_fields::{guess_access, guess_masking},
    websocket::{self, handshake_protocol},
};
use serde_json::{Value, json};
use std::{borrow::Borrow, sync::Arc};

type InputCheck = fn(&Value) -> Result<(), FieldErrors>;

/// The protocols that a plugin supports if it does not declare any.
pub(crate) const HTTP_PROTOCOLS: [&str; 4] = ["grpc", "grpcs", "http", "https"];

/// The description of the `protocols` field, which the base schema and every plugin's schema share.
pub(crate) const ABOUT_PROTOCOLS: &str = "Protocols for which the plugin runs. If the plugin is scoped to \
                                          a route, that route must accept at least one of these protocols.";

#[derive(Clone, Debug)]
pub struct PluginSchema {
    name: &'static str,
    config: Shape,
    config_rules: Vec<Rule>,
    protocols: Vec<&'static str>,
    usual_protocols: Option<Vec<&'static str>>,
    /// The scopes that the plugin does not support, each as the foreign key field and the entity that it refers to.
    refused_scopes: Vec<(&'static str, &'static str)>,
    checks: Vec<Check>,
    conversions: Vec<Conversion>,
    /// Additional top-level fields and shorthands, other than `config`, `protocols` and the unsupported scopes.
    others: Shape,
    entities: Vec<Entity>,
    is_scripted: bool,
    descriptor: Option<Descriptor>,
    pub(crate) last_check: Option<Function<Value, Result<(), FieldErrors>>>,
    pub(crate) input_check: Option<InputCheck>,
}

impl Descriptors {
    pub fn of(schemas: impl IntoIterator<Item = impl Borrow<PluginSchema>>) -> Self {
        let named = |schema: &PluginSchema| {
            let descriptor = schema.descriptor?;
            let rules = FieldRules {
                levels: rules_of(&schema.config, &["config"]),
                access: access_rules(&schema.config),
                traffic: traffic_rules(&schema.config, descriptor.effect.controls_access()),
            };
            Some((schema.name, (Arc::new(descriptor), rules)))
        };
        let named = schemas.into_iter().filter_map(|one| named(one.borrow()));
        Descriptors(Arc::new(named.collect()))
    }
}

impl PluginSchema {
    /// Creates the schema of a plugin with these configuration fields. By default it supports HTTP and gRPC, and every
    /// scope.
    pub fn new(name: &'static str, config: Vec<(&'static str, Field)>) -> Self {
        PluginSchema::with_config(name, Shape::new(config))
    }

    /// Like [`PluginSchema::new`], for a configuration that also has shorthands or checks.
    pub fn with_config(name: &'static str, config: Shape) -> Self {
        PluginSchema {
            name,
            config,
            config_rules: Vec::new(),
            protocols: HTTP_PROTOCOLS.to_vec(),
            usual_protocols: None,
            refused_scopes: Vec::new(),
            checks: Vec::new(),
            conversions: Vec::new(),
            others: Shape::default(),
            entities: Vec::new(),
            is_scripted: false,
            descriptor: None,
            last_check: None,
            input_check: None,
        }
    }

    /// Attaches the plugin's descriptor. A plugin without a descriptor has the effect `Unknown`.
    pub fn described(mut self, descriptor: Descriptor) -> Self {
        self.descriptor = Some(descriptor);
        self
    }

    /// Declares that these fields of the configuration have no influence on which clients are admitted. `names` are
    /// separated by white space. A plugin that controls access must declare every field, here or with [`Field::access`].
    ///
    /// # Panics
    /// Panics if the configuration lacks one of the fields.
    pub fn neutral_to_access(mut self, names: &str) -> Self {
        for name in names.split_whitespace() {
            let found = self.config.fields.iter_mut().find(|(known, _)| *known == name);
            let (_, field) = found.expect("invariant: a schema declares facts only of its own fields");
            field.access = Some(Access::Neutral);
        }
        self
    }

    /// Declares what a change of these fields of the configuration does to requests. `paths` are separated by white space,
    /// and lead through records with dots.
    ///
    /// # Panics
    /// Panics if the configuration lacks one of the fields.
    pub fn on_traffic(mut self, effect: TrafficEffect, paths: &str) -> Self {
        self.config.declare_traffic(effect, paths);
        self
    }

    /// Fills in the facts that the fields do not declare, from their names. A [`Registry`](crate::Registry) does this for
    /// every plugin. A plugin with a descriptor is taken to declare all fields that decide about access.
    pub fn with_guessed_facts(mut self) -> Self {
        guess_masking(&mut self.config);
        guess_masking(&mut self.others);
        for entity in &mut self.entities {
            guess_masking(entity.shape_mut());
        }
        if !self.is_described() {
            guess_access(&mut self.config);
        }
        self
    }

    /// Returns the paths of the fields that are masked only because of their names.
    pub fn fields_masked_by_name(&self) -> Vec<String> {
        let shapes = [&self.config, &self.others]
            .into_iter()
            .chain(self.entities.iter().map(Entity::shape));
        shapes
            .flat_map(|shape| guess_masking(&mut shape.clone()))
            .collect()
    }

    /// Returns whether the plugin has a descriptor. Bundled plugins do, but a Lua plugin that replaces a bundled plugin
    /// does not.
    pub fn is_described(&self) -> bool {
        self.descriptor.is_some()
    }

    pub fn has_property(&self, property: Property) -> bool {
        self.descriptor.is_some_and(|descriptor| descriptor.has(property))
    }

    /// Forbids scoping the plugin to a consumer or a consumer group.
    pub fn without_consumer(self) -> Self {
        self.refuse_scope("consumer", "consumers")
            .without_consumer_group()
    }

    /// Forbids scoping the plugin to a consumer group.
    pub fn without_consumer_group(self) -> Self {
        self.refuse_scope("consumer_group", "consumer_groups")
    }

    /// Forbids scoping the plugin to a route.
    pub fn without_route(self) -> Self {
        self.refuse_scope("route", "routes")
    }

    /// Forbids scoping the plugin to a service.
    pub fn without_service(self) -> Self {
        self.refuse_scope("service", "services")
    }

    fn refuse_scope(mut self, field: &'static str, schema: &'static str) -> Self {
        if !self.refused_scopes.contains(&(field, schema)) {
            self.refused_scopes.push((field, schema));
        }
        self
    }

    /// Marks this as the schema of a Lua plugin, as opposed to a bundled plugin with the same name.
    pub fn scripted(mut self) -> Self {
        self.is_scripted = true;
        self
    }

    /// Sets the protocols that the plugin supports.
    pub fn protocols(mut self, protocols: impl IntoIterator<Item = &'static str>) -> Self {
        self.protocols = protocols.into_iter().collect();
        self
    }

    /// Sets the default value of `protocols`. If this is not called, the default is the supported HTTP and gRPC
    /// protocols, or all supported protocols if there are none of those.
    pub fn usual_protocols(mut self, protocols: impl IntoIterator<Item = &'static str>) -> Self {
        self.usual_protocols = Some(protocols.into_iter().collect());
        self
    }

    /// Adds a check that involves several fields. Their paths start at the root of the record, as in `config.minute`.
    pub fn check(mut self, check: Check) -> Self {
        self.checks.push(check);
        self
    }

    /// Sets a final check of the whole plugin instance in its stored form. It runs only if all other checks have
    /// passed.
    pub fn last_check(
        mut self,
        check: impl Fn(&Value) -> Result<(), FieldErrors> + Send + Sync + 'static,
    ) -> Self {
        self.last_check = Some(Function::new(check));
        self
    }

    /// Sets a check of a `config` that a user writes. It does not apply to a stored instance, which a snapshot or a
    /// rollback may bring back, so the plugin must still run safely with a `config` that fails it. The paths of its
    /// errors start at the root of the record.
    pub fn input_check(mut self, check: fn(&Value) -> Result<(), FieldErrors>) -> Self {
        self.input_check = Some(check);
        self
    }

    /// Adds a conversion of the plugin's record. Its paths start at the root of the record.
    pub fn conversion(mut self, conversion: Conversion) -> Self {
        self.conversions.push(conversion);
        self
    }

    /// Sets top-level fields that override those of the entity `plugins`, such as a required `instance_name`, and
    /// top-level shorthands.
    pub fn beside_config(mut self, others: Shape) -> Self {
        self.others = others;
        self
    }

    /// Converts a stored configuration into the form that the plugin receives, by running the read conversions.
    ///
    /// # Errors
    /// Fails if a conversion fails.
    pub fn read_config(&self, config: Record) -> Result<Record, String> {
        let mut record = Record::from_iter([("config".to_owned(), Value::Object(config))]);
        for conversion in &self.conversions {
            conversion.read(&mut record)?;
        }
        match record.remove("config") {
            Some(Value::Object(config)) => Ok(config),
            _ => Err("transformation failed: it left no configuration".to_owned()),
        }
    }

    /// Adds a shorthand to the plugin's configuration.
    pub fn shorthand(mut self, shorthand: Shorthand) -> Self {
        self.config = self.config.shorthand(shorthand);
        self
    }

    /// Adds `name` as a deprecated alias of the configuration field at `path`.
    pub fn old_name(self, name: &'static str, field: Field, path: &'static str) -> Self {
        let message = format!(
            "{}: config.{name} is deprecated, please use config.{path} instead",
            self.name
        );
        let field = field.replaced_by(message, path);
        self.shorthand(Shorthand::old_name(name, field, path))
    }

    /// Adds a validation rule for the whole configuration. Its error is reported on the field `config`.
    pub fn config_rule(
        mut self,
        validate: impl Fn(&Value) -> Result<(), FieldError> + Send + Sync + 'static,
    ) -> Self {
        self.config_rules.push(Rule::Custom(Custom::new(validate)));
        self
    }

    /// Adds a custom entity that the plugin defines. It is stored and served like the built-in entities.
    pub fn entity(mut self, entity: Entity) -> Self {
        self.entities.push(entity);
        self
    }

    pub fn entities(&self) -> &[Entity] {
        &self.entities
    }

    pub fn name(&self) -> &'static str {
        self.name
    }

    pub fn config(&self) -> &Shape {
        &self.config
    }

    /// Returns the JSON that `/schemas/plugins/<name>` serves.
    pub fn document(&self) -> Value {
        document::of(Layers::plain(&self.shape()))
    }

    /// Returns the JSON that `/plugins/schema/<name>` serves, which has only the configuration fields.
    pub fn config_document(&self) -> Value {
        json!({ "fields": document::fields(Layers::plain(&self.config)) })
    }

    /// Builds this plugin's subschema of the entity `plugins`.
    pub(crate) fn shape(&self) -> Shape {
        let refused = self.refused_scopes.iter();
        let mut fields: Vec<_> = refused
            .map(|(field, schema)| (*field, refused_scope(schema)))
            .collect();
        fields.push(("protocols", self.protocols_field()));
        fields.push(("config", self.config_field()));
        fields.extend(self.others.fields.iter().cloned());
        Shape {
            fields,
            checks: self.checks.clone(),
            conversions: self.conversions.clone(),
            is_scripted: self.is_scripted,
            ..self.others.clone()
        }
    }

    fn protocols_field(&self) -> Field {
        let over_http = websocket::PROTOCOLS
            .into_iter()
            .filter(|protocol| self.protocols.contains(&handshake_protocol(protocol)));
        Field::set(
            Field::string()
                .one_of(self.protocols.iter().copied())
                .or_unlisted(over_http),
        )
        .required()
        .default(self.default_protocols())
        .describe(ABOUT_PROTOCOLS)
    }

    fn default_protocols(&self) -> Vec<&'static str> {
        if let Some(usual) = &self.usual_protocols {
            return usual.clone();
        }
        let for_http = HTTP_PROTOCOLS.into_iter().filter(|p| self.protocols.contains(p));
        let for_http: Vec<_> = for_http.collect();
        if for_http.is_empty() {
            self.protocols.clone()
        } else {
            for_http
        }
    }

    fn config_field(&self) -> Field {
        let record = Field::record_of(self.config.clone()).describe("Configuration of the plugin.");
        self.config_rules.iter().cloned().fold(record, Field::rule)
    }
}

fn refused_scope(schema: &'static str) -> Field {
    let field = Field::foreign(schema)
        .eq(Value::Null)
        .describe("Must be null, because the plugin does not support this scope.");
    match schema {
        "consumer_groups" => field.unlisted(),
        _ => field,
    }
}
