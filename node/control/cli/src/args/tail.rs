//! The arguments of `troop tail`.

use std::num::NonZeroUsize;
use std::time::Duration;

use clap::Args;
use troop_api_types::tail::parse_statuses;
use troop_stdx::Network;

use crate::target_args::Target;

#[derive(Debug, Args)]
pub(crate) struct TailArgs {
    /// Show only requests for the route with this name or id.
    #[arg(long, value_name = "NAME")]
    pub(crate) route: Option<String>,
    /// Show only requests for the service with this name or id.
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Option<String>,
    /// Show only requests with these response statuses, such as `404,5xx`.
    #[arg(long, value_parser = statuses)]
    pub(crate) status: Option<String>,
    /// Show only requests of the consumer with this name or id, including those whose token has expired.
    #[arg(long, value_name = "NAME")]
    pub(crate) consumer: Option<String>,
    /// Show only requests from this address or network.
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) client: Option<Network>,
    /// Show only requests whose response began later than this, such as `500ms`.
    #[arg(long, value_name = "TIME", value_parser = troop_stdx::parse_duration)]
    pub(crate) slower_than: Option<Duration>,
    /// Exit after this number of requests.
    #[arg(long)]
    pub(crate) count: Option<NonZeroUsize>,
    #[command(flatten)]
    pub(crate) target: Target,
}

fn statuses(text: &str) -> Result<String, String> {
    parse_statuses(text).map(|_| text.to_owned())
}
