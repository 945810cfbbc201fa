//! Remembers the applications that this node has recently locked out.
//!
//! Such an application can't report its status, but it keeps serving its old values, including keys
//! that are about to be revoked. Only tokens from the cluster or a trusted issuer are recorded, and only
//! for the namespaces that they could read. This table is separate from the client reports, so a
//! rejected token can't affect a rollout.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use llm_config_domain::{Action, Address, Environment, Namespace, Permissions};
use llm_config_proto::v1::LockedOutClient;
use parking_lot::Mutex;

use super::application::Description;
use super::former::LockoutReason;
use super::{Access, Application, Caller, FormerAccess};
use crate::util::ticks::milliseconds;

/// A locked-out SDK retries at least once a minute, so it stays listed even if a request is lost.
const RETENTION: Duration = Duration::from_secs(120);
const TOKENS_MAX: usize = 1_000;
/// Each token has its own limit, so that a leaked token can't push out the others.
const TOKEN_CLIENTS_MAX: usize = 32;

#[derive(Default)]
pub(crate) struct Lockouts(Mutex<Table>);

#[derive(Default)]
struct Table {
    /// Keyed by token ID.
    tokens: HashMap<String, RejectedToken>,
    /// The last time that the table lost requests, because the node restarted or the table was full.
    incomplete_at: Option<Instant>,
}

struct RejectedToken {
    former: FormerAccess,
    clients: BTreeMap<ClientKey, Client>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum ClientKey {
    Id(String),
    /// All clients at this address that don't describe themselves.
    Address(Option<IpAddr>),
    /// All clients beyond the limit.
    Others,
}

/// What revealed that a client may be locked out.
#[derive(Clone, Copy)]
pub(crate) enum LockoutSign {
    RejectedRequest,
    /// This also happens to a client that has switched to a new token since it opened the watch.
    EndedWatch,
}

struct Client {
    /// Without a description, the client may use anything that its token could read.
    description: Option<Description>,
    address: Option<IpAddr>,
    since: Instant,
    rejected_at: Instant,
}

impl Client {
    /// Returns whether the client used to receive changes from this namespace and environment. `None`
    /// matches everything.
    fn has(
        &self,
        former: &Permissions,
        namespace: Option<&Namespace>,
        environment: Option<Environment>,
    ) -> bool {
        let Some(Description { scope, .. }) = &self.description else {
            return match (namespace, environment) {
                (Some(namespace), Some(environment)) => {
                    former.allow(Action::Read, namespace, environment)
                }
                (Some(namespace), None) => former.allow_in_some(Action::Read, namespace),
                (None, _) => former.allow_anywhere(Action::Read, environment),
            };
        };
        let could_read =
            |namespace: &Namespace| former.allow(Action::Read, namespace, scope.environment());
        let had_access = match namespace {
            Some(namespace) => could_read(namespace),
            None => scope.namespaces().any(could_read),
        };
        had_access && scope.has(namespace, environment)
    }
}

impl Access {
    pub(crate) fn lockouts(&self) -> &Lockouts {
        &self.inner.lockouts
    }

    /// Records that an authenticated application isn't allowed to read `denied`, or anything at all.
    pub(crate) fn note_denied_read(
        &self,
        caller: &Caller,
        denied: Option<&Address>,
        sign: LockoutSign,
        now_ms: u64,
    ) {
        let Some(application) = &caller.application else { return };
        let Some(former) = self.former_access_of(caller, now_ms) else { return };
        // A workload replaces its JWT routinely.
        if caller.claims().is_some() && former.reason == LockoutReason::Expired {
            return;
        }
        let has_lost_access = caller.rights.first_missing(&former.permissions).is_some()
            && denied
                .is_none_or(|at| former.permissions.allow_in_some(Action::Read, &at.namespace));
        // Any other request could come from a user who mistyped a namespace, or from a client that
        // is about to switch to a new token.
        if has_lost_access || application.description().is_some() {
            self.lockouts().record(former, application, caller.source, sign, Instant::now());
        }
    }
}

impl Lockouts {
    /// Records a rejected request, unless its token never had access to the application's values.
    pub(crate) fn record(
        &self,
        former: FormerAccess,
        application: &Application,
        address: Option<IpAddr>,
        sign: LockoutSign,
        now: Instant,
    ) {
        let description = application.description();
        let mut client = Client { description, address, since: now, rejected_at: now };
        if !client.has(&former.permissions, None, None) {
            return;
        }
        let mut table = self.0.lock();
        let known = table.tokens.remove(&former.token_id);
        if table.tokens.len() >= TOKENS_MAX {
            table.incomplete_at = Some(now);
            return;
        }
        let mut clients = known.map(|token| token.clients).unwrap_or_default();
        let mut key = match &client.description {
            Some(description) => ClientKey::Id(description.id.clone()),
            None => ClientKey::Address(address),
        };
        if clients.len() >= TOKEN_CLIENTS_MAX && !clients.contains_key(&key) {
            // The overflow item has no ID, so a report with a new token couldn't clear it. A client
            // that really is locked out is recorded when it retries.
            if matches!(sign, LockoutSign::EndedWatch) {
                table.tokens.insert(former.token_id.clone(), RejectedToken { former, clients });
                return;
            }
            key = ClientKey::Others;
            client.description = None;
        }
        if let Some(before) = clients.get(&key) {
            client.since = before.since;
        }
        clients.insert(key, client);
        table.tokens.insert(former.token_id.clone(), RejectedToken { former, clients });
    }

