//! Checks that the cluster goes on, and that what nodes say about their health is true.
//!
//! A deadline runs only within one phase of the conditions, and only while the machine works. A promise that was kept
//! counts in spite of stalls. One that was missed only because of them is undecided, and neither passes nor fails.

pub mod complete;
pub mod evidence;
pub mod marker;
pub mod named;
pub mod ready;
pub mod writes;
