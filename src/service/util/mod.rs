//! Miscellaneous helpers.

pub(crate) mod byte_lru;
pub mod single_flight;
pub mod ticks;
