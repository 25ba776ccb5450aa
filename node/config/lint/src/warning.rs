//! The `Warning` type, and how a warning names the entity that it is about.

use serde_json::Value;
use std::{collections::HashSet, fmt};
use troop_api_types::lint::Finding;
use troop_declarative::Path;
use troop_model::{ENTITIES, Model, Subject};
use troop_schema::Code;
use uuid::Uuid;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Warning {
    pub code: Code,
    pub(crate) label: String,
    pub subject: Subject,
    /// The path of the field, such as `paths.0`. It is empty if the warning is about the whole entity.
    pub(crate) field: String,
    pub message: String,
    /// The routes that take requests away from the route that the warning is about.
    pub causes: Vec<Uuid>,
}

/// The codes of the warnings about something missing.
pub const ABSENCES: [Code; 5] = [
    Code::MissingEntity,
    Code::NoAuthentication,
    Code::OrderingCircle,
    Code::OpenBackend,
    Code::NoAnonymous,
];

impl Warning {
    pub(crate) fn new(code: Code, subject: Subject, label: &str, field: &str, message: &str) -> Self {
        Warning {
            code,
            label: label.to_owned(),
            subject,
            field: field.to_owned(),
            message: message.to_owned(),
            causes: Vec::new(),
        }
    }

    /// Returns `None` if the finding has a code or an entity type that this version does not know.
    pub(crate) fn of_finding(finding: Finding) -> Option<Self> {
        Some(Warning {
            code: *Code::ALL.iter().find(|code| code.name() == finding.code)?,
            label: finding.label,
            subject: (
                ENTITIES.into_iter().find(|entity| *entity == finding.entity)?,
                finding.id,
            ),
            field: finding.field,
            message: finding.message,
            causes: finding.causes,
        })
    }

    pub(crate) fn to_finding(&self) -> Finding {
        Finding {
            code: self.code.name().to_owned(),
            entity: self.subject.0.to_owned(),
            id: self.subject.1,
            label: self.label.clone(),
            field: self.field.clone(),
            message: self.message.clone(),
            causes: self.causes.clone(),
        }
    }

    /// Returns the location of the warning for display, such as `routes shop, paths[0]`.
    pub fn place(&self) -> String {
        match self.field.is_empty() {
            true => format!("{} {}", self.subject.0, self.label),
            false => format!("{} {}, {}", self.subject.0, self.label, self.below(&Path::root())),
        }
    }

    /// Returns whether the warning is about something missing. Such a warning is reliable only if the whole
    /// configuration was checked.
    pub fn is_about_absence(&self) -> bool {
        ABSENCES.contains(&self.code)
    }

    /// All entities that the warning names, its subject first.
    pub fn entities(&self) -> impl Iterator<Item = Subject> {
        [self.subject]
            .into_iter()
            .chain(self.causes.iter().map(|id| ("routes", *id)))
    }

    pub(crate) fn below(&self, entity: &Path) -> Path {
        self.field
            .split_terminator('.')
            .fold(entity.clone(), |path, name| match name.parse() {
                Ok(at) => path.index(at),
                Err(_) => path.key(name),
            })
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.place(), self.code.explain(&self.message))
    }
}

/// Returns the label of an entity in warnings. It uses the `name` field, which is never a secret. A plugin instance is
/// also labelled with its id, because all instances of a plugin share the same name.
pub(crate) fn label((entity, id): Subject, name: Option<&str>) -> String {
    match name {
        Some(name) if entity == "plugins" => format!("{id} ({name})"),
        Some(name) => name.to_owned(),
        None => id.to_string(),
    }
}

/// The entity types that other entities can refer to by name or id without the store checking that the target exists.
pub(crate) const NAMED: [&str; 5] = [
    "services",
    "upstreams",
    "listeners",
    "consumers",
    "ca_certificates",
];

/// Returns the strings by which a reference can name this entity, which has one of the types in [`NAMED`]: its id, name
/// or username.
pub(crate) fn names_of(record: &Value) -> impl Iterator<Item = &str> {
    ["id", "name", "username"]
        .into_iter()
        .filter_map(move |field| record[field].as_str())
}

pub(crate) fn route_label(model: &Model, id: Uuid) -> String {
    model
        .name(("routes", id))
        .map_or_else(|| id.to_string(), str::to_owned)
}

/// Removes redundant warnings. Two routes that duplicate each other get only one warning. `path_handling` is reported
/// only once, because old exports set it on every route.
pub(crate) fn drop_repeated(warnings: &mut Vec<Warning>) {
    warnings.dedup();
    let (mut pairs, mut has_path_handling) = (HashSet::<(Uuid, Uuid)>::new(), false);
    warnings.retain(|warning| {
        let id = warning.subject.1;
        if warning.code == Code::DuplicateRoute
            && warning.causes.iter().all(|other| pairs.contains(&(*other, id)))
        {
            return false;
        }
        pairs.extend(warning.causes.iter().map(|other| (id, *other)));
        warning.field != "path_handling" || !std::mem::replace(&mut has_path_handling, true)
    });
}
