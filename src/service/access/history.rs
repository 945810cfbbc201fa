//! This node's indexed copy of the access history.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use llm_config_domain::access_history::{AccessEvent, Previous};
use llm_config_domain::limits::ACCESS_HISTORY_MAX;
use llm_config_domain::{Credential, Grant, Token};

pub(super) struct RevokedToken {
    pub(super) token: Token,
    pub(super) revoked_at_ms: u64,
}

struct RoleVersion {
    grants: Vec<Grant>,
    replaced_at_ms: u64,
}

/// Identifies what to remove from the indexes when an event is evicted.
enum Indexed {
    Token(Arc<RevokedToken>),
    Role(String),
}

#[derive(Default)]
pub(super) struct History {
    /// The sequence number of the last stored event that was copied.
    sequence: u64,
    /// The events and their times, oldest first.
    events: VecDeque<(u64, Indexed)>,
    by_id: HashMap<String, Arc<RevokedToken>>,
    by_credential: HashMap<Credential, Arc<RevokedToken>>,
    /// The earlier versions of each role, oldest first.
    roles: HashMap<String, VecDeque<RoleVersion>>,
}

impl History {
    pub(super) fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Adds the stored events that follow [`Self::sequence`].
    pub(super) fn copy(&mut self, stored: Vec<(u64, AccessEvent)>) {
        for (sequence, event) in stored {
            self.sequence = sequence;
            self.push(event);
        }
    }

    pub(super) fn push(&mut self, AccessEvent { time_ms, previous }: AccessEvent) {
        if self.events.len() == ACCESS_HISTORY_MAX {
            self.evict_oldest();
        }
        let indexed = match previous {
            Previous::Token(token) => {
                let revoked = Arc::new(RevokedToken { token: *token, revoked_at_ms: time_ms });
                self.by_id.insert(revoked.token.id.clone(), Arc::clone(&revoked));
                self.by_credential.insert(revoked.token.credential.clone(), Arc::clone(&revoked));
                Indexed::Token(revoked)
            }
            Previous::Role(role) => {
                let version = RoleVersion { grants: role.grants, replaced_at_ms: time_ms };
                self.roles.entry(role.name.clone()).or_default().push_back(version);
                Indexed::Role(role.name)
            }
        };
        self.events.push_back((time_ms, indexed));
    }

    fn evict_oldest(&mut self) {
        let Some((_, oldest)) = self.events.pop_front() else { return };
        match oldest {
            Indexed::Token(revoked) => {
                // A later event can have the same key, as when a certificate was bound again.
                let is_oldest = |latest: &Arc<RevokedToken>| Arc::ptr_eq(latest, &revoked);
                if self.by_id.get(&revoked.token.id).is_some_and(is_oldest) {
                    self.by_id.remove(&revoked.token.id);
                }
                if self.by_credential.get(&revoked.token.credential).is_some_and(is_oldest) {
                    self.by_credential.remove(&revoked.token.credential);
                }
            }
            Indexed::Role(name) => {
                let Some(versions) = self.roles.get_mut(&name) else { return };
                versions.pop_front();
                if versions.is_empty() {
                    self.roles.remove(&name);
                }
            }
        }
    }

    pub(super) fn by_id(&self, id: &str) -> Option<&RevokedToken> {
        self.by_id.get(id).map(Arc::as_ref)
    }

    pub(super) fn by_credential(&self, credential: &Credential) -> Option<&RevokedToken> {
        self.by_credential.get(credential).map(Arc::as_ref)
    }

    /// Returns the grants that a role had at `from_ms`, and those that it gained before `until_ms`.
    pub(super) fn grants_between(
        &self,
        role: &str,
        current: Vec<Grant>,
        from_ms: u64,
        until_ms: u64,
    ) -> Vec<Grant> {
        // A full history may have evicted a change, so it proves nothing about earlier times.
        let mut since_ms = match self.events.front() {
            Some((time_ms, _)) if self.events.len() == ACCESS_HISTORY_MAX => *time_ms,
            _ => 0,
        };
        let current = RoleVersion { grants: current, replaced_at_ms: u64::MAX };
        let mut grants = Vec::new();
        for version in self.roles.get(role).into_iter().flatten().chain([&current]) {
            let had_started = since_ms <= from_ms || since_ms < until_ms;
            if had_started && from_ms < version.replaced_at_ms {
                grants.extend_from_slice(&version.grants);
            }
            since_ms = version.replaced_at_ms;
        }
        grants
    }
}
