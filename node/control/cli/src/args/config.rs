//! The arguments of `troop config`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use troop_schema::Code;

use super::change::ChangeArgs;
use super::history::{HistoryArgs, RollbackArgs};
use super::id::id;
use super::impact::ImpactArgs;
use crate::target_args::{Output, Target};

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Validate a configuration file without contacting a node. The exit code is 1 if the file has errors.
    Validate {
        #[command(flatten)]
        file: DocumentArgs,
        /// Output format.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
    /// Show what applying a file would change. The exit code is 0 if nothing would change, and 2 if there are
    /// differences.
    Diff {
        #[command(flatten)]
        file: DocumentArgs,
        /// Keep entities that are not in the file, as `config apply --keep-others` does.
        #[arg(long)]
        keep_others: bool,
        /// Leave consumers, their credentials and their plugins out of the comparison.
        #[arg(long)]
        skip_consumers: bool,
        #[command(flatten)]
        impact: ImpactArgs,
        #[command(flatten)]
        target: Target,
    },
    /// Replace the cluster's configuration with the contents of a file, in one atomic change.
    Apply {
        #[command(flatten)]
        file: DocumentArgs,
        /// Keep entities that are not in the file, instead of deleting them.
        #[arg(long)]
        keep_others: bool,
        /// Leave consumers, their credentials and their plugins as they are.
        #[arg(long)]
        skip_consumers: bool,
        #[command(flatten)]
        change: ChangeArgs,
        #[command(flatten)]
        target: Target,
    },
    /// Print a declarative file with a route for each operation of an OpenAPI document.
    FromOpenapi {
        /// An OpenAPI 3.0 or 3.1 document in YAML or JSON. Use `-` to read from standard input.
        file: PathBuf,
        /// URL of the service. The default is the first entry of `servers` in the document. If the URL has no path,
        /// the path of that entry is used.
        #[arg(long)]
        url: Option<String>,
        /// Add the plugin oas-validation, which refuses requests that do not conform to the OpenAPI document.
        #[arg(long)]
        validate_requests: bool,
        /// Output format.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
    /// Print a JSON Schema that editors can use to check declarative configuration files. The schema includes the
    /// fields of the bundled plugins.
    Schema {
        /// Output format.
        #[arg(long, value_enum, default_value = "json")]
        output: Output,
    },
    /// List who changed what, and show individual revisions of the configuration.
    History(HistoryArgs),
    /// Restore the configuration of an earlier revision, or undo one change. The rollback is atomic.
    Rollback(RollbackArgs),
    /// Check whether a change was applied, after `config apply` reported an unknown outcome. The exit code is 0
    /// (applied), 1 (not applied) or 7 (still in progress).
    Result {
        /// The id that `apply` printed.
        #[arg(value_parser = id)]
        id: String,
        #[command(flatten)]
        target: Target,
    },
    /// Write the configuration of the cluster to a file that `apply` reads. The file contains secrets, unless you pass --minimal.
    ///
    /// decK cannot read a file written with --minimal. Nor can it read a file that contains hashed passwords, API
    /// keys with an expiry time, or anything that exists only in troop.
    #[command(group = clap::ArgGroup::new("sorted").args(["minimal", "route", "service"]).multiple(true))]
    Export {
        /// Write a sorted file that is suitable for git. Default values and unnecessary ids are omitted, and
        /// secrets are replaced by variables.
        #[arg(long, conflicts_with = "run_time")]
        minimal: bool,
        #[command(flatten)]
        excerpt: ExcerptArgs,
        /// File in which to save the secrets that --minimal replaces with variables. Keep the file out of git.
        #[arg(long, value_name = "FILE", requires = "sorted")]
        secrets_file: Option<PathBuf>,
        /// Export this node's local copy of the data, even if the cluster has no quorum.
        #[arg(long)]
        local: bool,
        /// Export only entities with this tag. If you repeat the flag, an entity must have all of the tags.
        #[arg(long = "select-tag", value_name = "TAG")]
        select_tags: Vec<String>,
        /// Include entities that nodes create at run time: OAuth 2.0 tokens and codes, sessions, ACME storage.
        #[arg(long)]
        run_time: bool,
        /// Do not export consumers, their credentials and their plugins. Pass --skip-consumers to `config apply`
        /// too, or applying the exported file deletes them.
        #[arg(long)]
        skip_consumers: bool,
        /// Output file. The default is standard output.
        #[arg(long, short = 'o', value_name = "FILE")]
        file: Option<PathBuf>,
        /// File format. The default is YAML, or JSON if you pass `--output json`.
        #[arg(long, value_enum, conflicts_with = "output")]
        format: Option<TextFormat>,
        #[command(flatten)]
        target: Target,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ExcerptArgs {
    /// Export only this route, with its service, its plugins and what they refer to. This implies --minimal. Applying
    /// the file leaves the rest of a cluster as it is.
    #[arg(long, value_name = "NAME", group = "part", conflicts_with_all = ["select_tags", "run_time"])]
    pub(crate) route: Option<String>,
    /// Like --route, for a service with all its routes.
    #[arg(long, value_name = "NAME", group = "part", conflicts_with_all = ["select_tags", "run_time"])]
    pub(crate) service: Option<String>,
    /// The host that the exported routes get instead of their own. You can repeat the flag.
    #[arg(long = "host", value_name = "HOST", requires = "part")]
    pub(crate) hosts: Vec<String>,
    /// The URL that the exported service gets instead of its own.
    #[arg(long, value_name = "URL", requires = "part")]
    pub(crate) url: Option<String>,
}

impl ExcerptArgs {
    pub(crate) fn is_wanted(&self) -> bool {
        self.route.is_some() || self.service.is_some()
    }
}

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct DocumentArgs {
    /// Files in Kong's or decK's format, YAML or JSON, or folders with such files. All files are merged into one
    /// configuration. In a folder, hidden files and files that do not end in .yaml, .yml or .json are skipped with
    /// a warning. Symbolic links are followed. Use `-` to read from standard input.
    #[arg(value_name = "FILE", required = true)]
    pub(crate) paths: Vec<PathBuf>,
    /// A YAML, JSON or `NAME=value` file with the values for placeholders such as `${{ env "DECK_KEY" }}` in the configuration.
    /// `config export --minimal --secrets-file` writes such a file. Environment variables take precedence over the
    /// file.
    #[arg(long, value_name = "FILE")]
    pub(crate) secrets_file: Option<PathBuf>,
    /// Treat warnings about the configuration as errors, so that the command stops with exit code 1.
    #[arg(long)]
    pub(crate) fail_on_warnings: bool,
    /// Do not fail for warnings with this code, such as literal-path; may be repeated.
    #[arg(long, value_name = "CODE", requires = "fail_on_warnings", value_parser = warning_code)]
    pub(crate) accept_warning: Vec<Code>,
    /// Give this tag to every entity that is read from the files. With this flag, `config apply` changes or deletes
    /// only entities that have the tag. May be repeated.
    #[arg(long = "select-tag", value_name = "TAG")]
    pub(crate) select_tags: Vec<String>,
    /// Take over the entities in the files that already exist without the selected tags, or with an ignored tag. Without
    /// this flag, such files are refused.
    #[arg(long)]
    pub(crate) adopt: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum TextFormat {
    /// Human-readable.
    Yaml,
    /// JSON.
    Json,
}

fn warning_code(name: &str) -> Result<Code, &'static str> {
    let code = Code::ALL.iter().copied().find(|code| code.name() == name);
    code.ok_or("no warning has this code")
}
