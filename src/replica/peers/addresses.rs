//! Tracks members whose address has changed.
//!
//! Each node advertises its current address in every ping. Peers switch to that address when the
//! registered one stops responding. If the node at the new address has the same data directory, the
//! leader updates the membership (see `membership::resume_changes`). If a majority of members
//! change address at the same time, they cannot find each other to elect a leader, and the operator
//! has to pass the new addresses at startup.

use std::collections::BTreeMap;

use parking_lot::Mutex;

#[derive(Default)]
pub(crate) struct Addresses {
    /// This node's advertised address.
    pub(crate) own: String,
    /// Overrides for the registered addresses, either passed by the operator at startup or learned
    /// from pings.
    configured: Mutex<BTreeMap<u64, String>>,
    /// Addresses advertised by peers in their pings.
    claimed: Mutex<BTreeMap<u64, String>>,
    /// Addresses registered in the Raft membership.
    registered: Mutex<BTreeMap<u64, String>>,
}

impl Addresses {
    pub(crate) fn new(own: String, configured: BTreeMap<u64, String>) -> Self {
        Self { own, configured: Mutex::new(configured), ..Self::default() }
    }

    /// Returns the address to dial for a member that is registered at `registered_at`.
    pub(crate) fn of(&self, id: u64, registered_at: &str) -> String {
        self.configured.lock().get(&id).cloned().unwrap_or_else(|| registered_at.to_owned())
    }

    /// Sets or clears the address override for a member. Returns the previous override.
    pub(crate) fn set_override(&self, id: u64, address: Option<String>) -> Option<String> {
        let mut addresses = self.configured.lock();
        match address {
            Some(address) => addresses.insert(id, address),
            None => addresses.remove(&id),
        }
    }

    pub(crate) fn set_registered(&self, members: BTreeMap<u64, String>) {
        // Drop an override once the membership matches it, so that it cannot mask a later address
        // change.
        self.configured.lock().retain(|id, address| members.get(id) != Some(address));
        *self.registered.lock() = members;
    }

    /// Returns a member's address in the current membership.
    pub(crate) fn registered_address(&self, id: u64) -> Option<String> {
        self.registered.lock().get(&id).cloned()
    }

    /// Returns whether this node, which has the ID `own_id`, is registered at another address.
    pub(crate) fn has_moved(&self, own_id: u64) -> bool {
        self.registered.lock().get(&own_id).is_some_and(|address| *address != self.own)
    }

    /// Records the address advertised by a peer.
    pub(crate) fn claim(&self, id: u64, address: String) {
        if !address.is_empty() {
            self.claimed.lock().insert(id, address);
        }
    }

    /// Returns the addresses advertised by peers.
    pub(crate) fn claimed(&self) -> BTreeMap<u64, String> {
        self.claimed.lock().clone()
    }

    /// Returns the members whose advertised address differs from their registered address.
    pub(crate) fn moved(&self, members: &BTreeMap<u64, String>) -> BTreeMap<u64, String> {
        let mut addresses = self.claimed.lock();
        addresses.retain(|id, _| members.contains_key(id));
        let changes = addresses.iter().filter(|(id, address)| members.get(id) != Some(address));
        changes.map(|(id, address)| (*id, address.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn override_applies_until_membership_is_updated() {
        let addresses = Addresses::new("a:1".into(), BTreeMap::from([(2, "new:1".to_owned())]));
        addresses.set_registered([(2, "old:1".to_owned())].into());
        assert_eq!(addresses.of(2, "old:1"), "new:1");
        assert_eq!(addresses.of(3, "old:3"), "old:3");
        addresses.set_registered([(2, "new:1".to_owned())].into());
        assert_eq!(addresses.of(2, "newer:1"), "newer:1");
    }

    #[test]
    fn node_has_moved_until_its_new_address_is_registered() {
        let addresses = Addresses::new("new:1".into(), BTreeMap::new());
        assert!(!addresses.has_moved(1));
        addresses.set_registered([(1, "old:1".to_owned())].into());
        assert!(addresses.has_moved(1));
        addresses.set_registered([(1, "new:1".to_owned())].into());
        assert!(!addresses.has_moved(1));
    }

    #[test]
    fn detects_changed_addresses() {
        let addresses = Addresses::default();
        addresses.claim(2, "b:2".into());
        addresses.claim(3, "c:1".into());
        addresses.claim(3, String::new());
        addresses.claim(9, "stranger:1".into());
        let members = [(1, "a:1"), (2, "b:1"), (3, "c:1")].map(|(id, at)| (id, at.to_owned()));
        assert_eq!(addresses.moved(&members.into()), BTreeMap::from([(2, "b:2".to_owned())]));
    }
}
