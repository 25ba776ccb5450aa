//! Converts settings to the option types of each crate. There is one function per component, and the functions only map
//! values.

use serde_json::{Map, Value};
use std::{num::NonZeroUsize, sync::Arc, thread, time::Duration};
use troop_gateway as gateway;
use troop_plugin_api::Node;
use troop_settings::{self as settings, Settings};
use troop_stdx::PemSource;
use troop_telemetry::{LineFormat, trace::Spans};

pub fn gateway_options(
    settings: &Settings,
    format: LineFormat,
    spans: Option<Arc<dyn Spans>>,
    node: Node,
) -> gateway::GatewayOptions {
    let listeners = settings.proxy_listen.iter().map(|listen| gateway::ListenOptions {
        http2: listen.http2,
        quic: listen.quic,
        ..listen_options(listen)
    });
    let streams = settings.stream_listen.iter().filter_map(|listen| match listen {
        settings::StreamListen::Tcp(listen) => Some(gateway::ListenOptions {
            raw: true,
            ..listen_options(listen)
        }),
        settings::StreamListen::Udp(_) => None,
    });
    let datagrams = settings.stream_listen.iter().filter_map(|listen| match listen {
        settings::StreamListen::Udp(address) => Some(*address),
        settings::StreamListen::Tcp(_) => None,
    });
    let mut options = gateway::GatewayOptions {
        listeners: listeners.chain(streams).collect(),
        datagrams: datagrams.collect(),
        published_ports: settings.port_maps.published.clone(),
        listener_bounds: gateway::ListenerBounds {
            ports: settings.listener_ports.ranges().to_vec(),
            addresses: settings::listener_addresses(settings),
            reserved_ports: settings::reserved_ports(settings),
        },
        workers: workers(settings.workers),
        node,
        headers: settings.headers,
        sends_request_id: settings.headers_upstream.request_id,
        allows_debug_header: settings.allow_debug_header,
        samples_requests: settings.request_sample,
        counts_clients: settings.count_client_addresses,
        charset: charset(&settings.response_charset),
        compression: compression(settings),
        body_files: settings.body_files_max_size.limit().map(|_| body_files(settings)),
        router_flavor: settings.router_flavor,
        tls: tls_options(settings, [&settings.ssl_cert, &settings.ssl_cert_key]),
        upstream_client_certificate: default_client_certificate(settings),
        keepalive: gateway::KeepaliveOptions {
            pool_size: settings.upstream_keepalive_pool_size,
            requests_max: settings.upstream_keepalive_max_requests,
            idle_timeout: settings.upstream_keepalive_idle_timeout,
        },
        sends_proxy_header: settings.stream_proxy_protocol,
        resolves_for_process: true,
        dns: gateway::DnsOptions {
            name_servers: settings.dns_resolver.addresses.clone(),
            order: settings
                .dns_order
                .records
                .iter()
                .copied()
                .map(record_type)
                .collect(),
            valid_ttl: settings.dns_valid_ttl,
            not_found_ttl: settings.dns_not_found_ttl,
            ..gateway::DnsOptions::default()
        },
        limits: gateway::Limits {
            connections_per_worker_max: match settings.connections_per_worker {
                settings::Connections::Auto => gateway::Limits::default().connections_per_worker_max,
                settings::Connections::Count(count) => u64::from(count.get()),
            },
            body_files_max_bytes: settings.body_files_max_size.limit().unwrap_or_default(),
            ..gateway::Limits::default()
        },
        tracing: tracing(settings, spans),
        access_log_format: format,
        has_env_vault: settings.vaults.env,
        vault_env_prefix: settings.vault_env_prefix.clone(),
        ..gateway::GatewayOptions::default()
    };
    set_reloaded(&mut options, settings);
    options
}

/// Applies to `options` the settings that can be reloaded without a restart, except the log formats.
pub fn set_reloaded(options: &mut gateway::GatewayOptions, settings: &Settings) {
    options.trusted_ips.clone_from(&settings.trusted_ips.ranges);
    options.trusts_unix = settings.trusted_ips.unix;
    options.real_ip = gateway::RealIp {
        source: settings.real_ip_header.clone(),
        recursive: settings.real_ip_recursive,
    };
    options.access_log = access_log(&settings.proxy_access_log, settings);
    options.access_log_sampling_rate = settings.proxy_access_log_sampling.get();
    options.session_log = access_log(&settings.proxy_stream_access_log.0, settings);
    options.client_max_body_size_bytes = settings.client_max_body_size.limit().unwrap_or_default();
    options.limits = reloaded_limits(settings, &options.limits);
}

/// Returns the options for buffering bodies in files. These files leave three times `disk_reserve` free, so that they
/// alone never trigger the low-disk warning, which starts at twice `disk_reserve`.
fn body_files(settings: &Settings) -> gateway::BodyFileOptions {
    let reserve_bytes = settings.disk_reserve.limit().unwrap_or_default();
    gateway::BodyFileOptions {
        directory: settings.data_dir.clone(),
        disk_reserve_bytes: reserve_bytes.saturating_mul(3),
    }
}