    /// Forgets a client that has reported again, possibly with a new token.
    pub(crate) fn recovered(&self, id: &str) {
        let key = ClientKey::Id(id.to_owned());
        for token in self.0.lock().tokens.values_mut() {
            token.clients.remove(&key);
        }
    }

    pub(crate) fn restarted(&self, now: Instant) {
        self.0.lock().incomplete_at = Some(now);
    }

    /// Returns how far back the table is complete.
    pub(crate) fn window(&self, now: Instant) -> Duration {
        self.0.lock().incomplete_at.map_or(RETENTION, |at| RETENTION.min(now - at))
    }

    /// Drops the clients that have stopped trying, and lists the others that match the filter.
    pub(crate) fn list(
        &self,
        now: Instant,
        namespace: Option<&Namespace>,
        environment: Option<Environment>,
    ) -> Vec<LockedOutClient> {
        let mut table = self.0.lock();
        table.tokens.retain(|_, token| {
            token.clients.retain(|_, client| now < client.rejected_at + RETENTION);
            !token.clients.is_empty()
        });
        let mut items = Vec::new();
        for RejectedToken { former, clients } in table.tokens.values() {
            for client in clients.values() {
                if !client.has(&former.permissions, namespace, environment) {
                    continue;
                }
                let mut item = LockedOutClient {
                    namespace: namespace.map(Namespace::to_string).unwrap_or_default(),
                    environment: environment.map(|at| at.to_string()).unwrap_or_default(),
                    principal: former.token_name.clone(),
                    token_id: former.token_id.clone(),
                    reason: former.reason.as_str().to_owned(),
                    address: client.address.map(|address| address.to_string()).unwrap_or_default(),
                    state_ms: milliseconds(now - client.since),
                    silent_ms: milliseconds(now - client.rejected_at),
                    ..Default::default()
                };
                if let Some(description) = &client.description {
                    item.id.clone_from(&description.id);
                    item.name.clone_from(&description.name);
                    item.namespace.clone_from(&description.namespace);
                    item.environment = description.scope.environment().to_string();
                }
                items.push(item);
            }
        }
        items
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn record(lockouts: &Lockouts, token: &str, id: usize, namespace: &str, now: Instant) {
        let former = FormerAccess {
            token_id: token.into(),
            token_name: token.into(),
            reason: LockoutReason::Revoked,
            permissions: Permissions::clone(&Caller::anyone().rights),
        };
        let mut headers = http::HeaderMap::new();
        let header = format!("id={id}&name=web&namespace={namespace}&env=production");
        headers.insert("x-config-client", header.parse().unwrap());
        let application = Application::of(&headers, "/").unwrap();
        lockouts.record(former, &application, None, LockoutSign::RejectedRequest, now);
    }

    #[test]
    fn client_is_listed_until_it_stops_trying() {
        let lockouts = Lockouts::default();
        let start = Instant::now();
        record(&lockouts, "a", 1, "shop", start);
        record(&lockouts, "a", 1, "shop", start + 60 * SECOND);
        let listed = lockouts.list(start + 179 * SECOND, None, None);
        assert_eq!((listed[0].state_ms, listed[0].silent_ms), (179_000, 119_000));
        assert_eq!(lockouts.list(start + 180 * SECOND, None, None), []);
        assert!(lockouts.0.lock().tokens.is_empty());
    }

    #[test]
    fn flood_hides_neither_other_tokens_nor_other_namespaces() {
        let lockouts = Lockouts::default();
        let now = Instant::now();
        record(&lockouts, "other", 0, "billing", now);
        for id in 0..1_000 {
            record(&lockouts, "leaked", id, "shop", now);
        }
        record(&lockouts, "leaked", 1_000, "billing", now);
        assert_eq!(lockouts.list(now, None, None).len(), TOKEN_CLIENTS_MAX + 2);
        assert_eq!(lockouts.list(now, Some(&Namespace::parse("billing").unwrap()), None).len(), 2);
        assert_eq!(lockouts.window(now), RETENTION);
    }

    #[test]
    fn full_table_is_incomplete() {
        let lockouts = Lockouts::default();
        let now = Instant::now();
        for token in 0..=TOKENS_MAX {
            record(&lockouts, &token.to_string(), 1, "shop", now);
        }
        assert_eq!(lockouts.list(now, None, None).len(), TOKENS_MAX);
        assert_eq!(lockouts.window(now + SECOND), SECOND);
    }
}
