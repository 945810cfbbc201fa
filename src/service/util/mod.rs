//! Miscellaneous helpers.

pub mod single_flight;
pub mod ticks;
