//! Failpoints that let tests crash the process between two writes, or block the state machine.
//!
//! Failpoints are only compiled into builds with debug assertions. They have no effect unless a
//! test arms them through the `fail` crate or an environment variable.

/// The environment variable that selects the failpoint to arm in a child process.
#[cfg(debug_assertions)]
const VARIABLE: &str = "LLM_CONFIG_TEST_CRASH_AT";

/// Aborts the process if a test has armed `name`.
#[inline]
pub(crate) fn crash_point(name: &str) {
    #[cfg(debug_assertions)]
    if fail::eval(name, |_| ()).is_some() || armed() == Some(name) {
        std::process::abort();
    }
    #[cfg(not(debug_assertions))]
    let _ = name;
}

/// Blocks while the file in `LLM_CONFIG_TEST_APPLY_GATE` exists, like a deadlock in the state machine.
#[inline]
pub(crate) fn apply_gate() {
    #[cfg(debug_assertions)]
    {
        use std::{env, path::PathBuf, sync::LazyLock, thread, time::Duration};
        static GATE: LazyLock<Option<PathBuf>> =
            LazyLock::new(|| env::var_os("LLM_CONFIG_TEST_APPLY_GATE").map(PathBuf::from));
        while GATE.as_ref().is_some_and(|file| file.exists()) {
            thread::sleep(Duration::from_millis(20));
        }
    }
}

#[cfg(debug_assertions)]
fn armed() -> Option<&'static str> {
    static ARMED: std::sync::OnceLock<Option<String>> = std::sync::OnceLock::new();
    ARMED.get_or_init(|| std::env::var(VARIABLE).ok()).as_deref()
}
