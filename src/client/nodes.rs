//! Tracks known nodes: the configured endpoints, plus addresses learned from the cluster.
//! Unresponsive nodes are avoided with exponential backoff. A learned address only serves reads
//! after the node has confirmed its identity.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use llm_config_values::scheme::Scheme;
use rand::seq::IteratorRandom as _;
use tonic::transport::{Channel, Endpoint, Uri};

use crate::connections::{ConnectionSettings, Connections};
use crate::error::Error;
use crate::options::Options;
use crate::tls::TlsOptions;

/// Maximum number of learned addresses.
pub(crate) const LEARNED_MAX: usize = 16;
const ADDRESS_BYTES_MAX: usize = 512;
const SUSPECT_FIRST: Duration = Duration::from_millis(500);
const SUSPECT_MAX: Duration = Duration::from_secs(30);
/// Long enough to cover the reads that follow a watch failover.
const FAILOVER_BACKOFF: Duration = Duration::from_secs(5);

/// The node selected for an attempt.
#[derive(Debug, Clone)]
pub(crate) struct Picked {
    pub(crate) address: Arc<str>,
    pub(crate) channel: Channel,
    pub(crate) is_plaintext: bool,
}

/// A cluster member as reported by a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) id: u64,
    pub(crate) address: String,
    /// False for learners, which may lag far behind and aren't used for reads.
    pub(crate) votes: bool,
}

#[derive(Debug)]
struct Node {
    address: Arc<str>,
    connections: Connections,
    learned: bool,
    /// The node ID, once confirmed.
    id: Option<u64>,
    /// Whether reads are routed to this node.
    serves: bool,
    failures: u32,
    suspect_until: Option<Instant>,
}

impl Node {
    fn new(address: &str, endpoint: Endpoint, learned: bool) -> Self {
        Self {
            address: address.into(),
            connections: Connections::new(endpoint),
            learned,
            id: None,
            serves: !learned,
            failures: 0,
            suspect_until: None,
        }
    }

    fn suspect(&self, now: Instant) -> bool {
        self.suspect_until.is_some_and(|until| now < until)
    }

    fn pick(&mut self) -> Picked {
        let is_plaintext = self.connections.is_plaintext();
        Picked { address: self.address.clone(), channel: self.connections.channel(), is_plaintext }
    }
}

#[derive(Debug)]
struct State {
    nodes: Vec<Node>,
    leader: Option<Arc<str>>,
    cursor: usize,
    /// Voter addresses by node ID.
    members: BTreeMap<u64, String>,
    settings: ConnectionSettings,
}

#[derive(Debug)]
pub(crate) struct Nodes {
    state: Mutex<State>,
}

impl Nodes {
    pub(crate) fn new<E: AsRef<str>>(
        endpoints: impl IntoIterator<Item = E>,
        options: &Options,
    ) -> Result<Self, Error> {
        let endpoints = endpoints
            .into_iter()
            .map(|endpoint| parse(endpoint.as_ref()))
            .collect::<Result<Vec<_>, _>>()?;
        let settings = ConnectionSettings::new(choose_tls(&endpoints, options)?, options)?;
        let mut nodes: Vec<Node> = Vec::new();
        for Parsed { address, .. } in endpoints {
            if nodes.iter().all(|node| *node.address != *address) {
                nodes.push(Node::new(&address, settings.endpoint(&address)?, false));
            }
        }
        if nodes.is_empty() {
            return Err(Error::InvalidEndpoint {
                endpoint: String::new(),
                reason: "at least one endpoint is required, such as 127.0.0.1:50051".to_owned(),
            });
        }
        Ok(Self {
            // Start at a random node to spread load across clients with the same endpoints.
            state: Mutex::new(State {
                cursor: rand::random_range(0..nodes.len()),
                nodes,
                leader: None,
                members: BTreeMap::new(),
                settings,
            }),
        })
    }

