//! One operation of the document, compiled.

use crate::request_validator::{
    content_types::ContentType,
    json_schema::{self, Validator},
    parameter::Parameter,
};
use regex::Regex;
use std::sync::Arc;
use troop_declarative::openapi::{self, Draft, Requests, Template};

const DRAFT: Draft = Draft::V202012;

pub(super) struct Operation {
    method: String,
    /// Without a slash at the end.
    base_paths: Vec<String>,
    pub template: Template,
    pattern: Regex,
    pub parameters: Vec<Parameter>,
    pub needs_body: bool,
    /// Empty if the document says nothing about the body.
    pub bodies: Vec<(ContentType, Option<Arc<Validator>>)>,
}

impl Operation {
    pub fn compile<'s>(
        given: openapi::Operation<'s>,
        base_paths: Vec<String>,
        requests: &mut Requests<'s>,
    ) -> Result<Self, String> {
        let mut parameters = Vec::new();
        for parameter in requests.parameters(&given, DRAFT)? {
            let config =
                serde_json::from_value(parameter).map_err(|error| format!("a parameter: {error}"))?;
            parameters.push(Parameter::of_draft(config, DRAFT.name(), false)?);
        }
        let body = requests.body(&given)?;
        let mut bodies = Vec::new();
        for (name, schema) in body.iter().flat_map(|body| &body.types) {
            let kind = ContentType::parse(name).ok_or_else(|| format!("`{name}` is not a media type"))?;
            let validator = schema
                .as_deref()
                .map(|text| json_schema::compile(&json_schema::parse(text, false)?, DRAFT.name()));
            let validator = validator
                .transpose()
                .map_err(|reason| format!("body: {reason}"))?;
            bodies.push((kind, validator.map(Arc::new)));
        }
        Ok(Operation {
            pattern: Regex::new(&format!("^{}", given.template.pattern))
                .map_err(|error| error.to_string())?,
            method: given.method,
            base_paths,
            template: given.template,
            parameters,
            needs_body: body.is_some_and(|body| body.is_required),
            bodies,
        })
    }

    /// Names and values of the parameters in the path, if the request is for this operation.
    pub fn matches<'a>(&'a self, method: &str, path: &'a str) -> Option<Vec<(&'a str, &'a str)>> {
        if method != self.method {
            return None;
        }
        let start = self.template.literals.first()?.as_str();
        let rests = self
            .base_paths
            .iter()
            .filter_map(|base| path.strip_prefix(base.as_str()));
        let found = rests
            .map(|rest| if rest.is_empty() { "/" } else { rest })
            .filter(|rest| rest.starts_with(start))
            .find_map(|rest| self.pattern.captures(rest))?;
        let groups = self.template.groups.iter();
        groups
            .map(|(name, group)| Some((name.as_str(), found.name(group)?.as_str())))
            .collect()
    }
}
