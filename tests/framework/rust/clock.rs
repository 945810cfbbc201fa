//! Shifts the wall clock of a single node. The host's clock is not affected.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;

use crate::{Node, succeed};

const HOUR_NS: i64 = 3_600 * 1_000_000_000;

/// A node's wall clock, which is correct until the test shifts it.
#[derive(Debug)]
pub struct Clock {
    /// The memory page that the node shares with the test. It starts with the offset.
    page: PathBuf,
}

impl Clock {
    /// Controls the clock of `node` from its next start.
    pub fn of(node: &mut Node) -> Self {
        let library = node.data_dir.with_extension("so");
        let page = node.data_dir.with_extension("clock");
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/../jepsen-lite/lab/shim.c");
        let flags = ["-shared", "-fPIC", r#"-DORIGINAL_VALUE="a""#, r#"-DALTERED_VALUE="b""#];
        succeed(Command::new("cc").args(flags).args([source, "-o"]).arg(&library));
        fs::write(&page, [0; 4_096]).unwrap();
        node.env.push(("LD_PRELOAD", library.display().to_string()));
        node.env.push(("LCJL_SHIM", page.display().to_string()));
        Self { page }
    }

    pub fn set_days_ahead(&self, days: i64) {
        self.set_hours_ahead(days * 24);
    }

    /// A negative number sets the clock back.
    pub fn set_hours_ahead(&self, hours: i64) {
        let mut page = File::options().write(true).open(&self.page).unwrap();
        page.write_all(&(hours * HOUR_NS).to_ne_bytes()).unwrap();
    }
}
