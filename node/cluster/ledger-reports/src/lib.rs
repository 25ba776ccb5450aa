//! Reads the reports of the Admin API from the ledger: usage, the last use of credentials, and a month of traffic.

pub mod pages;
mod query;
mod questions;
#[cfg(test)]
mod tests;

pub use questions::Reports;
