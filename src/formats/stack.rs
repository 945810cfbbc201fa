//! Runs the recursive parsers on their own stack, because a node's threads only have 2 MiB.

use std::thread;

use anyhow::anyhow;

/// The TOML parser allows 80 nested inline tables, and 80 parts in the dotted key of each. Dropping the
/// resulting 6,400 levels is recursive. The YAML parser has fewer levels, but much larger frames.
const STACK_BYTES: usize = 32 << 20;

pub(crate) fn run<T: Send>(parse: impl FnOnce() -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
    thread::scope(|scope| {
        let parser = thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, parse)?;
        parser.join().map_err(|_| anyhow!("failed to parse the file"))?
    })
}
