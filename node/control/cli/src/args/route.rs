//! The arguments of `troop route`.

use clap::{Args, Subcommand};

use super::change::ChangeArgs;
use super::entity::StoredCommand;
use super::https::HttpsArgs;
use crate::edit::Edit;
use crate::target_args::Target;

#[derive(Debug, Subcommand)]
pub(crate) enum RouteCommand {
    /// Create a route and its service in one atomic change, and print an example request for testing the route.
    #[command(mut_group("guarded", |group| group.conflicts_with("https")))]
    Add(AddArgs),
    #[command(flatten)]
    Stored(StoredCommand),
    /// Send a percentage of a route's requests to a service, for example to shift traffic to a canary. The route's other
    /// services share the remaining requests in their present proportion.
    Split(SplitArgs),
    /// Show which route a request matches, and why the other routes do not match.
    Explain(ExplainArgs),
}

#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    /// Name of the service and of the route.
    pub(crate) name: String,
    /// Other fields of the route, such as `strip_path=false`. Write `a.b=1` for a nested field, `a=1 a=2` for a list, `a+=3` or `a-=1` to
    /// add to a list or remove from it, `a=` for null, and `a@=FILE` for the text of a file.
    #[arg(value_name = "NAME=VALUE", value_parser = Edit::parse)]
    pub(crate) fields: Vec<Edit>,
    /// Match requests whose path begins with this prefix. The prefix is stripped before the request is forwarded.
    /// May be repeated.
    #[arg(long = "path", value_name = "PATH", required_unless_present_any = ["hosts", "headers", "methods", "fields", "urls", "service"])]
    pub(crate) paths: Vec<String>,
    /// Match only requests for this host, or TLS connections for this server name; may be repeated.
    #[arg(long = "host", value_name = "HOST")]
    pub(crate) hosts: Vec<String>,
    /// Match only requests with this header. If you repeat the flag with different names, a request must have all
    /// of those headers. If you repeat a name, the request needs only one of the values.
    #[arg(long = "header", short = 'H', value_name = "NAME:VALUE", value_parser = header)]
    pub(crate) headers: Vec<(String, String)>,
    /// Match only requests with this method; may be repeated.
    #[arg(long = "method", value_name = "METHOD")]
    pub(crate) methods: Vec<String>,
    /// URL of the application. Repeat the flag to balance between several servers. The default is the built-in echo
    /// service, which responds with a description of the request. With tcp://, tls:// or udp://, the route forwards
    /// connections or datagrams.
    #[arg(long = "url", value_name = "URL", value_parser = url)]
    pub(crate) urls: Vec<String>,
    /// Request this path from each server every 2 seconds, and stop sending traffic to servers that fail this
    /// check.
    #[arg(long, value_name = "PATH")]
    pub(crate) health_path: Option<String>,
    /// Accept any certificate from the servers of --url, such as a self-signed one. Whoever can intercept the connections
    /// can then read them.
    #[arg(long, requires = "urls")]
    pub(crate) no_tls_verify: bool,
    /// Route to this existing service instead of creating a service.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["urls", "health_path"])]
    pub(crate) service: Option<String>,
    /// Forward the client's Host header instead of the service's address. Most web applications need this flag. It
    /// implies --preserve-port.
    #[arg(long)]
    pub(crate) preserve_host: bool,
    /// Include the port from the client's Host header in X-Forwarded-Host, and send it as X-Forwarded-Port.
    #[arg(long)]
    pub(crate) preserve_port: bool,
    /// Keep double slashes and percent-encoding in the forwarded path, instead of normalizing them. S3 servers need
    /// this flag.
    #[arg(long)]
    pub(crate) preserve_path: bool,
    /// The `stream_listen` port on which a TCP, TLS or UDP route receives traffic. You can omit the flag if only
    /// one port accepts the route's protocol.
    #[arg(long, value_name = "PORT")]
    pub(crate) port: Option<u16>,
    /// Negotiate this ALPN protocol, such as postgresql, in the TLS handshake with clients. The flag is for routes
    /// on a TLS port of `stream_listen`, and may be repeated.
    #[arg(long, value_name = "PROTOCOL")]
    pub(crate) alpn: Vec<String>,
    #[command(flatten)]
    pub(crate) tls: HttpsArgs,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
    #[command(flatten)]
    pub(crate) target: Target,
}

#[derive(Debug, Args)]
pub(crate) struct SplitArgs {
    /// Name or id of the route.
    pub(crate) name: String,
    /// A service and its share of the requests, from 0 to 100. The service is added to the route's `backends` if
    /// necessary.
    #[arg(value_name = "SERVICE=PERCENT", value_parser = share, required = true)]
    pub(crate) shares: Vec<(String, u64)>,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
    #[command(flatten)]
    pub(crate) target: Target,
}

#[derive(Debug, Args)]
pub(crate) struct ExplainArgs {
    /// Request method.
    pub(crate) method: String,
    /// Full URL, with scheme and host, as a client would send it.
    pub(crate) url: String,
    /// Request header; may be repeated.
    #[arg(long = "header", short = 'H', value_name = "NAME:VALUE", value_parser = header)]
    pub(crate) headers: Vec<(String, String)>,
    /// Also send the request from the node, and show what each plugin did with it.
    #[arg(long)]
    pub(crate) send: bool,
    /// Request body to use with --send.
    #[arg(long, short = 'd', value_name = "TEXT", requires = "send")]
    pub(crate) data: Option<String>,
    #[command(flatten)]
    pub(crate) target: Target,
}

/// Checks that a URL has a scheme. The Admin API would read `localhost:3000` as a scheme and a path, and then report
/// confusing errors for three other fields.
fn url(text: &str) -> Result<String, &'static str> {
    if text.contains("://") {
        Ok(text.to_owned())
    } else {
        Err("a URL begins with its scheme, as in http://localhost:3000")
    }
}

fn share(text: &str) -> Result<(String, u64), &'static str> {
    let share = text.split_once('=').and_then(|(service, percent)| {
        let percent: u64 = percent.strip_suffix('%').unwrap_or(percent).parse().ok()?;
        (percent <= 100).then(|| (service.to_owned(), percent))
    });
    share.ok_or("a share is SERVICE=PERCENT with a whole number from 0 to 100, as in orders-next=10")
}

fn header(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once(':').ok_or("a header is NAME:VALUE")?;
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}
