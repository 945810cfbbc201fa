//! Collects the reasons why this node would not survive a restart.
//!
//! A running node works from open files, open connections and keys in memory. Without this check,
//! an operator would find out about a deleted file or a new firewall rule from the next restart.

use std::collections::BTreeSet;

use crate::Service;

impl Service {
    /// Records the result of the periodic file check `name`.
    pub fn set_restart_problem(&self, name: &'static str, problem: Option<String>) {
        self.inner.restart_problems.lock().insert(name, problem);
    }

    /// Describes what the next start would be missing. This method does no I/O.
    pub fn restart_problems(&self) -> Vec<String> {
        let mut problems: Vec<_> =
            self.inner.restart_problems.lock().values().flatten().cloned().collect();
        let links = self.replica().link_problems();
        let peers = links.into_iter().chain(self.replica().dns_problems());
        problems.extend(peers.map(|(id, problem)| format!("node {id} at {problem}")));
        // Two checks can report the same unreadable file.
        let mut seen = BTreeSet::new();
        problems.retain(|problem| seen.insert(problem.clone()));
        problems
    }
}
