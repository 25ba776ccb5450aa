//! The arguments shared by all commands that call a node: its address, the TLS options, the timeout and the output
//! format.

use std::sync::OnceLock;
use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::connect::{AdminAddress, CONNECTION_HEADING, TlsArgs};
use crate::error::CommandError;

pub(crate) const DEFAULT_ADMIN: &str = "127.0.0.1:8001";

#[derive(Debug, Clone, Args)]
pub(crate) struct Target {
    /// Admin API of the node: HOST:PORT, https://HOST:PORT, or unix:/PATH. With a comma-separated list, the first
    /// healthy node is used.
    #[arg(
        long = "admin",
        id = "admin",
        value_name = "ADDRESS",
        env = "TROOP_ADMIN",
        default_value = DEFAULT_ADMIN,
        help_heading = CONNECTION_HEADING
    )]
    #[arg(value_parser = Addresses::parse)]
    pub(crate) addresses: Addresses,
    #[command(flatten)]
    pub(crate) tls_args: TlsArgs,
    /// Output format.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) output: Output,
    /// How long to wait for the node.
    #[arg(long, value_name = "TIME", default_value = "60s", help_heading = CONNECTION_HEADING, value_parser = troop_stdx::parse_duration)]
    pub(crate) timeout: Duration,
}

/// The Admin API addresses in `--admin`, of which there is at least one. A command sticks to the node that it chooses
/// first, because that node may hold part of its work, such as staged changes.
#[derive(Debug, Clone)]
pub(crate) struct Addresses {
    all: Vec<AdminAddress>,
    chosen: OnceLock<usize>,
    /// Whether the chosen node runs a release before 0.6.0, once that is known.
    pub(crate) is_old: OnceLock<bool>,
}

impl Addresses {
    fn parse(text: &str) -> Result<Self, String> {
        let parts: Result<Vec<_>, _> = text
            .split(',')
            .map(|part| AdminAddress::parse(part.trim()))
            .collect();
        match (parts, AdminAddress::parse(text)) {
            (Ok(all), _) => Ok(Addresses::of(all)),
            // The path of a socket may have a comma.
            (Err(_), Ok(socket @ AdminAddress::Unix(_))) => Ok(Addresses::of(vec![socket])),
            (Err(reason), _) => Err(reason),
        }
    }

    fn of(all: Vec<AdminAddress>) -> Self {
        Addresses {
            all,
            chosen: OnceLock::new(),
            is_old: OnceLock::new(),
        }
    }
}

impl Target {
    /// Returns the address to which requests are sent. If there are several, it picks the first healthy node, or else
    /// the first that responds.
    pub(crate) fn admin(&self) -> &AdminAddress {
        let Addresses { all, chosen, .. } = &self.addresses;
        &all[*chosen.get_or_init(|| if all.len() > 1 { self.choose() } else { 0 })]
    }

    /// Returns these options for a command that takes access away.
    pub(crate) fn urgent(mut self) -> Self {
        self.tls_args.is_urgent = true;
        self
    }

    /// Returns a copy of these options for each address in `--admin`.
    pub(crate) fn each(&self) -> impl Iterator<Item = Target> {
        self.addresses.all.iter().map(|address| Target {
            addresses: Addresses::of(vec![address.clone()]),
            ..self.clone()
        })
    }

    /// Fails if `--admin` has more than one address. Commands whose result depends on the node call this.
    pub(crate) fn require_one(&self, command: &str) -> Result<(), CommandError> {
        if self.addresses.all.len() == 1 {
            return Ok(());
        }
        Err(CommandError::Usage(format!(
            "`troop {command}` is about one node: name one address in --admin"
        )))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Output {
    /// Human-readable.
    #[default]
    Text,
    /// One JSON document.
    Json,
    /// One YAML document.
    Yaml,
    /// Only `troop usage` accepts this.
    #[value(skip)]
    Csv,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commas_separate_addresses_unless_they_belong_to_a_path() {
        let count = |text| Addresses::parse(text).ok().map(|addresses| addresses.all.len());
        assert_eq!(count("a:1, https://b:2,unix:/c"), Some(3));
        assert_eq!(count("unix:/a,b/admin.sock"), Some(1));
        assert_eq!(count("a:1,"), None);
    }
}
