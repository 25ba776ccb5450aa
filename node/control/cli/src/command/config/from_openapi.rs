//! `troop config from-openapi`: prints a declarative file. It needs no node.

use std::io::Write;
use std::path::Path;

use troop_declarative::{
    limits::DOCUMENT_MAX_BYTES,
    openapi::{Options, Spec, convert},
    to_yaml,
};
use troop_stdx::escaped;

use super::file::read;
use super::messages::{unusable, warn};
use crate::args::Output;
use crate::columns::print;
use crate::error::CommandError;
use crate::exit;

pub(super) fn run(
    path: &Path,
    (url, validates): (Option<&str>, bool),
    format: Output,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<u8, CommandError> {
    let file = read(path, DOCUMENT_MAX_BYTES).map_err(|error| unusable(path, &error.to_string()))?;
    let converted = Spec::parse(&file.text).and_then(|spec| convert(&spec, Options { url, validates }));
    let (document, warnings) = converted.map_err(|reason| unusable(path, &escaped(&reason)))?;
    warn(&Vec::from_iter(warnings.iter().map(|text| escaped(text))), errors)?;
    print(format, &document, |_| to_yaml(&document), output)?;
    Ok(exit::OK)
}
