//! The arguments of `troop route add --https`.

use clap::Args;

#[derive(Debug, Default, Args)]
pub(crate) struct HttpsArgs {
    /// Get a certificate for each host, and redirect HTTP to HTTPS. The cluster's own CA signs for local names such as
    /// shop.localhost, and Let's Encrypt for others.
    #[arg(long, requires = "hosts")]
    pub(crate) https: bool,
    /// Accept the terms of service of the ACME CA; needed once.
    #[arg(long, requires_all = ["https", "email"])]
    pub(crate) accept_tos: bool,
    /// Address of your account at the ACME CA.
    #[arg(long, value_name = "ADDRESS", requires = "accept_tos")]
    pub(crate) email: Option<String>,
    /// Directory of another ACME CA than Let's Encrypt, which is then also asked for local names.
    #[arg(long, value_name = "URL", requires = "https")]
    pub(crate) acme_url: Option<String>,
    /// Port that the redirect leads to. The default is that of the node's TLS listener, after `port_maps`.
    #[arg(long, value_name = "PORT", requires = "https")]
    pub(crate) https_port: Option<u16>,
}
