//! The scenarios of the simulation. A scenario and a seed make a case.

pub mod configuration;
pub mod counting;
pub mod crash_points;
pub mod fan_out;
pub mod long_life;
pub mod random_faults;
pub mod transfers;
pub mod wrong_clocks;