    /// Picks a node. Returns the leader if it is preferred and available. Otherwise, tries the next
    /// read node in round-robin order, then any available node, then the node whose backoff expires
    /// first.
    pub(crate) fn pick(&self, prefer_leader: bool) -> Option<Picked> {
        let now = Instant::now();
        let mut state = self.lock();
        state.reload_certificates();
        if prefer_leader && let Some(leader) = state.available_leader(now) {
            return Some(leader.pick());
        }
        let count = state.nodes.len();
        let first = (state.cursor + 1) % count.max(1);
        state.cursor = first;
        let rank = |(index, node): &(usize, &mut Node)| {
            let suspect_until = node.suspect_until.filter(|_| node.suspect(now));
            (suspect_until, !node.serves, (index + count - first) % count)
        };
        state.nodes.iter_mut().enumerate().min_by_key(rank).map(|(_, node)| node.pick())
    }

    /// Picks the node at `address`, unless it is unknown or has just failed.
    pub(crate) fn pick_at(&self, address: &str) -> Option<Picked> {
        let now = Instant::now();
        self.lock().node(address).filter(|node| !node.suspect(now)).map(Node::pick)
    }

    /// Picks a random healthy node that isn't in `excluded`.
    pub(crate) fn pick_other(&self, excluded: &[Arc<str>]) -> Option<Picked> {
        let now = Instant::now();
        let is_usable = |node: &&mut Node| {
            node.serves && !node.suspect(now) && !excluded.contains(&node.address)
        };
        self.lock().nodes.iter_mut().filter(is_usable).choose(&mut rand::rng()).map(Node::pick)
    }

    /// Picks a node without advancing the round-robin cursor. Returns `preferred` if it is known, and
    /// otherwise a random healthy node, avoiding `failed`.
    pub(crate) fn pick_out_of_band(
        &self,
        preferred: Option<&str>,
        failed: Option<&str>,
    ) -> Option<Picked> {
        let now = Instant::now();
        let mut state = self.lock();
        state.reload_certificates();
        let rank = |node: &&mut Node| {
            let address = Some(&*node.address);
            (
                address != preferred,
                address == failed,
                node.suspect(now),
                !node.serves,
                rand::random::<u32>(),
            )
        };
        state.nodes.iter_mut().min_by_key(rank).map(Node::pick)
    }

    pub(crate) fn addresses(&self) -> Vec<Arc<str>> {
        self.lock().nodes.iter().map(|node| Arc::clone(&node.address)).collect()
    }

    pub(crate) fn count(&self) -> usize {
        self.lock().nodes.len()
    }

    /// Returns whether the latest attempt on every node has failed.
    pub(crate) fn are_all_failing(&self) -> bool {
        self.lock().nodes.iter().all(|node| node.failures > 0)
    }

    pub(crate) fn mark_healthy(&self, address: &str) {
        if let Some(node) = self.lock().node(address)
            && node.failures > 0
        {
            node.failures = 0;
            node.suspect_until = None;
        }
    }

    /// Marks a node as unresponsive and backs off from it.
    pub(crate) fn mark_unresponsive(&self, address: &str) {
        let mut state = self.lock();
        if let Some(node) = state.node(address) {
            let backoff = SUSPECT_FIRST.saturating_mul(1 << node.failures.min(16)).min(SUSPECT_MAX);
            node.failures = node.failures.saturating_add(1);
            node.suspect_until = Some(Instant::now() + backoff);
            tracing::debug!(node = %address, failures = node.failures, "backing off from failed node");
        }
        state.forget_leader(address);
    }

    /// Extends a node's backoff after a successful failover to another node.
    pub(crate) fn failed_over(&self, address: &str) {
        if let Some(node) = self.lock().node(address) {
            node.suspect_until = node.suspect_until.max(Some(Instant::now() + FAILOVER_BACKOFF));
        }
    }

    /// Drops the current connection, so that a load balancer can route the next one to a different
    /// node.
    pub(crate) fn reconnect(&self, address: &str) {
        if let Some(node) = self.lock().node(address) {
            node.connections.reset();
        }
    }

    pub(crate) fn mark_not_leader(&self, address: &str) {
        self.lock().forget_leader(address);
    }

