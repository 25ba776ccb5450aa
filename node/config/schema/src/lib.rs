//! Schemas of all entities: fields, checks, references, defaults and shorthands, each defined once.
//!
//! An [`Entity`] is one table in one file below `entities/`. [`Registry`] has the operations that work for
//! every entity: convert the text of a web form ([`Registry::infer`]), fill in defaults
//! ([`Registry::new_record`]), merge a change with the stored record ([`Registry::merged`]), validate the
//! result ([`Registry::validated`]) and print the schema ([`Registry::document`]). The configuration of a
//! plugin is described with the same types ([`Field`], [`Check`], [`typedef`]) in a [`PluginSchema`].
//!
//! Clients parse validation errors, so their wording, order, counting and punctuation are exactly those of
//! Kong 3.9. All messages are in `validation_error.rs`.
//!
//! This crate does not read the store: unique names and existing references are checked in `troop-catalog`.
//! Time and random bytes come from a [`WriteContext`].

mod access;
mod access_facts;
mod access_values;
mod bounds;
mod check;
mod conversion;
mod credentials;
mod customer;
mod defaults;
mod deprecation;
mod descriptor;
mod document;
pub mod editor_schema;
mod enterprise_plugins;
mod entities;
mod entity;
pub mod feature_level;
mod field;
mod field_errors;
mod fingerprint;
pub mod former_tags;
mod function;
mod generated_values;
mod hazard;
mod infer;
pub mod json_schema;
mod layers;
mod level_requirement;
mod level_rules;
pub mod lua;
pub mod managed;
mod masking;
mod masking_rule;
mod message;
mod named_services;
mod newer_fields;
mod null_defaults;
mod omit_defaults;
mod operations;
pub mod ownership;
pub mod page;
pub mod password;
pub mod pattern;
pub mod pki;
mod plugin;
mod plugin_lint;
mod plugin_scope;
mod record;
mod registry;
mod rule;
mod secret_texts;
mod similar_plugins;
mod traffic;
mod traffic_differences;
mod traffic_facts;
mod transform;
mod troop_fields;
pub mod ttl;
pub mod typedef;
mod undeclared_fields;
mod validate;
mod validation_error;
mod validator_writes;
mod vault_reference;
mod warning_code;
mod websocket;
mod write_context;

pub use access::{Access, AccessRule, Entries};
pub use access_values::AccessValues;
pub use bounds::{Bounds, CounterKey, Limit, Rate};
pub use check::{Branch, Check, Match};
pub use conversion::{Conversion, Convert};
pub use credentials::fingerprint;
pub use customer::customer_of;
pub use descriptor::{Category, Descriptor, Descriptors, Effect, Meaning, Privilege, Property};
pub use entities::{
    CALLER_BLOCKS, EXTERNAL_VAULTS, IS_REPLACED, MEMBERSHIPS, is_replaced, unknown_plugin_in,
};
pub use entity::{Child, Entity, Foreign, NamedChildren, Prepare};
pub use field::{Auto, Field, Kind, OnDelete, Shape, Shorthand};
pub use field_errors::{ENTITY, FieldError, FieldErrors};
pub use fingerprint::KEPT as KEPT_FINGERPRINT;
pub use function::Function;
pub use hazard::{Admission, EntityRisks, Hazard, Risk};
pub use level_requirement::Conditions;
pub use masking::{
    HiddenPart, MessageMask, has_mask, header_secrets, hidden_parts, is_searched_in_logs,
    traced_route_secrets,
};
pub use masking_rule::{MASK, Masking};
pub use message::Message;
pub use named_services::{backend_services, mirror_services, route_filters};
pub use null_defaults::{fill_nulls, fill_nulls_and_gaps};
pub use plugin::PluginSchema;
pub use plugin_lint::{InstanceLint, LintRule};
pub use plugin_scope::Scope;
pub use record::{Record, tidy, values_at};
pub use registry::{Registry, RegistryError};
pub use rule::{Custom, Pattern, Rule};
pub use secret_texts::{names_a_credential, names_a_secret};
pub use similar_plugins::hint_among;
pub use traffic::{Bound, Span, TrafficEffect, TrafficRule};
pub use traffic_differences::{FieldDifference, differences};
pub use transform::Sent;
pub use troop_expression::Flavor;
pub use troop_fields::KnownFields;
pub use validation_error::ValidationError;
pub use vault_reference::{VaultReference, is_vault_reference, mentions_vault};
pub use warning_code::Code;
pub use websocket::handshake_protocol;
pub use write_context::WriteContext;
