//! Simulation-only state: an injected checkpoint bug, the set of open databases, and key counts.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

/// The number of keys written to all databases.
pub static KEYS_WRITTEN: AtomicU64 = AtomicU64::new(0);
/// The number of keys looked up in all databases.
pub static KEYS_READ: AtomicU64 = AtomicU64::new(0);

#[derive(Default)]
struct World {
    checkpoints_corrupt: bool,
    open: BTreeSet<PathBuf>,
}

static WORLD: LazyLock<Mutex<World>> = LazyLock::new(Mutex::default);

fn world() -> MutexGuard<'static, World> {
    WORLD.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Injects a bug into all databases that drops one value from every checkpoint.
pub fn corrupt_checkpoints() {
    world().checkpoints_corrupt = true;
}

pub(crate) fn checkpoints_corrupt() -> bool {
    world().checkpoints_corrupt
}

/// Marks a database as open. Returns false if it was already open.
pub(crate) fn open(path: &Path) -> bool {
    world().open.insert(path.to_owned())
}

pub(crate) fn close(path: &Path) {
    world().open.remove(path);
}
