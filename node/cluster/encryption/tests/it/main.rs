//! The encrypted store over one in memory: with the catalog of the gateway, and single rows.

mod node;
mod overtaken;
mod phases;
mod secrecy;
