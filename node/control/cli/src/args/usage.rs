//! The arguments of `troop usage` and `troop quota`.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand, ValueEnum};

use crate::target_args::{Output, Target};

#[derive(Debug, Args)]
#[command(mut_arg("output", |output| output.value_parser(with_csv())))]
pub(crate) struct UsageArgs {
    /// What gets a row of its own. Separate several with commas, as in consumer,route; `both` stands for consumer,service.
    #[arg(long, default_value = "consumer", value_delimiter = ',')]
    #[arg(value_parser = ["consumer", "service", "route", "model", "both"])]
    pub(crate) by: Vec<String>,
    /// What one row covers.
    #[arg(long, default_value = "month", value_parser = ["day", "month"])]
    pub(crate) period: String,
    /// Report this month, such as 2027-01. The default is the current month.
    #[arg(long, conflicts_with_all = ["from", "to"])]
    pub(crate) month: Option<String>,
    /// The first day or month of the report, such as 2027-01-15.
    #[arg(long, value_name = "DATE")]
    pub(crate) from: Option<String>,
    /// The last day or month of the report. The default is today.
    #[arg(long, value_name = "DATE")]
    pub(crate) to: Option<String>,
    /// Report only the consumer with this name or id. A deleted consumer needs its id.
    #[arg(long, value_name = "NAME")]
    pub(crate) consumer: Option<String>,
    /// Report only the service with this name or id. A deleted service needs its id.
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Option<String>,
    /// Exit with 13 if the report may lack requests, unless the gaps were acknowledged.
    #[arg(long)]
    pub(crate) fail_on_gaps: bool,
    /// Accept the gaps that the period has now, so that no report warns of them again. This needs the role `admin`.
    #[arg(long)]
    pub(crate) acknowledge: bool,
    #[command(flatten)]
    pub(crate) target: Target,
}

fn with_csv() -> impl TypedValueParser<Value = Output> {
    PossibleValuesParser::new(["text", "json", "yaml", "csv"])
        .map(|name| Output::from_str(&name, false).unwrap_or(Output::Csv))
}

#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// Show what a caller has used of each limit. Without a caller, list the consumers that are nearest to a limit.
    Show(QuotaArgs),
    /// Set the counts of a caller to zero on all nodes.
    #[command(mut_arg("consumer", |consumer| consumer.required_unless_present("identifier")))]
    Reset(QuotaArgs),
}

#[derive(Debug, Args)]
pub(crate) struct QuotaArgs {
    /// Name or id of the consumer.
    #[arg(conflicts_with = "identifier")]
    pub(crate) consumer: Option<String>,
    /// What else the limit counts by: an address, the value of a header, or the id of a credential, service or group. Repeat
    /// it for each part of a `compound_identifier`.
    #[arg(long, value_name = "TEXT")]
    pub(crate) identifier: Vec<String>,
    /// Select only the plugin instance with this id.
    #[arg(long, value_name = "ID")]
    pub(crate) plugin: Option<String>,
    #[command(flatten)]
    pub(crate) target: Target,
}
