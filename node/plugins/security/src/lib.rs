//! Plugins that protect services without authenticating the client.

pub mod acme;
pub mod bot_detection;
pub mod cors;
pub mod country_restriction;
#[cfg(test)]
mod file_schema_tests;
pub mod ip_restriction;
pub mod oas_validation;
pub mod request_validator;
pub mod standard_webhooks;
