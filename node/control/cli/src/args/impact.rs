//! The flags that abort a configuration change if it would break recently seen requests.

use clap::Args;

#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct ImpactArgs {
    /// Stop with exit code 8 if the change would break recently seen requests or open access, for example by
    /// removing authentication. Stop with exit code 9 if the impact cannot be determined.
    #[arg(long, help_heading = "Change options")]
    pub(crate) fail_on_impact: bool,
    /// With --fail-on-impact, accept a change whose effect on traffic is unknown, for example because there was no
    /// recent traffic.
    #[arg(long, requires = "fail_on_impact", help_heading = "Change options")]
    pub(crate) allow_unknown_impact: bool,
}
