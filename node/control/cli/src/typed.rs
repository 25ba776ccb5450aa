//! Reads the documents of a node as the types of `troop-api-types`. `--output json` and `yaml` print the document
//! itself, so they also show members that this version does not know.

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

    /// Prints a document of the node. `text` gets it with its strings escaped, so none can begin a line.
    pub(crate) fn print<T: DeserializeOwned>(
        &self,
        document: &Value,
        text: impl FnOnce(&T) -> String,
        output: &mut dyn Write,
    ) -> Result<(), CommandError> {
        let text = match self.output {
            Output::Text => text(&self.parse(&with_escaped_strings(document))?),
            Output::Json | Output::Yaml => String::new(),
        };
        print(self.output, document, |_| text, output)
    }
}