    /// Records the leader's address. Invalid addresses are ignored.
    pub(crate) fn learn_leader(&self, address: &str) {
        let mut state = self.lock();
        if state.leader.as_deref() == Some(address) {
            return;
        }
        if address.len() > ADDRESS_BYTES_MAX {
            return;
        }
        let Ok(Parsed { scheme: None, address }) = parse(address) else { return };
        if state.node(&address).is_none() {
            let Ok(endpoint) = state.settings.endpoint(&address) else { return };
            state.make_room();
            state.nodes.push(Node::new(&address, endpoint, true));
        }
        tracing::info!(leader = %address, "leader changed");
        state.leader = Some(address.into());
    }

    /// Updates the member list and returns the nodes whose identity still needs to be verified.
    /// Learned addresses that are not in the list are dropped, except for the leader's.
    pub(crate) fn learn_members(&self, members: &[Member]) -> Vec<Picked> {
        let usable = |member: &&Member| member.votes && member.id != 0;
        let members: BTreeMap<u64, String> = members
            .iter()
            .filter(usable)
            .filter(|member| member.address.len() <= ADDRESS_BYTES_MAX)
            .filter_map(|member| match parse(&member.address) {
                Ok(Parsed { scheme: None, address }) => Some((member.id, address)),
                _ => None,
            })
            .take(LEARNED_MAX)
            .collect();
        if members.is_empty() {
            return Vec::new();
        }
        let now = Instant::now();
        let mut state = self.lock();
        let leader = state.leader.clone();
        state.nodes.retain(|node| {
            let keep = !node.learned
                || leader.as_deref() == Some(&*node.address)
                || members.values().any(|address| **address == *node.address);
            if !keep {
                tracing::info!(node = %node.address, "node is no longer a member");
            }
            keep
        });
        for (id, address) in &members {
            let is_known = state.nodes.iter().any(|node| {
                *node.address == **address
                    || (!node.learned && node.id == Some(*id) && node.failures == 0)
            });
            if is_known {
                continue;
            }
            if let Ok(endpoint) = state.settings.endpoint(address) {
                state.make_room();
                state.nodes.push(Node::new(address, endpoint, true));
            }
        }
        state.members = members;
        let State { nodes, members, .. } = &mut *state;
        let is_unverified = |node: &&mut Node| node.id.is_none_or(|id| !members.contains_key(&id));
        nodes
            .iter_mut()
            .filter(is_unverified)
            .filter_map(|node| {
                if node.id.take().is_some() {
                    // This member was removed.
                    node.serves = false;
                }
                (!node.suspect(now)).then(|| node.pick())
            })
            .collect()
    }

    /// Records the ID that a node reported for itself.
    pub(crate) fn confirm_member(&self, address: &str, id: u64) {
        let mut state = self.lock();
        let expected = state.members.get(&id).cloned();
        let is_duplicate = state
            .nodes
            .iter()
            .any(|node| !node.learned && *node.address != *address && node.id == Some(id));
        let Some(node) = state.node(address) else { return };
        node.id = Some(id);
        let was_serving = node.serves;
        // Only use a learned address if it matches the member list and the member isn't already
        // reachable through a configured endpoint.
        node.serves = match expected {
            Some(_) if !node.learned => true,
            Some(expected) => expected == address && !is_duplicate,
            None => false,
        };
        if node.serves != was_serving {
            let reads = node.serves;
            tracing::info!(node = %address, id, reads, "confirmed node ID");
        }
        if !node.learned && node.serves {
            // Don't send twice as many reads to a member that has two addresses.
            for other in &mut state.nodes {
                if other.learned && other.id == Some(id) {
                    other.serves = false;
                }
            }
        }
    }

