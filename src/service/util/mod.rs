//! Miscellaneous helpers.

pub(crate) mod byte_lru;
pub(crate) mod clock;
pub mod single_flight;
pub mod ticks;
