//! Plugins that call a function of a cloud provider in place of a service.

pub mod aws_lambda;
pub mod azure_functions;
mod keepalive;