    /// Stops reading from a node that belongs to a different cluster.
    pub(crate) fn mark_foreign(&self, address: &str) {
        let mut state = self.lock();
        state.nodes.retain(|node| !node.learned || *node.address != *address);
        if let Some(node) = state.node(address) {
            node.serves = false;
        }
        state.forget_leader(address);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // Nothing panics while holding the lock, so poisoning can be ignored.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Resets all connections if the certificate files have changed. Open streams are not affected.
    fn reload_certificates(&mut self) {
        if !self.settings.has_new_certificates() {
            return;
        }
        for node in &mut self.nodes {
            if let Ok(endpoint) = self.settings.endpoint(&node.address) {
                node.connections = Connections::new(endpoint);
            }
        }
    }

    fn node(&mut self, address: &str) -> Option<&mut Node> {
        self.nodes.iter_mut().find(|node| *node.address == *address)
    }

    fn available_leader(&mut self, now: Instant) -> Option<&mut Node> {
        let leader = self.leader.as_deref()?;
        self.nodes.iter_mut().find(|node| *node.address == *leader && !node.suspect(now))
    }

    fn forget_leader(&mut self, address: &str) {
        if self.leader.as_deref() == Some(address) {
            self.leader = None;
        }
    }

    /// Evicts the oldest learned address if the limit has been reached.
    fn make_room(&mut self) {
        if self.nodes.iter().filter(|node| node.learned).count() >= LEARNED_MAX
            && let Some(oldest) = self
                .nodes
                .iter()
                .position(|node| node.learned && !node.serves)
                .or_else(|| self.nodes.iter().position(|node| node.learned))
        {
            self.nodes.remove(oldest);
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Parsed {
    scheme: Option<Scheme>,
    /// `host:port`.
    pub(crate) address: String,
}

/// Parses `HOST:PORT`, with an optional `http://` or `https://` prefix. With a prefix, the port
/// defaults to 80 or 443.
pub(crate) fn parse(endpoint: &str) -> Result<Parsed, Error> {
    let invalid = |reason: &str| Error::InvalidEndpoint {
        endpoint: endpoint.to_owned(),
        reason: reason.to_owned(),
    };
    let (scheme, rest) = Scheme::split(endpoint);
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    let uri: Uri = format!("http://{rest}/")
        .parse()
        .map_err(|_| invalid("expected HOST:PORT, such as 127.0.0.1:50051"))?;
    // Compare with the input, because the parser silently drops fragments.
    let whole = uri.authority().is_some_and(|authority| authority.as_str() == rest);
    if !whole || uri.path() != "/" || uri.query().is_some() || rest.contains('@') {
        return Err(invalid("expected HOST:PORT with no path, query, fragment or username"));
    }
    if uri.host().is_none_or(str::is_empty) {
        return Err(invalid("missing host; expected HOST:PORT, such as 127.0.0.1:50051"));
    }
    if scheme.is_some() && uri.host() == Some(rest) {
        let port = if scheme == Some(Scheme::Https) { 443 } else { 80 };
        return Ok(Parsed { scheme, ..parse(&format!("{rest}:{port}"))? });
    }
    if uri.port_u16().is_none_or(|port| port == 0) {
        return Err(invalid("missing port; expected HOST:PORT, such as 127.0.0.1:50051"));
    }
    Ok(Parsed { scheme, address: rest.to_owned() })
}

/// Determines the TLS options. Mixing TLS and plaintext endpoints is an error.
fn choose_tls(endpoints: &[Parsed], options: &Options) -> Result<Option<TlsOptions>, Error> {
    let listed = endpoints.iter().map(|endpoint| endpoint.scheme);
    let secure = Scheme::implied(listed, options.tls.is_some()) == Scheme::Https;
    match endpoints.iter().find(|endpoint| endpoint.scheme == Some(Scheme::Http)) {
        Some(plain) if secure => {
            let reason = if options.tls.is_some() {
                "cannot use http:// when a CA or another TLS option is set; use https://, or remove \
                 the TLS options, which can come from LLM_CONFIG_TLS_CA, LLM_CONFIG_TLS_CERT or \
                 the CLI's context"
            } else {
                "cannot use http:// when another endpoint uses TLS; use https:// for all endpoints"
            };
            Err(Error::InvalidEndpoint {
                endpoint: format!("http://{}", plain.address),
                reason: reason.to_owned(),
            })
        }
        _ if secure => Ok(Some(options.tls.clone().unwrap_or_default())),
        _ => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(endpoints: &[&str]) -> Nodes {
        Nodes::new(endpoints, &Options::default()).unwrap()
    }

    fn picked(nodes: &Nodes, prefer_leader: bool) -> String {
        nodes.pick(prefer_leader).unwrap().address.to_string()
    }

    #[test]
    fn parses_endpoints() {
        for good in [
            "127.0.0.1:1",
            "http://node-1:50051",
            "http://node-1:50051/",
            "https://node-1:50051/",
            "[::1]:80",
        ] {
            assert!(parse(good).is_ok(), "{good}");
        }
        for bad in [
            "",
            "node",
            "http://node:",
            "https://node:99999",
            "ftp://node:1",
            "node:x",
            "node:1/path",
            "node:1#part",
            "node:1#part/",
            "a@node:1",
            ":5",
            "node:0",
        ] {
            assert!(parse(bad).is_err(), "{bad}");
        }
        assert_eq!(parse("https://node/").unwrap(), parse("https://node:443").unwrap());
        assert_eq!(parse("http://[::1]").unwrap().address, "[::1]:80");
        assert_eq!(parse("http://n:1/").unwrap().address, parse("n:1").unwrap().address);
    }

    #[test]
    fn rejects_mixed_tls_and_plaintext() {
        let has_tls = |endpoints: &[&str], options: &Options| {
            let addresses: Vec<_> = endpoints.iter().map(|text| parse(text).unwrap()).collect();
            choose_tls(&addresses, options).map(|tls| tls.is_some())
        };
        let (plain, tls) = (Options::default(), Options::default().tls(TlsOptions::default()));
        assert!(!has_tls(&["http://a:1", "b:1"], &plain).unwrap());
        assert!(has_tls(&["https://a:1", "b:1"], &plain).unwrap());
        assert!(has_tls(&["a:1"], &tls).unwrap());
        for (endpoints, options) in
            [(&["https://a:1", "http://b:1"][..], &plain), (&["http://b:1"][..], &tls)]
        {
            let error = has_tls(endpoints, options).unwrap_err().to_string();
            assert!(error.contains("\"http://b:1\"") && error.contains("https://"), "{error}");
        }
    }

    #[test]
    fn rejects_invalid_tls_options() {
        let error_for = |tls: TlsOptions| {
            let error = Nodes::new(["a:1"], &Options::default().tls(tls)).unwrap_err();
            assert!(matches!(error, Error::InvalidTls { .. }), "{error}");
            error.to_string()
        };
        assert!(error_for(TlsOptions::default().ca_pem("x")).contains("CA bundle"));
        assert!(error_for(TlsOptions::default().identity("x", "y")).contains("client certificate"));
        let text = format!("{:?}", TlsOptions::default().identity("c", "secret"));
        assert!(!text.contains("secret"), "{text}");
    }

    #[test]
    fn rejects_empty_endpoint_list() {
        assert!(Nodes::new(Vec::<String>::new(), &Options::default()).is_err());
    }

    #[tokio::test]
    async fn reads_rotate_and_writes_follow_the_leader() {
        let nodes = nodes(&["a:1", "b:1"]);
        let (first, second) = (picked(&nodes, false), picked(&nodes, false));
        assert_ne!(first, second);
        nodes.learn_leader("c:1");
        assert_eq!(picked(&nodes, true), "c:1");
        assert_ne!(picked(&nodes, false), "c:1");
    }

    #[tokio::test]
    async fn avoids_unresponsive_leader() {
        let nodes = nodes(&["a:1"]);
        nodes.learn_leader("c:1");
        nodes.mark_unresponsive("c:1");
        nodes.learn_leader("c:1");
        assert_eq!(picked(&nodes, true), "a:1");
        nodes.mark_healthy("c:1");
        assert_eq!(picked(&nodes, true), "c:1");
    }

    #[tokio::test]
    async fn picks_node_whose_backoff_expires_first() {
        let nodes = nodes(&["a:1", "b:1"]);
        nodes.mark_unresponsive("b:1");
        nodes.mark_unresponsive("b:1");
        nodes.mark_unresponsive("a:1");
        assert_eq!(picked(&nodes, false), "a:1");
    }

    #[tokio::test]
    async fn leader_hints_are_bounded_and_validated() {
        let nodes = nodes(&["a:1"]);
        for port in 1..100 {
            nodes.learn_leader(&format!("leader:{port}"));
        }
        assert_eq!(nodes.lock().nodes.len(), 1 + LEARNED_MAX);
        assert_eq!(picked(&nodes, true), "leader:99");
        nodes.learn_leader("not an address");
        assert_eq!(picked(&nodes, true), "leader:99");
    }

    fn members(list: &[(u64, &str)]) -> Vec<Member> {
        let member = |(id, address): &(u64, &str)| Member {
            id: *id,
            address: (*address).to_owned(),
            votes: true,
        };
        list.iter().map(member).collect()
    }

    fn reads(nodes: &Nodes) -> std::collections::BTreeSet<String> {
        (0..20).map(|_| picked(nodes, false)).collect()
    }

    fn set(list: &[&str]) -> std::collections::BTreeSet<String> {
        list.iter().map(|text| (*text).to_owned()).collect()
    }

    #[tokio::test]
    async fn reads_require_confirmed_id() {
        let nodes = nodes(&["a:1"]);
        let candidates = nodes.learn_members(&members(&[(1, "a:1"), (2, "b:1")]));
        assert_eq!(candidates.len(), 2);
        assert_eq!(reads(&nodes), set(&["a:1"]));
        nodes.confirm_member("a:1", 1);
        nodes.confirm_member("b:1", 3);
        assert_eq!(reads(&nodes), set(&["a:1"]));
        nodes.confirm_member("b:1", 1);
        assert_eq!(reads(&nodes), set(&["a:1"]));
        nodes.confirm_member("b:1", 2);
        assert_eq!(reads(&nodes), set(&["a:1", "b:1"]));
        assert!(nodes.learn_members(&members(&[(1, "a:1"), (2, "b:1")])).is_empty());
    }

    #[tokio::test]
    async fn removed_members_get_no_reads() {
        let nodes = nodes(&["a:1"]);
        nodes.learn_members(&members(&[(1, "a:1"), (2, "b:1")]));
        nodes.confirm_member("a:1", 1);
        nodes.confirm_member("b:1", 2);
        nodes.learn_members(&members(&[(1, "a:1"), (3, "c:1")]));
        nodes.confirm_member("c:1", 3);
        assert_eq!(reads(&nodes), set(&["a:1", "c:1"]));
        nodes.learn_members(&members(&[(3, "c:1")]));
        assert_eq!(reads(&nodes), set(&["c:1"]));
        nodes.mark_unresponsive("c:1");
        assert_eq!(reads(&nodes), set(&["a:1"]));
        // The same address now belongs to a different member.
        let candidates = nodes.learn_members(&members(&[(3, "c:1"), (4, "a:1")]));
        assert_eq!(candidates.len(), 1);
        nodes.confirm_member("a:1", 4);
        nodes.mark_healthy("c:1");
        assert_eq!(reads(&nodes), set(&["a:1", "c:1"]));
    }

    #[tokio::test]
    async fn deduplicates_member_with_two_addresses() {
        let nodes = nodes(&["name:1"]);
        nodes.learn_members(&members(&[(1, "10.0.0.1:1")]));
        nodes.confirm_member("10.0.0.1:1", 1);
        nodes.confirm_member("name:1", 1);
        assert_eq!(reads(&nodes), set(&["name:1"]));
        nodes.confirm_member("10.0.0.1:1", 1);
        assert_eq!(reads(&nodes), set(&["name:1"]));
    }

    #[tokio::test]
    async fn learned_members_are_bounded_and_validated() {
        let nodes = nodes(&["a:1"]);
        let many: Vec<Member> =
            (1..1000).map(|id| Member { id, address: format!("m{id}:1"), votes: true }).collect();
        nodes.learn_members(&many);
        assert!(nodes.lock().nodes.len() <= 1 + LEARNED_MAX);
        nodes.learn_members(&members(&[(1, "u@x:1"), (2, "http://x:1"), (3, "x"), (0, "y:1")]));
        assert!(nodes.lock().nodes.iter().all(|node| !node.address.contains('x')));
        assert_eq!(reads(&nodes), set(&["a:1"]));
    }
}
