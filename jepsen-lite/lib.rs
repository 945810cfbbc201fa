//! Operation histories recorded during fault injection tests, and the checkers that verify them.

pub mod check;
pub mod history;
pub mod judge;
pub mod liveness;
pub mod shrink;
pub mod timeline;
