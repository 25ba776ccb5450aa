//! Deserializes a node's JSON responses into the types of `troop-api-types`. `--output json` and `--output yaml` print
//! the raw response instead, so they include fields that this version does not know.

use std::io::Write;

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::args::{Output, Target};
use crate::columns::{print, with_escaped_strings};
use crate::error::CommandError;

impl Target {
    pub(crate) fn parse<T: DeserializeOwned>(&self, document: &Value) -> Result<T, CommandError> {
        T::deserialize(document).map_err(|error| self.unexpected(&error.to_string()))
    }

    /// Prints a response of the node in the selected format. For text output, the `text` callback receives the parsed
    /// response with all strings escaped, so that a newline in a value cannot start a new output line.
    pub(crate) fn print<T: DeserializeOwned>(
        &self,
        document: &Value,
        text: impl FnOnce(&T) -> String,
        output: &mut dyn Write,
    ) -> Result<(), CommandError> {
        let text = match self.output {
            Output::Text => text(&self.parse(&with_escaped_strings(document))?),
            Output::Json | Output::Yaml | Output::Csv => String::new(),
        };
        print(self.output, document, |_| text, output)
    }
}
