//! Miscellaneous helpers.

pub mod private_file;
pub mod ticks;
