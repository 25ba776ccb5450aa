//! The table of settings, one row each.
//!
//! A row is `name: Type = "default", kong "kong's name";` below its description. The macro turns the rows
//! into the fields of [`Settings`] and into [`Setting`] values. The flag and the environment variable are
//! derived from the name.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use troop_expression::Flavor;
use troop_stdx::PemSource;

use crate::backup_target::BackupTarget;
use crate::charset::Charset;
use crate::choice::{
    AccessLog, AdminAuth, Connections, Database, ErrorType, LogFormat, LogLevel, PluginNames, PluginUpload,
    StartRole, StreamAccessLog, UntrustedLua, Workers,
};
use crate::ciphers::Ciphers;
use crate::compression::{Codings, CompressionLevel, MediaTypes, ProxiedConditions, Statuses};
use crate::dead_node_timeout::DeadNodeTimeout;
use crate::dns::{DnsOrder, NameServers};
use crate::headers::{Headers, HeadersUpstream};
use crate::kubernetes::{NamespacedName, PortSpan, ServiceType};
use crate::listen::{HostPort, Listen};
use crate::listener_bounds::PortRanges;
use crate::plugin_servers::PluginServers;
use crate::port_maps::PortMaps;
use crate::quantity::ByteSize;
use crate::raft_time::{ElectionTimeout, Heartbeat};
use crate::real_ip::RealIpHeader;
use crate::secret::Secret;
use crate::section::Section;
use crate::share::Share;
use crate::shared_dicts::SharedDicts;
use crate::staleness_limit::StalenessLimit;
use crate::stream_listen::StreamListen;
use crate::tls::{CipherSuite, Protocols};
use crate::tracing::Instrumentations;
use crate::trusted_certificates::TrustedCertificates;
use crate::trusted_ips::TrustedIps;
use crate::value::Value;
use crate::vaults::Vaults;
use crate::web_origin::{ApiUrl, WebOrigin};

#[derive(Debug)]
pub struct Setting {
    /// Name in the settings file. Flag and environment variable are derived from it.
    pub name: &'static str,
    /// Kong's name for the setting, if Kong has it. It is accepted in the settings file and as a `KONG_*` variable.
    pub kong: Option<&'static str>,
    /// The default value as text. An empty string means that the setting is unset by default.
    pub default: &'static str,
    /// Description of the accepted values, for the reference page.
    pub syntax: &'static str,
    pub section: Section,
    /// The description of the setting, with one element per line of its doc comment. Each line still has its leading
    /// space.
    pub text: &'static [&'static str],
    /// Whether the value is a secret, which is never printed.
    pub secret: bool,
    /// Whether a running node applies a new value on reload, without a restart.
    pub is_reloaded: bool,
    pub(crate) is_same: fn(&Settings, &Settings) -> bool,
    pub(crate) copy: fn(&mut Settings, &Settings),
    pub(crate) fill: fn(&mut Settings, &str) -> Result<(), String>,
    pub(crate) show: fn(&Settings) -> String,
}

impl Setting {
    /// Returns whether the setting is a boolean, whose flag can be given without a value.
    pub fn is_switch(&self) -> bool {
        self.syntax == <bool as Value>::SYNTAX
    }

    pub fn description(&self) -> String {
        self.text
            .iter()
            .map(|line| line.trim())
            .collect::<Vec<_>>()
            .join(" ")
    }
}

