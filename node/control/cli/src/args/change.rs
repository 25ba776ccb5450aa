//! The arguments shared by all commands that change the configuration.

use clap::Args;

use super::guard::GuardArgs;

use super::impact::ImpactArgs;

/// Help text that explains the `NAME=VALUE` syntax. It is appended to the long help of each command that accepts such
/// arguments.
pub(crate) const EDITS: &str = "\
Fields:
  retries=3               Set a value. All other values stay as they are.
  a.b=1  a[2].b=1         Set a part of a record, a map or a list. The first element is [1].
  paths=/a paths=/b       Replace a list. Commas do not separate values.
  paths+=/c  paths-=/a    Add to a list, or remove from a list.
  methods=                Set null. In a map or a list, this removes the entry.
  api_spec@=FILE          Read the value from a file. A value that begins with @ is literal.
  'paths:=[\"/a\"]'         Give the value as JSON. `NAME:@=FILE` reads the JSON from a file.";

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ChangeArgs {
    /// Show the changes and their impact on recent requests, without applying them.
    #[arg(long, help_heading = "Change options")]
    pub(crate) dry_run: bool,
    /// Do not ask for confirmation. Without a terminal, a rollback needs this flag, and so does a file or a snapshot that
    /// opens access or deletes most entities.
    #[arg(long, help_heading = "Change options")]
    pub(crate) yes: bool,
    /// Reason for the change. The text is recorded in the configuration history.
    #[arg(long, short = 'm', value_name = "TEXT", help_heading = "Change options")]
    pub(crate) comment: Option<String>,
    #[command(flatten)]
    pub(crate) impact: ImpactArgs,
    #[command(flatten)]
    pub(crate) guard: GuardArgs,
}