fn record_type(record: settings::DnsRecord) -> gateway::RecordType {
    match record {
        settings::DnsRecord::Srv => gateway::RecordType::SRV,
        settings::DnsRecord::A => gateway::RecordType::A,
        settings::DnsRecord::Aaaa => gateway::RecordType::AAAA,
    }
}

fn charset(charset: &settings::Charset) -> gateway::Charset {
    match charset.0.as_deref() {
        Some("UTF-8") => gateway::Charset::Utf8,
        Some(name) => gateway::Charset::Other(name.to_owned()),
        None => gateway::Charset::Off,
    }
}

fn compression(settings: &Settings) -> Option<gateway::CompressionOptions> {
    let codings = settings.compression.0.iter().map(|&coding| match coding {
        settings::Coding::Gzip => (coding, settings.compression_gzip_level.0),
        settings::Coding::Brotli => (coding, settings.compression_brotli_level.0),
        settings::Coding::Zstd => (coding, settings.compression_zstd_level.0),
    });
    (!settings.compression.0.is_empty()).then(|| gateway::CompressionOptions {
        codings: codings.collect(),
        types: settings.compression_types.0.clone(),
        statuses: settings.compression_statuses.0.clone(),
        length_min_bytes: settings.compression_min_length.limit().unwrap_or_default(),
        proxied: settings.compression_proxied.0.clone(),
        for_http_10: settings.compression_http_10,
    })
}

fn access_log(log: &settings::AccessLog, settings: &Settings) -> gateway::AccessLog {
    match log {
        settings::AccessLog::Off => gateway::AccessLog::Off,
        settings::AccessLog::File(path) => gateway::AccessLog::File(settings.data_dir.join(path)),
    }
}

fn listen_options(listen: &settings::Listen) -> gateway::ListenOptions {
    let plain = gateway::ListenOptions::plain(listen.address.clone());
    gateway::ListenOptions {
        tls: listen.ssl,
        proxy_protocol: listen.proxy_protocol,
        backlog: listen.backlog,
        ipv6_only: listen.ipv6_only,
        file_mode: listen.mode.unwrap_or(plain.file_mode),
        ..plain
    }
}

/// Options for a listener with these certificates and keys.
pub fn tls_options(settings: &Settings, [certificates, keys]: [&[PemSource]; 2]) -> gateway::TlsOptions {
    let files = certificates.iter().zip(keys);
    gateway::TlsOptions {
        tls_12: settings.offers_tls_12(),
        tls_13: settings.ssl_protocols.tls_13,
        certificates: files
            .map(|(certificate, key)| key_files(settings, certificate, key))
            .collect(),
        cipher_suites: settings.chosen_ciphers(),
        prefer_server_ciphers: settings.prefers_server_ciphers(),
        tickets: settings.ssl_session_tickets,
        session_timeout: settings.ssl_session_timeout,
    }
}

fn key_files(settings: &Settings, certificate: &PemSource, key: &PemSource) -> gateway::KeyFiles {
    gateway::KeyFiles {
        certificate: certificate.below(&settings.data_dir),
        key: key.below(&settings.data_dir),
    }
}

/// The default client certificate for upstreams, if there is one.
fn default_client_certificate(settings: &Settings) -> Option<gateway::KeyFiles> {
    let files = settings
        .client_ssl_cert
        .as_ref()
        .zip(settings.client_ssl_cert_key.as_ref());
    let (certificate, key) = files.filter(|_| settings.client_ssl)?;
    Some(key_files(settings, certificate, key))
}

fn reloaded_limits(settings: &Settings, others: &gateway::Limits) -> gateway::Limits {
    let some = |time: Duration| Some(time).filter(|time| !time.is_zero());
    let count = |number: u64| Some(number).filter(|number| *number > 0);
    let head_max_bytes = |size: settings::ByteSize| {
        usize::try_from(size.limit().unwrap_or(HEAD_MAX_BYTES)).unwrap_or(usize::MAX)
    };
    gateway::Limits {
        connections_per_ip_max: Some(settings.connections_per_ip).filter(|most| *most > 0),
        exchanges_per_worker_max: count(settings.requests_per_worker),
        overload_lag: some(settings.overload_lag),
        has_retry_budget: settings.retry_budget,
        http2_streams_max: settings.http2_max_concurrent_streams.max(1),
        http2_resets_per_s_max: count(settings.http2_max_reset_rate.into()),
        protects_connections: settings.protect_connections,
        protects_memory: settings.protect_memory,
        protects_worker_time: settings.protect_worker_time,
        first_byte_timeout: settings.client_first_byte_timeout,
        head_timeout: settings.client_header_timeout,
        head_max_bytes: head_max_bytes(settings.client_max_header_size),
        response_head_max_bytes: head_max_bytes(settings.upstream_max_header_size),
        body_pause_timeout: settings.client_body_timeout,
        body_deadline: some(settings.client_body_deadline),
        send_timeout: settings.client_send_timeout,
        drain_timeout: settings.drain_timeout,
        rate_min_bytes: settings.client_min_rate.limit().unwrap_or(0),
        rate_grace: settings.client_min_rate_grace,
        idle_timeout: settings.client_keepalive_timeout,
        requests_per_connection_max: settings.client_keepalive_requests,
        ..others.clone()
    }
}

