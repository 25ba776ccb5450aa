//! Integration tests of the data plane over real sockets, in one binary so that it links once.
//!
//! `it/harness.rs` starts a gateway with a store in memory, `it/origin.rs` an HTTP/1.1 upstream.

#[path = "it/active_health_checks.rs"]
mod active_health_checks;
#[path = "it/address_filter.rs"]
mod address_filter;
#[path = "it/attempts.rs"]
mod attempts;
#[path = "it/backend_protection.rs"]
mod backend_protection;
#[path = "it/balancing.rs"]
mod balancing;
#[path = "it/balancing_algorithms.rs"]
mod balancing_algorithms;
#[path = "it/blamed_changes.rs"]
mod blamed_changes;
#[path = "it/bodies.rs"]
mod bodies;
#[path = "it/body_memory.rs"]
mod body_memory;
#[path = "it/certificates.rs"]
mod certificates;
#[path = "it/client_limits.rs"]
mod client_limits;
#[path = "it/closing.rs"]
mod closing;
#[path = "it/compression.rs"]
mod compression;
#[path = "it/content_types.rs"]
mod content_types;
#[path = "it/early_responses.rs"]
mod early_responses;
#[path = "it/echo.rs"]
mod echo;
#[path = "it/endpoints.rs"]
mod endpoints;
#[path = "it/example_plugin.rs"]
mod example_plugin;
#[path = "it/freed_places.rs"]
mod freed_places;
#[path = "it/grpc.rs"]
mod grpc;
#[path = "it/hanging_targets.rs"]
mod hanging_targets;
#[path = "it/harmless_protections.rs"]
mod harmless_protections;
#[path = "it/harness.rs"]
mod harness;
#[path = "it/honest_loads.rs"]
mod honest_loads;
#[path = "it/http1.rs"]
mod http1;
#[path = "it/http2.rs"]
mod http2;
#[path = "it/http2_flow_control.rs"]
mod http2_flow_control;
#[path = "it/http2_heads.rs"]
mod http2_heads;
#[path = "it/http2_targets.rs"]
mod http2_targets;
#[path = "it/http2_upstream_errors.rs"]
mod http2_upstream_errors;
#[path = "it/http3.rs"]
mod http3;
#[path = "it/http3_limits.rs"]
mod http3_limits;
#[path = "it/http3_validation.rs"]
mod http3_validation;
#[path = "it/ingress_nginx.rs"]
mod ingress_nginx;
#[path = "it/large_bodies.rs"]
mod large_bodies;
#[path = "it/lenient_responses.rs"]
mod lenient_responses;
#[path = "it/listeners.rs"]
mod listeners;
#[path = "it/listeners_tls.rs"]
mod listeners_tls;
#[path = "it/mirrors.rs"]
mod mirrors;
#[path = "it/never_indexed.rs"]
mod never_indexed;
#[path = "it/origin.rs"]
mod origin;
#[path = "it/passive_health_checks.rs"]
mod passive_health_checks;
#[path = "it/phased_plugin.rs"]
mod phased_plugin;
#[path = "it/plugin_bodies.rs"]
mod plugin_bodies;
#[path = "it/plugin_certificates.rs"]
mod plugin_certificates;
#[path = "it/plugin_destinations.rs"]
mod plugin_destinations;
#[path = "it/plugin_phases.rs"]
mod plugin_phases;
#[path = "it/plugins.rs"]
mod plugins;
#[path = "it/proxying.rs"]
mod proxying;
#[path = "it/public_addresses.rs"]
mod public_addresses;
#[path = "it/replaced_handlers.rs"]
mod replaced_handlers;
#[path = "it/request_validation.rs"]
mod request_validation;
#[path = "it/retries_and_errors.rs"]
mod retries_and_errors;
#[path = "it/rollouts.rs"]
mod rollouts;
#[path = "it/route_attempts.rs"]
mod route_attempts;
#[path = "it/route_filters.rs"]
mod route_filters;
#[path = "it/shares.rs"]
mod shares;
#[path = "it/shutdown.rs"]
mod shutdown;
#[path = "it/slow_clients.rs"]
mod slow_clients;
#[path = "it/slow_links.rs"]
mod slow_links;
#[path = "it/slow_plugins.rs"]
mod slow_plugins;
#[path = "it/slow_uploads.rs"]
mod slow_uploads;
#[path = "it/stored_plugins.rs"]
mod stored_plugins;
#[path = "it/stream_proxying.rs"]
mod stream_proxying;
#[path = "it/stream_sessions.rs"]
mod stream_sessions;
#[path = "it/stream_tls.rs"]
mod stream_tls;
#[path = "it/tls_client.rs"]
mod tls_client;
#[path = "it/trailers.rs"]
mod trailers;
#[path = "it/tried_requests.rs"]
mod tried_requests;
#[path = "it/unix_sockets.rs"]
mod unix_sockets;
#[path = "it/upstream_tls.rs"]
mod upstream_tls;
#[path = "it/vanished_backends.rs"]
mod vanished_backends;
#[path = "it/websockets.rs"]
mod websockets;
#[path = "it/weighted_backends.rs"]
mod weighted_backends;

use troop_test_kit::raw_client;
