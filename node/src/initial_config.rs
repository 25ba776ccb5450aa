//! Configuration that is applied before the proxy listens: from a file, or from Kong's database.

pub mod declarative_config;
pub mod kong_database;