/// The limit on the size of request and response headers if the settings set no limit. Some limit is needed, because
/// each connection may hold one head in memory.
const HEAD_MAX_BYTES: u64 = 1 << 20;

/// Returns the gateway's tracing options, or `None` if neither request nor balancer tracing is enabled.
fn tracing(settings: &Settings, spans: Option<Arc<dyn Spans>>) -> Option<gateway::Tracing> {
    let wanted = settings.tracing_instrumentations;
    (wanted.request || wanted.balancer).then(|| gateway::Tracing {
        request: wanted.request,
        balancer: wanted.balancer,
        sampling_rate: settings.tracing_sampling_rate.get(),
        spans,
    })
}

/// Builds the options of the Lua runtime. `configuration` holds the settings that Lua code can read, without secrets.
pub fn lua_options(settings: &Settings, configuration: Map<String, Value>, node: Node) -> troop_lua::Options {
    troop_lua::Options {
        untrusted_lua: settings.untrusted_lua,
        sandbox_requires: settings.untrusted_lua_sandbox_requires.clone(),
        sandbox_environment: settings.untrusted_lua_sandbox_environment.clone(),
        package_path: settings.lua_package_path.clone(),
        package_cpath: settings.lua_package_cpath.clone(),
        native_code: settings.lua_unsafe_native_code,
        configuration,
        trusted_ips: settings.trusted_ips.ranges.clone(),
        node,
        workers: workers(settings.workers).get(),
        limits: lua_limits(settings),
    }
}

fn lua_limits(settings: &Settings) -> troop_lua::Limits {
    // The VM counts its memory as a signed number.
    let memory_bytes = settings
        .lua_memory_limit
        .limit()
        .and_then(|bytes| isize::try_from(bytes).ok());
    troop_lua::Limits {
        cpu_time: Some(settings.lua_time_limit)
            .filter(|time| !time.is_zero())
            .unwrap_or(Duration::MAX),
        memory_bytes: memory_bytes.unwrap_or(isize::MAX).unsigned_abs(),
        ..troop_lua::Limits::default()
    }
}

pub fn workers(workers: settings::Workers) -> NonZeroUsize {
    match workers {
        settings::Workers::Auto => thread::available_parallelism().unwrap_or(NonZeroUsize::MIN),
        settings::Workers::Count(count) => count.into(),
    }
}

pub fn log_format(settings: &Settings) -> troop_telemetry::LogFormat {
    match settings.log_format {
        settings::LogFormat::Text => troop_telemetry::LogFormat::Text,
        settings::LogFormat::Json => troop_telemetry::LogFormat::Json,
    }
}

/// Builds the options of the Admin API. `hostname`, this machine's name, is added to the accepted `Host` names.
pub fn admin_options(settings: &Settings, hostname: &str) -> troop_admin::Options {
    let pages = settings.admin_gui_url.iter().map(settings::WebOrigin::host);
    let api = settings.admin_gui_api_url.iter().map(settings::ApiUrl::host);
    let body_size_max_bytes = settings.admin_client_max_body_size.limit().unwrap_or(u64::MAX);
    let limit_bytes = troop_stdx::memory::sizes().limit_bytes;
    troop_admin::Options {
        body_size_max_bytes,
        body_memory: Some(troop_admin::BodyMemory::new(limit_bytes, body_size_max_bytes)),
        server_header: settings.headers.server,
        latency_header: settings.headers.admin_latency,
        database: match settings.database {
            None => troop_admin::Database::ByLastWrite,
            Some(settings::Database::Off) => troop_admin::Database::Off,
            Some(settings::Database::Postgres) => troop_admin::Database::Postgres,
        },
        web_origins: settings
            .admin_gui_url
            .iter()
            .filter_map(|origin| origin.as_str().parse().ok())
            .collect(),
        web_hosts: pages.chain(api).chain([hostname]).map(str::to_owned).collect(),
        plugin_upload: settings.accepts_plugin_code(),
        status_drain: settings.status_drain,
        // The console's listeners count too, because the console gives the same access as the Admin API.
        tokens_everywhere: settings
            .admin_listen
            .iter()
            .chain(&settings.admin_gui_listen)
            .all(|listen| settings.needs_admin_token(listen)),
        audit_log: settings.audit_log.then(|| {
            let size = settings.audit_log_size.limit().unwrap_or(u64::MAX);
            troop_admin::AuditLog::new(settings.data_dir.join("audit"), size)
        }),
        ..troop_admin::Options::default()
    }
}
