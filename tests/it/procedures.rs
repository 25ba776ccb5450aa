//! Runs the manual's procedures for a bad day with the commands of their pages.
//!
//! A procedure starts from a cluster that has everything which troop stores, and ends by comparing all of it. If a
//! procedure loses something on purpose, the test names the loss and checks that the command has announced it.

mod losses;
mod page;
mod recoveries;
mod rotations;
mod stored;
mod upgrades;