macro_rules! settings {
    (@kong) => { None };
    (@kong $kong:literal) => { Some($kong) };
    ($( $section:ident { $(
        $(#[doc = $text:literal])+
        $name:ident: $kind:ty = $default:literal $(, kong $kong:literal)? $(, secret $secret:literal)?
            $(, reloaded $reloaded:literal)?;
    )+ } )+) => {
        /// The parsed settings of one process.
        #[derive(Debug, Clone, PartialEq)]
        pub struct Settings { $( $( $(#[doc = $text])+ pub $name: $kind, )+ )+ }

        impl Settings {
            pub(crate) fn defaults() -> Self {
                Settings { $( $(
                    $name: <$kind as Value>::parse($default).expect("invariant: a default of the table parses"),
                )+ )+ }
            }
        }

        static TABLE: &[Setting] = &[ $( $( Setting {
            name: stringify!($name),
            kong: settings!(@kong $($kong)?),
            default: $default,
            syntax: <$kind as Value>::SYNTAX,
            section: Section::$section,
            text: &[$($text),+],
            secret: false $( || $secret )?,
            is_reloaded: false $( || $reloaded )?,
            is_same: |one, other| one.$name == other.$name,
            copy: |to, from| to.$name.clone_from(&from.$name),
            fill: |settings, text| {
                settings.$name = <$kind as Value>::parse(text)?;
                Ok(())
            },
            show: |settings| settings.$name.show(),
        }, )+ )+ ];
    };
}

/// All settings, in the order of the reference page.
pub fn table() -> &'static [Setting] {
    TABLE
}

settings! {
    Listeners {
        /// Addresses for HTTP clients: `ADDRESS:PORT`, or `unix:/PATH` for a unix socket, each followed by its
        /// flags, such as `ssl`, `http2`, `quic`, `proxy_protocol` or `backlog=N`. `off` disables the HTTP proxy
        /// ports. Port 0 takes any free port. `quic` serves [HTTP/3](../guides/listeners.md#http3) on the UDP port
        /// of the same address. An IPv6 address accepts IPv4 connections only if it has the flag `ipv6only=off`.
        /// Every user of the machine can connect to a unix socket (mode 0666) unless the flag `mode=0660` restricts
        /// it.
        proxy_listen: Vec<Listen> = "0.0.0.0:8000, 0.0.0.0:8443 ssl http2", kong "proxy_listen";
        /// Addresses for TCP and UDP proxying, used by routes with the protocols `tcp`, `tls`, `tls_passthrough`
        /// and `udp`. The supported flags are `ssl`, `udp`, `proxy_protocol` and `backlog=N`. Unix sockets are
        /// written as in `proxy_listen`.
        stream_listen: Vec<StreamListen> = "off", kong "stream_listen";
        /// Ports that [listener entities](../guides/listeners.md) may open on this node. A listener entity opens a
        /// proxy port at run time, and is created through the Admin API. Ports that are taken by other settings,
        /// such as `proxy_listen`, are always excluded. With `off`, the node does not open any port for listener
        /// entities.
        listener_ports: PortRanges = "20000-20999";
        /// IP addresses on which [listener entities](../guides/listeners.md) open their ports. By default, the
        /// addresses of `proxy_listen` and `stream_listen` are used.
        listener_addresses: Vec<IpAddr> = "";
        /// Addresses of the Admin API. An address may be followed by the flags `ssl` and `http2`. A non-loopback
        /// address must have `ssl`, and must authenticate its clients by token (`admin_auth`) or by certificate
        /// (`admin_ssl_client_ca`). The setting `insecure_admin` allows such an address without TLS or
        /// authentication. A unix socket is accessible only to the user that runs the node (mode 0600), unless you
        /// add a flag such as `mode=0660`.
        admin_listen: Vec<Listen> = "127.0.0.1:8001", kong "admin_listen";
        /// Addresses of the status API, for health checks by load balancers and for monitoring. The supported flags
        /// are `ssl` and `http2`.
        status_listen: Vec<Listen> = "127.0.0.1:8007", kong "status_listen";
        /// Whether `POST /status/ready` on the status API can take the node out of rotation. That request must
        /// come from loopback or a Unix socket, or have an Admin token of the role `admin`. With `off`, it is always refused.
        status_drain: bool = "on";
        /// Maps the ports that a load balancer or container runtime publishes to the ports on which the node
        /// listens. For example, `443:8443` means that clients connect to port 443 to reach the node's port 8443.
        /// The published port is sent to services as `X-Forwarded-Port`, and routes with a destination port are
        /// matched against it.
        port_maps: PortMaps = "", kong "port_maps";
        /// Address for connections from other nodes. These connections always use mutual TLS, with certificates
        /// from the cluster's CA.
        peer_listen: SocketAddr = "0.0.0.0:7443";
        /// Whether clients of the Admin API need an [Admin token](../operate/admin-security.md). `auto` requires a
        /// token on addresses other than loopback, unless `admin_ssl_client_ca` or `insecure_admin` is set. It also
        /// requires one for the requests that the node sends itself, for a route, a plugin or a script. `on`
        /// always requires a token, and `off` never does. With `off` and a non-loopback address in `admin_listen`,
        /// the node refuses to start unless you set `admin_ssl_client_ca` or `insecure_admin`.
        admin_auth: AdminAuth = "auto";
        /// URL of an OpenID Connect provider. Clients of the Admin API may then use this provider's tokens instead
        /// of Admin tokens; see [Single sign-on](../operate/admin-security.md#single-sign-on). Requires
        /// `admin_openid_audience`.
        admin_openid_issuer: Option<String> = "";
        /// The audience (`aud`) that tokens from `admin_openid_issuer` must have. This is usually the client id at
        /// the provider.
        admin_openid_audience: Option<String> = "";
        /// Name of the claim in which tokens from `admin_openid_issuer` carry the user's role or list of roles. Use
        /// dots for nested claims, as in `realm_access.roles`.
        admin_openid_role_claim: String = "roles";
        /// The client id with which the console signs users in at `admin_openid_issuer`. The default is
        /// `admin_openid_audience`.
        admin_openid_client_id: Option<String> = "";
        /// The secret of `admin_openid_client_id`. A public client needs none.
        admin_openid_client_secret: Option<Secret> = "", secret true;
        /// The scopes that the console asks `admin_openid_issuer` for. Some providers need `offline_access` to keep a user
        /// signed in for longer than one token lasts.
        admin_openid_scopes: Vec<String> = "openid, profile, email";
        /// Lets the Admin API listen on a non-loopback address even if TLS or authentication is missing. Anyone who can
        /// reach the address can change the whole configuration, unless `admin_auth` is on.
        insecure_admin: bool = "off";
        /// Allows the Admin API to listen on non-loopback addresses without TLS or credentials. Unlike
        /// `insecure_admin`, it applies only if the addresses come from the environment variable
        /// `KONG_ADMIN_LISTEN`. troop's container images turn this setting on, so that containers configured for
        /// Kong start unchanged. A node that exposes its Admin API through this setting logs a warning.
        insecure_kong_admin: bool = "off";
        /// Addresses of the web [console](../guides/console.md); `off` disables it. The supported flags are `http2`
        /// and `ssl`. With `ssl`, the console uses the Admin API's certificate. `admin_auth` decides whether users
        /// must log in. To listen on a non-loopback address, the console requires both the flag `ssl` and
        /// authentication by token or client certificate. `insecure_admin` lifts both requirements. So does
        /// `insecure_kong_admin`, which is on in troop's container images. If another process already listens on
        /// one of the console's addresses, the node logs a warning and starts without that address.
        admin_gui_listen: Vec<Listen> = "127.0.0.1:8002", kong "admin_gui_listen";
        /// URLs of web pages that may call the Admin API from a browser, such as Kong Manager's. A page is always
        /// allowed, on any port, if the host in its URL is `localhost`, a loopback address or the IP address of the
        /// Admin API.
        admin_gui_url: Vec<WebOrigin> = "", kong "admin_gui_url";
        /// URL by which clients reach the Admin API. Set it if a proxy on the same machine forwards requests to the
        /// Admin API under another host name. The Admin API checks the `Host` header of requests that arrive on a
        /// loopback address. It accepts only IP addresses, `localhost`, the machine's host name, the host of this
        /// URL, and the hosts in `admin_gui_url`.
        admin_gui_api_url: Option<ApiUrl> = "", kong "admin_gui_api_url";
    }
    Cluster {
        /// Directory that holds the stored configuration, the node's identity and the cluster's certificates. Only
        /// one process can use it at a time.
        data_dir: PathBuf = "./troop-data";
        /// Name of this node in listings and logs. The default is the host name of the machine.
        node_name: Option<String> = "";
        /// The [zone](../operate/zones.md) in which this node runs, such as `eu-west-1a`. In Kubernetes, the
        /// default is the zone that EndpointSlices report for the node's pod. Elsewhere there is no default.
        zone: Option<String> = "";
        /// Address that other nodes use to connect to this node's `peer_listen` port. The default is the address of
        /// `peer_listen`. If that is a wildcard address, the node uses the local IP address from which it reaches
        /// the nodes in `join`, or else that of its default route.
        advertise: Option<HostPort> = "";
        /// Addresses of the `peer_listen` ports of the cluster's nodes. A node with an empty data directory joins
        /// through the first node that responds. Joining requires `cluster_secret` or `token`. A node that has
        /// already joined uses this list to find the cluster again if all other nodes change their IP addresses, so
        /// prefer host names.
        join: Vec<HostPort> = "";
        /// Secret of at least 32 characters that all nodes of a cluster share. Choose it before the first node
        /// starts, for example with `openssl rand -hex 32`. Nodes that have the secret join without a token. If
        /// none of the nodes listed in the setting `join` belongs to a cluster yet, the first node in that list
        /// creates the cluster; see [Shared secrets](../operate/compose.md).
        cluster_secret: Option<Secret> = "", secret true;
        /// Lets the nodes form a new, empty cluster after more than half of the voters have restarted without their
        /// data. Turn it on if nodes lose their data directory when their container or pod is replaced. When a new
        /// cluster forms, nodes that still have the old data **discard the configuration**, exit, and join the new
        /// cluster at their next start. This setting requires `cluster_secret`, and `join` must list every member;
        /// see [Without volumes](../operate/kubernetes.md#without-volumes).
        ephemeral: bool = "off";
        /// Key that [encrypts the stored configuration](../operate/encryption.md): at least 43 random characters,
        /// such as the output of `openssl rand -base64 32`. Must be the same on every node.
        encryption_key: Option<Secret> = "", secret true;
        /// The previous value of `encryption_key`. To change the key, restart the nodes one by one, with the new
        /// key in `encryption_key` and the old key in this setting.
        encryption_key_previous: Option<Secret> = "", secret true;
        /// Join token printed by `troop token create`. The token is used only if the data directory is empty.
        /// Requires `join`.
        token: Option<Secret> = "", secret true;
        /// Role that the node takes when it joins a cluster. An `edge` node receives the configuration without
        /// being a Raft member; see [Edges](../operate/edges.md). The default is the role in the join token, or
        /// `voter` if the node joins with `cluster_secret`. This setting cannot be changed after the node has
        /// joined. Kong's role `data_plane` is treated as `edge` if `join` is set. Without `join` it has no effect,
        /// and Kong's other roles never have one.
        role: Option<StartRole> = "", kong "role";
        /// File with the configuration of the cluster (services, routes, plugins …) in Kong's format. At startup,
        /// the node validates and applies the file before it opens the proxy ports. With `database = off`, the file
        /// is applied at every start. Otherwise it is applied only if the cluster has no configuration yet. A
        /// relative path is resolved against the working directory. See [Starting from a
        /// file](../guides/declarative.md#starting-from-a-file). One exception exists for installations that ran
        /// Kong with Postgres: the node ignores this setting if it comes from `KONG_DECLARATIVE_CONFIG` or a
        /// `kong.conf`. The node assumes such an installation if `database` is `postgres`, or if `database` is
        /// unset and `pg_host` or `pg_password` is set.
        declarative_config: Option<PathBuf> = "", kong "declarative_config";
        /// A declarative configuration as a string. `declarative_config` takes precedence.
        declarative_config_string: Option<Secret> = "", kong "declarative_config_string", secret true;
        /// Watches the file `declarative_config` and applies changes within seconds, for example when Kubernetes
        /// updates a ConfigMap. Requires `database = off`. A file that opens access or deletes nearly everything waits for SIGHUP.
        declarative_config_watch: bool = "off";
        /// Applies changes of `declarative_config` in three stages: on one node, on up to half of the nodes, and on
        /// all nodes. The value is the duration of each stage, from 5s to 30m. With 0, all nodes serve a change
        /// immediately. Requires `database = off`.
        declarative_config_rollout: Duration = "0";
        /// The Kong database mode to imitate; troop itself never needs a database. With `off`, the configuration
        /// comes only from `POST /config` or from `declarative_config`, which is applied at every start and on
        /// SIGHUP. Other changes are then refused, and a node is not ready until it has a configuration. With
        /// `postgres`, the Admin API accepts all changes, and `GET /` tells tools such as decK that the database is
        /// `postgres`. If the setting is unset, the Admin API also accepts all changes. In that case, `GET /`
        /// reports the database as `off` if the latest change was a `POST /config`, and as `postgres` otherwise.
        /// The setting must be the same on every node.
        database: Option<Database> = "", kong "database";
        /// Address of Kong's Postgres database. Unless `database` is `off`, a new cluster imports Kong's
        /// configuration from this database when it first starts; see [Importing Kong's
        /// configuration](../kong/import.md#from-kongs-database). `troop import --from postgres` also uses this
        /// setting.
        pg_host: Option<String> = "", kong "pg_host";
        /// Port of `pg_host`.
        pg_port: u16 = "5432", kong "pg_port";
        /// User with which troop logs in to Kong's Postgres database to import Kong's configuration. The user needs
        /// only read access to Kong's tables.
        pg_user: String = "kong", kong "pg_user";
        /// Password of `pg_user`. If you set a password but no `pg_host`, troop imports Kong's configuration from a
        /// Postgres server on the local machine.
        pg_password: Option<Secret> = "", kong "pg_password", secret true;
        /// Name of the database at `pg_host` from which troop imports Kong's configuration.
        pg_database: String = "kong", kong "pg_database";
        /// Schema of Kong's tables. The default is the first schema in the search path of `pg_user`.
        pg_schema: Option<String> = "", kong "pg_schema";
        /// Connects to `pg_host` with TLS. If `pg_ssl_verify` is off, a server without TLS is accepted too.
        pg_ssl: bool = "off", kong "pg_ssl";
        /// If this setting and `pg_ssl` are both on, troop requires TLS for Kong's database and verifies the
        /// database's certificate against `trusted_certificates`.
        pg_ssl_verify: bool = "on", kong "pg_ssl_verify";
        /// How long a node may be unresponsive before the leader removes it from the cluster; 0 disables automatic
        /// removal. A dead voter is removed only if a learner can replace it, or if the remaining number of voters
        /// is odd and at least three. A removed Raft member can rejoin only with an empty data directory. A removed
        /// edge node, which proxies without being a Raft member, rejoins by itself when it reconnects. Use the same
        /// value on every node; see [Dead nodes](../operate/members.md#remove-dead-nodes-automatically).
        dead_node_timeout: DeadNodeTimeout = "0";
        /// Maximum time since the cluster last confirmed that this node's configuration is up to date. After this
        /// time, `/status/ready` answers 503. 0 disables the check.
        ready_max_staleness: StalenessLimit = "0";
        /// How long a stopping node waits for open requests before aborting them. The node of a single-node cluster
        /// can wait up to twice this time. It keeps accepting connections while it waits for the open ones, and
        /// then waits again for the new ones. The streams of a deleted service also end after this time.
        drain_timeout: Duration = "30s", reloaded true;
        /// How long a stopping node still accepts new connections while `/status/ready` answers 503, so that load
        /// balancers can take it out of rotation. The node skips this delay if `/status/ready` was not requested in
        /// the last 30 seconds.
        drain_notice: Duration = "5s", reloaded true;
    }
    Logs {
        /// Lowest severity written to standard error.
        log_level: LogLevel = "notice", kong "log_level", reloaded true;
        /// Format of log messages: readable lines (`text`) or one JSON object per line (`json`).
        log_format: LogFormat = "text";
        /// Access log file with one line per proxied request; `off` disables it. A relative path is resolved
        /// against `data_dir`.
        proxy_access_log: AccessLog = "/dev/stdout", kong "proxy_access_log", reloaded true;
        /// Format of the access log: `standard`, `combined` (as in nginx and Apache), `json`, or a pattern
        /// with nginx's `$variables`; see [Access log formats](log-formats.md#http-requests).
        proxy_access_log_format: String = "standard", reloaded true;
        /// Fraction of requests that are written to the access log, from 0 to 1. For example, `0.1` writes every
        /// tenth request.
        proxy_access_log_sampling: Share = "1", reloaded true;
        /// Access log file of `stream_listen`, with one line per TCP connection or UDP session; `off` disables it.
        /// `proxy_access_log` may name the same file. A relative path is resolved against `data_dir`.
        proxy_stream_access_log: StreamAccessLog = "/dev/stdout", kong "proxy_stream_access_log", reloaded true;
        /// Format of the access log of `stream_listen`: `basic` (nginx's format for streams), `json`, or a
        /// pattern with nginx's `$variables`; see [Access log
        /// formats](log-formats.md#tcp-and-udp-sessions).
        proxy_stream_access_log_format: String = "basic", reloaded true;
        /// Records changes made through the Admin API, as well as refused Admin API requests, in the [audit
        /// log](../operate/admin-security.md#audit-log) in `data_dir`.
        audit_log: bool = "on", kong "audit_log";
        /// Maximum size of the audit log. When the log reaches this size, its oldest tenth is removed.
        audit_log_size: ByteSize = "100m";
        /// Which operations are recorded as trace spans: client requests (`request`), each attempt to reach a
        /// target (`balancer`), and changes made through the Admin API (`admin`). Kong's other values are accepted
        /// but ignored.
        tracing_instrumentations: Instrumentations = "off", kong "tracing_instrumentations";
        /// Fraction of traces that are recorded, from 0 to 1. Applies to traces that start at this node. A request
        /// with a trace header keeps the sampling decision in that header.
        tracing_sampling_rate: Share = "0.01", kong "tracing_sampling_rate";
        /// URL of the OTLP collector that receives spans: `http[s]://HOST:PORT/PATH` or `grpc[s]://HOST:PORT`. With
        /// `off`, the node itself does not export spans or send trace headers, but tracing plugins still do. If
        /// `tracing_instrumentations` comes from a `KONG_*` variable or a `kong.conf`, this setting defaults to
        /// `off` instead of the local collector. Only plugins then export spans, as in Kong.
        tracing_endpoint: String = "http://127.0.0.1:4318/v1/traces";
        /// PEM file with the CA certificates that verify the trace collector if `tracing_endpoint` uses `https` or
        /// `grpcs`. By default, `trusted_certificates` is used. A relative path is resolved against `data_dir`.
        tracing_ca_cert: Option<PathBuf> = "";
    }
    Proxy {
        /// Number of threads that serve requests; `auto` is one per core.
        workers: Workers = "auto", kong "nginx_worker_processes";
        /// Names of the plugins that can be configured. `bundled` stands for all plugins that ship with troop, and
        /// `off` allows none. A plugin that is not bundled is loaded from the files `kong/plugins/NAME/handler.lua`
        /// and `schema.lua` on `lua_package_path`, or else from one of `plugin_servers`.
        plugins: PluginNames = "bundled", kong "plugins";
        /// Processes that run [plugins in Go, JavaScript or Python](../guides/plugin-servers.md). The value is a
        /// JSON array with one object per process. Each object has a `name`, the path of the process's unix
        /// `socket`, and a `query_cmd`, which is the command that prints the process's plugins. Add `start_cmd` if
        /// the node should start the process. If this setting is unset, troop reads Kong's `pluginserver_names` and
        /// `pluginserver_NAME_*` from the settings file or from `KONG_*` variables.
        plugin_servers: PluginServers = "", secret true;
        /// Search path for the modules of Lua plugins: patterns with `?` for the module's name, separated by
        /// semicolons. `/usr/local/share/lua/5.1/?.lua` and `/usr/local/share/lua/5.1/?/init.lua` are always
        /// searched too.
        lua_package_path: String = "./?.lua;./?/init.lua", kong "lua_package_path";
        /// Search path for Lua modules written in C, in the format of `lua_package_path`.
        /// `/usr/local/lib/lua/5.1/?.so` is always searched too. C modules are loaded only if
        /// `lua_unsafe_native_code` is on.
        lua_package_cpath: String = "", kong "lua_package_cpath";
        /// Whether Lua plugins that are installed as files may load C modules, use all of `ffi` and start
        /// processes, as in Kong. Such code can crash the node, block a worker indefinitely, and read all secrets.
        /// Uploaded plugins and scripts in the configuration never get these permissions.
        lua_unsafe_native_code: bool = "off";
        /// Maximum CPU time that Lua code may use without yielding. Code that runs longer fails with an error. 0
        /// disables the limit, as in Kong.
        lua_time_limit: Duration = "1s";
        /// Maximum memory of each worker's Lua VM. Lua code that exceeds the limit fails with an error. 0 disables
        /// the limit, as in Kong.
        lua_memory_limit: ByteSize = "128m";
        /// Permissions of `pre-function` and `post-function` scripts. `sandbox` restricts the scripts to [a subset
        /// of Lua's modules](../guides/lua-plugins.md#the-sandbox), and `on` allows every function available to Lua
        /// plugins. With `off`, a request that would run a script fails.
        untrusted_lua: UntrustedLua = "sandbox", kong "untrusted_lua";
        /// Lua modules that `pre-function` and `post-function` scripts may load when `untrusted_lua` is `sandbox`,
        /// such as `cjson.safe, resty.http`.
        untrusted_lua_sandbox_requires: Vec<String> = "", kong "untrusted_lua_sandbox_requires";
        /// Additional global variables that `pre-function` and `post-function` scripts can use when `untrusted_lua`
        /// is `sandbox`, such as `os.getenv`.
        untrusted_lua_sandbox_environment: Vec<String> = "", kong "untrusted_lua_sandbox_environment";
        /// Maximum number of request headers that `kong.request.get_headers()` and similar Lua functions return,
        /// unless the script passes its own limit. Values above 1000 are treated as 1000.
        lua_max_req_headers: usize = "100", kong "lua_max_req_headers";
        /// Maximum number of response headers that `kong.response.get_headers()` and similar Lua functions return,
        /// unless the script passes its own limit. Values above 1000 are treated as 1000.
        lua_max_resp_headers: usize = "100", kong "lua_max_resp_headers";
        /// Maximum number of query arguments that the Lua functions `kong.request.get_query()` and
        /// `ngx.req.get_uri_args()` return, unless the script passes its own limit. Values above 1000 are treated
        /// as 1000.
        lua_max_uri_args: usize = "100", kong "lua_max_uri_args";
        /// Maximum number of form fields that the Lua functions `kong.request.get_body()` and
        /// `ngx.req.get_post_args()` return, unless the script passes its own limit. Values above 1000 are treated
        /// as 1000.
        lua_max_post_args: usize = "100", kong "lua_max_post_args";
        /// Whether clients of the Admin API may upload the code of plugins, which then runs on all nodes. `auto`
        /// allows it if `admin_listen` has only loopback addresses and unix sockets.
        lua_plugin_upload: PluginUpload = "auto";
        /// Additional dictionaries in `ngx.shared`, such as `tokens 10m, keys 1m`. The workers of a node share
        /// them. If this setting is unset, troop reads Kong's `nginx_http_lua_shared_dict` from the settings file
        /// or from a `KONG_*` variable. It also reads the `lua_shared_dict` directives in the files that
        /// `nginx_http_include` names.
        lua_shared_dicts: SharedDicts = "";
        /// The types of [vaults](../guides/secrets.md) that this node reads. `bundled` stands for all supported
        /// types. The node does not resolve references to vaults of other types.
        vaults: Vaults = "bundled", kong "vaults";
        /// Prefix of the environment variables that the `env` vault reads. For example, with the prefix `SHOP_`,
        /// the reference `{vault://env/KEY}` reads `SHOP_KEY`. Vaults that you create as `vaults` entities ignore
        /// this setting.
        vault_env_prefix: Option<String> = "", kong "vault_env_prefix";
        /// Configures HashiCorp Vault for references such as `{vault://hcv/NAME/MEMBER}`. The setting takes the
        /// same fields as the `config` of a `vaults` entity, for example `host=vault.internal, kv=v2, token=…`. If
        /// this setting is unset, troop reads Kong's `vault_hcv_*` settings, such as `vault_hcv_host`, from the
        /// settings file or from `KONG_*` variables.
        vault_hcv: Option<Secret> = "", secret true;
        /// Configures AWS Secrets Manager for references such as `{vault://aws/NAME}`. An example is
        /// `region=eu-west-1, ttl=300`.
        vault_aws: Option<Secret> = "", secret true;
        /// Configures the file vault for references such as `{vault://fs/NAME}`. An example is
        /// `prefix=/run/secrets, ttl=10`.
        vault_fs: Option<Secret> = "", secret true;
        /// Directories from which vaults may read files. The restriction applies to the secrets that an `fs` vault
        /// reads, and to files that hold troop's login token for an external vault. By default, any directory is
        /// allowed. Files in `data_dir`, `/proc` and `/sys` are never read.
        vault_directories: Vec<String> = "";
        /// How routes are defined and prioritized. `traditional_compatible` matches by hosts, paths, methods and
        /// similar fields. `traditional` uses the same fields, but orders routes as Kong did before 3.0 and
        /// supports `path_handling`. `expressions` also allows routes with an `expression`. Must be the same on
        /// every node.
        router_flavor: Flavor = "traditional_compatible", kong "router_flavor";
        /// Maximum body size of a proxied request. A larger request is rejected with status 413. 0 disables the
        /// limit.
        client_max_body_size: ByteSize = "0", kong "nginx_http_client_max_body_size", reloaded true;
        /// Maximum body size of an Admin API request. A larger request is rejected with status 413. 0 disables the
        /// limit.
        admin_client_max_body_size: ByteSize = "10m", kong "nginx_admin_client_max_body_size";
        /// IP addresses and CIDR ranges of trusted load balancers. The node accepts `X-Forwarded-*` headers and the
        /// header named by `real_ip_header` only from these addresses. Add `unix:` to also trust connections over
        /// unix sockets.
        trusted_ips: TrustedIps = "", kong "trusted_ips", reloaded true;
        /// Header from which the client address is read if the request comes from a trusted address. If the header
        /// has a list of addresses, the last address is used. `proxy_protocol` reads the address from the
        /// connection's PROXY header instead. `auto` takes it from the PROXY header, `X-Real-IP` or `X-Forwarded-For`,
        /// and refuses a request in which those two headers name different clients.
        real_ip_header: RealIpHeader = "auto", kong "real_ip_header", reloaded true;
        /// Selects the client address when the header named by `real_ip_header` lists several addresses. With `on`,
        /// the node uses the last address that is not in `trusted_ips`. With `off`, it uses the last address.
        real_ip_recursive: bool = "off", kong "real_ip_recursive", reloaded true;
        /// Headers that the gateway adds to responses, or `off` for none. The list may contain header names and two
        /// groups: `server_tokens` stands for `Server` and `Via`, and `latency_tokens` stands for the latency headers.
        headers: Headers = "server_tokens, latency_tokens, x-kong-request-id", kong "headers";
        /// Headers that the gateway adds to requests to the upstream.
        headers_upstream: HeadersUpstream = "x-kong-request-id", kong "headers_upstream";
        /// Whether clients can send the header `Kong-Debug` to find out which route and service matched. The
        /// response then has the headers `Kong-Route-Id`, `Kong-Route-Name`, `Kong-Service-Id` and
        /// `Kong-Service-Name`. Any client can request these headers.
        allow_debug_header: bool = "off", kong "allow_debug_header";
        /// Keeps a sample of the last ten minutes of requests in memory, so that a dry run can show how a
        /// configuration change would affect real traffic. The sample contains methods, hosts, paths and header
        /// names. It does not contain query strings, header values, bodies or client addresses.
        request_sample: bool = "on";
        /// Counts the requests of the busiest client addresses in memory, for `troop top --by client`. With `off`, the
        /// node counts no addresses, and `troop tail` does not show them.
        count_client_addresses: bool = "on";
        /// Charset that is added to the `Content-Type` of text responses that do not declare a charset. `off`
        /// leaves the header unchanged.
        response_charset: Charset = "UTF-8", kong "nginx_http_charset";
        /// Content type of the gateway's own error responses, such as 502, if the request has neither an `Accept`
        /// nor a `Content-Type` header. Errors from plugins and from the router ignore this setting, and default to
        /// JSON.
        error_default_type: ErrorType = "text/plain", kong "error_default_type";
        /// File with the template for the gateway's own error responses in HTML. The first `%s` is replaced by the
        /// message, the second by the request id; `%%` is a percent sign. The file is read at startup. A relative
        /// path is resolved against `data_dir`. The default is Kong's template.
        error_template_html: Option<PathBuf> = "", kong "error_template_html";
        /// Like `error_template_html`, but for `application/json`. This template is also used if the request has
        /// `Accept: */*`.
        error_template_json: Option<PathBuf> = "", kong "error_template_json";
        /// Like `error_template_html`, but for `text/plain`.
        error_template_plain: Option<PathBuf> = "", kong "error_template_plain";
        /// Like `error_template_html`, but for `application/xml`.
        error_template_xml: Option<PathBuf> = "", kong "error_template_xml";
        /// Maximum number of idle upstream connections kept open, per worker and upstream address. If there are
        /// more, the oldest is closed. 0 disables connection reuse.
        upstream_keepalive_pool_size: usize = "512", kong "upstream_keepalive_pool_size";
        /// Maximum number of requests per upstream connection; 0 disables the limit.
        upstream_keepalive_max_requests: u64 = "10000", kong "upstream_keepalive_max_requests";
        /// How long an idle upstream connection stays open; 0 disables the limit.
        upstream_keepalive_idle_timeout: Duration = "60", kong "upstream_keepalive_idle_timeout";
        /// Sends a PROXY header of version 1, with the client's address, to the TCP services whose `proxy_protocol` is
        /// null.
        stream_proxy_protocol: bool = "off", kong "nginx_stream_proxy_protocol";
        /// DNS servers that resolve host names, queried in the order given. By default, the system's name servers
        /// are used.
        dns_resolver: NameServers = "", kong "dns_resolver";
        /// Order in which DNS record types are queried for a host name. `A` and `AAAA` are queried last if the list
        /// omits them. By default, `SRV` comes first for names that end with `.consul`, and `A` for other names.
        /// For a name that begins with an underscore, only `SRV` is queried, regardless of this setting.
        dns_order: DnsOrder = "", kong "dns_order";
        /// How long DNS results are cached. By default, the TTL of the DNS record is used.
        dns_valid_ttl: Option<Duration> = "", kong "dns_valid_ttl";
        /// How long the gateway remembers that a host name does not exist.
        dns_not_found_ttl: Duration = "3", kong "dns_not_found_ttl";
        /// [HTTP proxy for calls to outside providers](../operate/forward-proxy.md), such as certificate authorities,
        /// models, identity providers and AWS. The value is a URL such as `http://user:password@proxy:3128`, `env` to
        /// obey `HTTPS_PROXY` and `HTTP_PROXY`, or `off`. Hosts in `NO_PROXY` and ordinary services are reached directly.
        forward_proxy: Option<Secret> = "", secret true;
    }
    Compression {
        /// Content encodings with which [responses are compressed](../guides/caching.md#compress-responses), in
        /// order of preference. `on` means `zstd, br, gzip`. If this setting is unset, you can also enable
        /// compression with Kong's `nginx_http_gzip` or `nginx_http_brotli`, in the settings file or as `KONG_*`
        /// variables.
        compression: Codings = "off";
        /// Media types of the responses that are compressed. A `*` matches any sequence of characters.
        compression_types: MediaTypes = "text/*, application/json, application/javascript, application/xml, application/x-ndjson, application/yaml, application/wasm, *+json, *+xml";
        /// Only responses with one of these status codes are compressed.
        compression_statuses: Statuses = "any";
        /// A response that is known to be shorter than this size is not compressed.
        compression_min_length: ByteSize = "1k";
        /// Conditions for compressing the response to a request that came through another proxy, as indicated by a
        /// `Via` header. The conditions are those of nginx's `gzip_proxied`: `auth`, `expired`, `no-cache`,
        /// `no-store`, `private`, `no_last_modified`, `no_etag`.
        compression_proxied: ProxiedConditions = "any";
        /// Whether responses to HTTP/1.0 clients are compressed. The node closes an HTTP/1.0 connection after a
        /// compressed response.
        compression_http_10: bool = "off";
        /// Compression level of gzip. A higher level uses more CPU time and gives a smaller response.
        compression_gzip_level: CompressionLevel = "4";
        /// Compression level of Brotli. A higher level uses more CPU time and gives a smaller response.
        compression_brotli_level: CompressionLevel = "4";
        /// Compression level of zstd. A higher level uses more CPU time and gives a smaller response.
        compression_zstd_level: CompressionLevel = "3";
    }
    Tls {
        /// TLS versions offered to clients. Versions before TLS 1.2 are not supported.
        ssl_protocols: Protocols = "TLSv1.2 TLSv1.3", kong "ssl_protocols";
        /// Cipher suites offered to clients, chosen by the profile names of Mozilla's TLS guidelines.
        /// `intermediate` is every suite with forward secrecy and authenticated encryption, `modern` is TLS 1.3
        /// only, `custom` is the list in `ssl_ciphers`.
        ssl_cipher_suite: CipherSuite = "intermediate", kong "ssl_cipher_suite";
        /// PEM files with the proxy's default certificate and its chain. The node presents this certificate if the
        /// requested server name does not match any configured SNI. You can give two files, one per key type (ECDSA
        /// and RSA). The default is a self-signed certificate, generated at every start. A relative path is
        /// resolved against `data_dir` or, if the file is not there, against the working directory. The same two
        /// directories are searched for the files in all other settings for certificates, private keys and error
        /// templates.
        ssl_cert: Vec<PemSource> = "", kong "ssl_cert";
        /// PEM files with the private keys of `ssl_cert`, in the same order.
        ssl_cert_key: Vec<PemSource> = "", kong "ssl_cert_key";
        /// Cipher suites for `ssl_cipher_suite = custom`, such as `ECDHE-RSA-AES128-GCM-SHA256`, in order of
        /// preference. If the list does not contain any TLS 1.3 suite, all TLS 1.3 suites are offered.
        ssl_ciphers: Ciphers = "", kong "ssl_ciphers";
        /// Whether the node chooses a cipher suite by the order of `ssl_ciphers` instead of by the client's
        /// preference. This setting has an effect only if `ssl_cipher_suite` is `custom`.
        ssl_prefer_server_ciphers: bool = "on", kong "ssl_prefer_server_ciphers";
        /// Enables session resumption with TLS tickets. If off, every connection needs a full handshake.
        ssl_session_tickets: bool = "on", kong "ssl_session_tickets";
        /// How long a TLS session can be resumed. The effective maximum is 12 hours, because the ticket keys are
        /// rotated.
        ssl_session_timeout: Duration = "1d", kong "ssl_session_timeout";
        /// Whether the node presents `client_ssl_cert` to upstream servers that request a client certificate. A
        /// `client_certificate` on the service or on its upstream entity takes precedence.
        client_ssl: bool = "off", kong "client_ssl";
        /// PEM file with the client certificate and chain that the node presents to upstream servers if
        /// `client_ssl` is on. A relative path is resolved against `data_dir`.
        client_ssl_cert: Option<PemSource> = "", kong "client_ssl_cert";
        /// PEM file with the private key of `client_ssl_cert`.
        client_ssl_cert_key: Option<PemSource> = "", kong "client_ssl_cert_key";
        /// Verifies the certificates of `https`, `wss` and `grpcs` services whose `tls_verify` is null.
        upstream_tls_verify: bool = "on", kong "nginx_http_proxy_ssl_verify";
        /// Maximum number of intermediate certificates for `https`, `wss` and `grpcs` services whose
        /// `tls_verify_depth` is null. Six is the most that troop supports.
        upstream_tls_verify_depth: usize = "6", kong "nginx_http_proxy_ssl_verify_depth";
        /// Certificate authorities for verifying `https`, `wss` and `grpcs` services that have no `ca_certificates`.
        /// The default is the system's CAs together with `trusted_certificates`. The certificates are read at
        /// startup. A relative path is resolved against `data_dir`.
        upstream_tls_trusted_certificates: Option<TrustedCertificates> = "", kong "nginx_http_proxy_ssl_trusted_certificate";
        /// Verifies the certificates of services with the protocol `tls` whose `tls_verify` is null.
        stream_tls_verify: bool = "on", kong "nginx_stream_proxy_ssl_verify";
        /// Maximum number of intermediate certificates for services with the protocol `tls` whose
        /// `tls_verify_depth` is null. Six is the most that troop supports.
        stream_tls_verify_depth: usize = "6", kong "nginx_stream_proxy_ssl_verify_depth";
        /// Certificate authorities for verifying services with the protocol `tls` that have no `ca_certificates`.
        /// The default is the system's CAs together with `trusted_certificates`. The certificates are read at
        /// startup. A relative path is resolved against `data_dir`.
        stream_tls_trusted_certificates: Option<TrustedCertificates> = "", kong "nginx_stream_proxy_ssl_trusted_certificate";
        /// Certificate authorities for outgoing connections; `system` means the system's CAs. This setting applies
        /// to TLS health checks, plugins, scripts, vaults, backups, `pg_host` and `tracing_endpoint` (unless
        /// `tracing_ca_cert` is set). It also applies to services, unless they have `ca_certificates` or
        /// `upstream_tls_trusted_certificates` or `stream_tls_trusted_certificates` is set. A relative path is
        /// resolved against `data_dir`.
        trusted_certificates: TrustedCertificates = "system", kong "lua_ssl_trusted_certificate";
        /// Certificate files of `admin_listen`, in the same format as `ssl_cert`. TLS versions and cipher suites
        /// are the same as on the proxy ports.
        admin_ssl_cert: Vec<PemSource> = "", kong "admin_ssl_cert";
        /// PEM files with the private keys of `admin_ssl_cert`, in the same order.
        admin_ssl_cert_key: Vec<PemSource> = "", kong "admin_ssl_cert_key";
        /// PEM file of certificate authorities. If set, clients of the Admin API that use TLS must present a
        /// certificate issued by one of these CAs. Such a certificate counts as the authentication that a
        /// non-loopback address in `admin_listen` requires.
        admin_ssl_client_ca: Option<PathBuf> = "";
        /// Certificate files of `status_listen`, in the same format as `ssl_cert`.
        status_ssl_cert: Vec<PemSource> = "", kong "status_ssl_cert";
        /// PEM files with the private keys of `status_ssl_cert`, in the same order.
        status_ssl_cert_key: Vec<PemSource> = "", kong "status_ssl_cert_key";
    }
    Limits {
        /// Memory that the node may use. The configuration, buffered bodies and each cache, history and buffer get a
        /// share of this memory. When memory is short, caches and histories shrink before the node rejects requests.
        /// With 0, the node uses the limit of its cgroup, or else the memory of the machine. See
        /// [Memory](limits.md#memory).
        memory_limit: ByteSize = "0";
        /// Maximum number of client connections per worker. At the limit, the worker closes idle connections to
        /// make room for new connections. `auto` is 16384, or fewer if the process's limit on open files is too
        /// low.
        connections_per_worker: Connections = "auto", kong "nginx_events_worker_connections";
        /// Maximum number of open connections per client address on this node (an IPv6 client counts as its /64
        /// network). Further connections are closed at once. 0 disables the limit. Addresses in `trusted_ips` are
        /// not counted.
        connections_per_ip: u32 = "0", reloaded true;
        /// Maximum number of concurrent requests per worker. Further requests are answered with 503 and
        /// `Retry-After`. 0 disables the limit.
        requests_per_worker: u64 = "0", reloaded true;
        /// Event loop lag at which a worker counts as overloaded. The lag is measured every 100 ms. After ten
        /// measurements in a row at this level, the worker answers new requests with 503 and `Retry-After` until it
        /// has caught up. 0 disables this protection.
        overload_lag: Duration = "500ms", reloaded true;
        /// Whether the node throttles retries to a service that fails most attempts. With `off`, retries are
        /// never held back, as in Kong. See [Retry budget](balancing.md#retry-budget).
        retry_budget: bool = "on", reloaded true;
        /// Maximum number of concurrent requests on one HTTP/2 or HTTP/3 connection. At the limit, a client waits
        /// or opens another connection. Each request may hold 256 KiB of its body in memory. 0 is treated as 1.
        http2_max_concurrent_streams: u32 = "128", kong "nginx_http_http2_max_concurrent_streams", reloaded true;
        /// Number of streams per second that a client may reset right after opening them, on one HTTP/2 or HTTP/3
        /// connection. If a client exceeds this rate, its connection is closed. 0 disables the limit. See
        /// [Requests](limits.md#requests).
        http2_max_reset_rate: u32 = "200", reloaded true;
        /// Whether the node sheds load when it runs short of connections or file descriptors. With `on`, the node
        /// rejects new requests for the service with the most open requests. With `off`, the node only reports the
        /// shortage. See [Shares](limits.md#shares).
        protect_connections: bool = "on", reloaded true;
        /// Whether the node delays or refuses requests in order to stay within `memory_limit`. With `off`, the node
        /// only reports low memory in `troop status`. See [Memory for bodies](limits.md#memory-for-bodies).
        protect_memory: bool = "on", reloaded true;
        /// Whether a worker throttles routes whose plugins use a lot of CPU time, so that they do not delay other
        /// routes. With `off`, such routes are reported in `troop status`, but not throttled. See [Slow
        /// plugins](limits.md#slow-plugins).
        protect_worker_time: bool = "on", reloaded true;
        /// How long the node waits for the first byte on a new client connection before it closes the connection.
        client_first_byte_timeout: Duration = "30s", reloaded true;
        /// Timeout for reading the request line and headers, counted from the first byte. If the timeout expires,
        /// the client gets a 408.
        client_header_timeout: Duration = "10s", kong "nginx_http_client_header_timeout", reloaded true;
        /// Maximum size of the request line and headers. A request that exceeds this size is rejected with
        /// status 400. 0 selects a limit of 1 MiB.
        client_max_header_size: ByteSize = "32k", reloaded true;
        /// Maximum size of the status line and headers of an upstream response. If a response exceeds this size,
        /// the client gets a 502. 0 selects a limit of 1 MiB.
        upstream_max_header_size: ByteSize = "64k", reloaded true;
        /// Timeout between two successive reads of a request body. If the timeout expires, the client gets a 408.
        client_body_timeout: Duration = "60s", kong "nginx_http_client_body_timeout", reloaded true;
        /// Timeout for receiving a whole request body. If the timeout expires, the client gets a 408. 0 disables
        /// the limit.
        client_body_deadline: Duration = "0", reloaded true;
        /// Timeout between two successive writes of a response to the client. When it expires, the connection is
        /// closed or, with HTTP/2, the stream is reset.
        client_send_timeout: Duration = "60s", kong "nginx_http_send_timeout", reloaded true;
        /// Disk space in the data directory for the temporary files of buffered bodies. Bodies that are buffered
        /// because a client is slow may use at most half of this space. With 0, no body is written to disk.
        body_files_max_size: ByteSize = "4g";
        /// Minimum rate, in bytes per second, at which a client must send request bodies and read responses; 0
        /// disables the limit. A request body without `Content-Length`, such as a streamed upload, may arrive more
        /// slowly. Each worker allows 4096 such slow bodies at a time, and rejects further ones with status 408.
        client_min_rate: ByteSize = "256", reloaded true;
        /// How long a client's transfer rate may stay below `client_min_rate`.
        client_min_rate_grace: Duration = "10s", reloaded true;
        /// How long a client connection may stay idle between two requests before it is closed.
        client_keepalive_timeout: Duration = "75s", kong "nginx_http_keepalive_timeout", reloaded true;
        /// Maximum number of requests on one client connection. At the limit, the node closes the connection. The
        /// client's next connection may go to another worker, which keeps the load on the workers even.
        client_keepalive_requests: u64 = "10000", kong "nginx_http_keepalive_requests", reloaded true;
    }
    Store {
        /// Number of Raft log entries between two Raft snapshots.
        raft_snapshot_every: u64 = "50000";
        /// Number of Raft log entries kept after a snapshot, so that a member that was offline can catch up from
        /// the log. A member that is further behind receives a full snapshot. Values below the default are for
        /// tests. Fewer entries are kept if the log exceeds 128 MiB, or if the disk is nearly full.
        raft_log_keep: u64 = "50000";
        /// Time between two heartbeats of the leader, from 10 ms to 1 s. The default is 150 ms. If you also set
        /// `raft_election_timeout`, troop lowers this interval to at most a quarter of that timeout. A member gets
        /// the next heartbeat only after it has answered the previous heartbeat. Use the same value on all members.
        /// See [Distant members](../operate/zones.md#distant-members).
        raft_heartbeat: Option<Heartbeat> = "";
        /// How long the leader may be silent before a voter starts an election, from 200 ms to 60 s. The default is
        /// seven heartbeat intervals, but at least 1.1 s. On a slow network, the default grows to seven times the
        /// measured round-trip time between the voters, up to 7 s. Use the same value on all members.
        raft_election_timeout: Option<ElectionTimeout> = "";
        /// Amount of disk space to keep free. A Raft leader with less free space refuses all changes except
        /// deletions and blocks. With less than twice this amount free, a node logs a warning, and a leader transfers
        /// leadership to a voter with enough space.
        disk_reserve: ByteSize = "256m";
        /// How many entity changes the history keeps for `troop config history` and `rollback`. Values below 1000
        /// are treated as 1000. The cluster uses the current leader's value, so set the same value on every node.
        /// Changes caused by proxied requests, such as new OAuth tokens, have a separate limit of the same size.
        history_max_changes: u64 = "100000";
        /// Maximum size of the configuration history, before compression. 0 disables the limit. Changes made by
        /// operators may fill the whole size. Changes caused by proxied requests, such as new OAuth tokens, may use
        /// the remaining space or a quarter of the size, whichever is larger. The history can therefore grow to
        /// 1.25 times this setting.
        history_max_size: ByteSize = "1g";
        /// How long changes stay in the configuration history. 0 disables the limit.
        history_max_age: Duration = "0";
        /// How long the [usage](../guides/usage.md) of each day is kept. With 0, this node counts neither usage, nor the last
        /// use of credentials, nor traffic beyond an hour, and deletes earlier usage when it is 400 days old. Set the same
        /// value on every node.
        usage_retention: Duration = "400d";
        /// How much disk space quotas, budgets and usage may take. Beyond it, the oldest days of usage are deleted. 0 disables
        /// the limit.
        ledger_max_size: ByteSize = "4g";
        /// Where the leader stores backups: a directory outside of `data_dir`, or `s3://BUCKET/PREFIX`. By default,
        /// no backups are made. See [Backups](../operate/backups.md).
        backup_target: Option<BackupTarget> = "";
        /// Time between two backups. With 0, backups are made only by `troop snapshot backup`.
        backup_schedule: Duration = "1d";
        /// Number of backups kept for this cluster. Older backups are removed after a new backup has been verified.
        /// 0 keeps all backups.
        backup_keep: u32 = "14";
        /// URL of an S3-compatible server, such as `https://minio.internal:9000`. The default is the value of
        /// `AWS_ENDPOINT_URL_S3`. If neither is set, Amazon S3 is used.
        backup_s3_endpoint: Option<String> = "";
        /// Region of the S3 bucket for backups. The default is `AWS_REGION`, then the region of the AWS profile,
        /// then `us-east-1`. If this setting is unset and S3 reports that the bucket is in another region, troop
        /// uses the reported region.
        backup_s3_region: Option<String> = "";
        /// Access key id for the S3 bucket that stores backups. By default, credentials come from the environment
        /// (`AWS_*`) or from the machine's AWS identity.
        backup_s3_access_key: Option<String> = "";
        /// Secret of `backup_s3_access_key`.
        backup_s3_secret_key: Option<Secret> = "", secret true;
    }
    Kubernetes {
        /// Serves the Ingresses and Gateway API resources of a Kubernetes cluster. All `kubernetes` settings must
        /// be the same on every Raft member. Edge nodes, which do not take part in Raft, do not need these
        /// settings. See [The controller](../kubernetes/controller.md).
        kubernetes: bool = "off";
        /// Kubeconfig file for connecting to Kubernetes. Its current context must authenticate with a token or a
        /// client certificate. By default, the pod's service account is used.
        kubernetes_kubeconfig: Option<PathBuf> = "";
        /// Kubernetes Secret that supplies the value of `cluster_secret` if that setting is unset. The value is
        /// read from the key `cluster-secret`. If the key is missing, the first node to start generates a value and
        /// stores it there. This setting does not require `kubernetes = on`.
        kubernetes_cluster_secret: Option<NamespacedName> = "";
        /// Namespaces in which troop's Kubernetes controller watches Ingresses, Gateway API resources and related
        /// objects. By default, it watches all namespaces.
        kubernetes_namespaces: Vec<String> = "";
        /// The namespace of troop's own pods. Its EndpointSlices are watched even if `kubernetes_namespaces` omits it, because
        /// they tell each node its zone. The Helm chart sets this.
        kubernetes_own_namespace: Option<String> = "";
        /// The name of the Kubernetes node on which this pod runs, for Services with `trafficDistribution: PreferSameNode`.
        /// The Helm chart sets this.
        kubernetes_node: Option<String> = "";
        /// Name of troop's Kubernetes controller. The controller serves the GatewayClasses and IngressClasses that
        /// specify this name.
        kubernetes_controller_name: String = "troop.internal/controller";
        /// Ingress classes that troop serves even if their IngressClass specifies another controller.
        kubernetes_ingress_classes: Vec<String> = "troop";
        /// The Kubernetes Service that exposes `proxy_listen`. Ingresses show this Service's addresses in their
        /// status. troop creates another Service for each Gateway, and copies the namespace and the selector from
        /// this Service. Without this setting, Gateways get no address.
        kubernetes_service: Option<NamespacedName> = "";
        /// IP addresses or host names to publish in the status of Ingresses. By default, the addresses of
        /// `kubernetes_service` are used.
        kubernetes_addresses: Vec<String> = "";
        /// Ports that troop nodes may open to serve the listeners of Kubernetes Gateways. On every node,
        /// `listener_ports` must include these ports.
        kubernetes_gateway_ports: PortSpan = "20000-20999";
        /// Type of the Kubernetes Service that troop creates for each Gateway.
        kubernetes_gateway_service_type: ServiceType = "LoadBalancer";
        /// Whether troop creates an additional `ExternalName` Service for each Gateway, in the Gateway's namespace.
        /// This requires permission to write Services in all namespaces.
        kubernetes_gateway_aliases: bool = "off";
        /// DNS domain of the Kubernetes cluster.
        kubernetes_cluster_domain: String = "cluster.local";
        /// Namespaces whose plugins may use Lua, vault references, local files and the nodes' cloud credentials.
        /// `*` means all namespaces. Anyone who can write a KongPlugin in these namespaces can read the secrets of
        /// the nodes.
        kubernetes_trusted_namespaces: Vec<String> = "";
        /// Whether Ingresses in different namespaces may use the same host. If off, a host belongs to the namespace
        /// that used it first.
        kubernetes_shared_hosts: bool = "on";
        /// Name of the ValidatingWebhookConfiguration for troop's [admission
        /// webhook](../kubernetes/controller.md#the-admission-webhook). Setting a name turns the webhook on. Each
        /// node that serves the webhook adds its self-signed TLS certificate to the `caBundle` of that resource.
        kubernetes_webhook: Option<String> = "";
        /// Address on which the admission webhook accepts TLS connections. `[::]` also accepts IPv4 connections.
        kubernetes_webhook_listen: SocketAddr = "[::]:8446";
    }
}

#[cfg(test)]
mod tests;
