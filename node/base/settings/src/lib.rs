//! The settings of one node: its sockets, its data directory and how it finds the cluster. The *configuration* that the
//! whole cluster shares (services, routes, plugins) is in the Raft store instead.
//!
//! One [table](fn@table) defines every setting. The [`Settings`] struct, the flags of `troop start`, the parser and the
//! reference page are generated from it, so adding a setting means adding one row.
//!
//! Precedence, from low to high: default, settings file, `KONG_*` variables, `TROOP_*` variables, flags. All errors are
//! reported at once, each with the place where the value was set.
//!
//! This crate reads neither files nor the environment, because [`load()`] takes both as arguments. Kong settings that
//! are not in the table are translated, rejected or ignored.

mod admin_access;
mod allowed_listeners;
mod backup_target;
mod charset;
mod check;
mod choice;
mod ciphers;
mod compression;
mod conf_file;
mod dead_node_timeout;
mod dns;
mod empty_values;
mod error;
mod from_kong;
mod headers;
mod ipv6;
mod kong_configuration;
mod kong_names;
mod kubernetes;
mod listen;
mod listener_bounds;
mod load;
mod log_format;
mod names;
mod nginx;
mod pem;
mod plugin_servers;
mod port_maps;
mod quantity;
mod raft_time;
mod real_ip;
mod reference;
mod reload;
mod secret;
mod section;
mod share;
mod shared_dicts;
mod sources;
mod staleness_limit;
mod stream_listen;
mod table;
mod tls;
mod tracing;
mod trusted_certificates;
mod trusted_ips;
mod unknown_names;
mod value;
mod value_files;
mod vaults;
mod web_origin;

pub use admin_access::TokenRule;
pub use allowed_listeners::{listener_addresses, reserved_ports};
pub use backup_target::BackupTarget;
pub use charset::Charset;
pub use choice::{
    AccessLog, AdminAuth, Connections, Database, ErrorType, LogFormat, LogLevel, PluginNames, PluginUpload,
    StartRole, StreamAccessLog, UntrustedLua, Workers,
};
pub use ciphers::Ciphers;
pub use compression::{
    Coding, Codings, CompressionLevel, MediaTypes, ProxiedCondition, ProxiedConditions, Statuses,
};
pub use conf_file::ConfFile;
pub use dead_node_timeout::DeadNodeTimeout;
pub use dns::{DnsOrder, DnsRecord, NameServers};
pub use error::{InvalidSettings, SettingError, SettingOrigin};
pub use headers::{Headers, HeadersUpstream};
pub use ipnet::IpNet;
pub use ipv6::without_missing_ipv6;
pub use kong_configuration::kong_configuration;
pub use kubernetes::{NamespacedName, PortSpan, ServiceType};
pub use listen::{HostPort, Listen};
pub use listener_bounds::PortRanges;
pub use load::{Effective, Loaded, load};
pub use names::nearest as nearest_name;
pub use nginx::protection_in_template;
pub use plugin_servers::{PluginServer, PluginServers};
pub use port_maps::PortMaps;
pub use quantity::ByteSize;
pub use raft_time::{ElectionTimeout, Heartbeat, RaftTime};
pub use real_ip::RealIpHeader;
pub use reference::reference;
pub use reload::Changes;
pub use secret::Secret;
pub use section::Section;
pub use share::Share;
pub use shared_dicts::SharedDicts;
pub use sources::{ReadVault, Sources};
pub use staleness_limit::StalenessLimit;
pub use stream_listen::StreamListen;
pub use table::{Setting, Settings, table};
pub use tls::{CipherSuite, Protocols};
pub use tracing::Instrumentations;
pub use trusted_certificates::TrustedCertificates;
pub use trusted_ips::TrustedIps;
pub use value_files::{ListFiles, ReadFile};
pub use vaults::Vaults;
pub use web_origin::{ApiUrl, WebOrigin};
