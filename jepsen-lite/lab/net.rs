//! The test network. The bridge, each node, the clients and the harness all have separate network
//! namespaces. The host namespace is not modified, and there is no route to the outside. nftables
//! rules on the bridge drop and count packets.

use std::fs::File;
use std::net::Ipv4Addr;
use std::os::fd::AsFd as _;
use std::path::Path;
use std::thread;

use anyhow::{Context as _, bail};
use rustix::thread::LinkNameSpaceType;

use super::command;
use super::run_file::{Resource, RunFile};
use super::wire::{self, Counts, LinkProfile, Wire};

pub const SUBNET: &str = "10.77.0.0/24";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Port {
    Node(u8),
    Clients,
    /// The harness, which is never partitioned from the nodes.
    Control,
}

impl Port {
    pub fn veth(self) -> String {
        match self {
            Self::Node(slot) => format!("v{slot}"),
            Self::Clients => "vc".to_owned(),
            Self::Control => "vk".to_owned(),
        }
    }

    fn suffix(self) -> String {
        match self {
            Self::Node(slot) => format!("n{slot}"),
            Self::Clients => "c".to_owned(),
            Self::Control => "k".to_owned(),
        }
    }

    /// Returns the port's initial IP address.
    pub fn address(self) -> Ipv4Addr {
        let last = match self {
            Self::Node(slot) => slot,
            Self::Clients => 100,
            Self::Control => 101,
        };
        Ipv4Addr::new(10, 77, 0, last)
    }
}

#[derive(Debug, Clone)]
pub struct Network {
    run: String,
    chains: u32,
}

/// A set of active drop rules. Pass it to [`Network::heal`] to remove them.
#[derive(Debug)]
pub struct Cut {
    chain: String,
}

impl Network {
    pub fn create(run: &str, ports: &[Port], run_file: &mut RunFile) -> anyhow::Result<Self> {
        let network = Self { run: run.to_owned(), chains: 0 };
        let bridge = network.bridge();
        run_file.add(Resource::Namespace(bridge.clone()))?;
        command::line(&format!("ip netns add {bridge}"))?;
        command::line(&format!("ip -n {bridge} link add br0 type bridge"))?;
        command::line(&format!("ip -n {bridge} link set br0 up"))?;
        for port in ports {
            network.plug(*port, run_file)?;
        }
        network.nft("add table bridge lcjl")?;
        Ok(network)
    }

    fn plug(&self, port: Port, run_file: &mut RunFile) -> anyhow::Result<()> {
        let (bridge, name, veth) = (self.bridge(), self.namespace(port), port.veth());
        run_file.add(Resource::Namespace(name.clone()))?;
        command::line(&format!("ip netns add {name}"))?;
        command::line(&format!(
            "ip -n {bridge} link add {veth} type veth peer name eth0 netns {name}"
        ))?;
        command::line(&format!("ip -n {bridge} link set {veth} master br0 up"))?;
        command::line(&format!("ip -n {name} addr add {}/24 dev eth0", port.address()))?;
        command::line(&format!("ip -n {name} link set lo up"))?;
        command::line(&format!("ip -n {name} link set eth0 up")).map(drop)
    }

    fn bridge(&self) -> String {
        format!("{}-sw", self.run)
    }

    pub fn namespace(&self, port: Port) -> String {
        format!("{}-{}", self.run, port.suffix())
    }

    fn nft(&self, rules: &str) -> anyhow::Result<String> {
        command::run("ip", ["netns", "exec", &self.bridge(), "nft", rules])
    }

    /// Drops packets that match any of the nftables conditions.
    pub fn cut(&mut self, conditions: &[String]) -> anyhow::Result<Cut> {
        self.chains += 1;
        let chain = format!("f{}", self.chains);
        let mut rules = format!(
            "add chain bridge lcjl {chain} {{ type filter hook forward priority 0; policy accept; }}"
        );
        for condition in conditions {
            rules += &format!("; add rule bridge lcjl {chain} {condition} counter drop");
        }
        self.nft(&rules)?;
        Ok(Cut { chain })
    }

    pub fn dropped(&self, cut: &Cut) -> anyhow::Result<u64> {
        let text = self.nft(&format!("list chain bridge lcjl {}", cut.chain))?;
        sum_counters(&text)
    }

    pub fn heal(&mut self, cut: Cut) -> anyhow::Result<()> {
        self.nft(&format!("delete chain bridge lcjl {}", cut.chain)).map(drop)
    }

    /// Plugs a port into the bridge, or unplugs it. The node's own interface stays up.
    pub fn set_connected(&self, port: Port, is_connected: bool) -> anyhow::Result<()> {
        let master = if is_connected { "master br0" } else { "nomaster" };
        command::line(&format!("ip -n {} link set {} {master}", self.bridge(), port.veth()))
            .map(drop)
    }

    /// Rate-limits traffic to a port. `rate` uses `tc` syntax.
    pub fn throttle(&self, port: Port, rate: &str) -> anyhow::Result<()> {
        let (bridge, veth) = (self.bridge(), port.veth());
        let qdisc = format!("tbf rate {rate} burst 4kb latency 400ms");
        command::line(&format!("tc -n {bridge} qdisc replace dev {veth} root {qdisc}")).map(drop)
    }

    /// Returns the number of packets delayed or dropped by the rate limit.
    pub fn throttled(&self, port: Port) -> anyhow::Result<u64> {
        let (bridge, veth) = (self.bridge(), port.veth());
        let text = command::line(&format!("tc -n {bridge} -s qdisc show dev {veth}"))?;
        let after = |name: &str| -> u64 {
            let mut words = text.split([' ', ',', '(', ')', '\n']).filter(|word| !word.is_empty());
            words.find(|word| *word == name);
            words.next().and_then(|count| count.parse().ok()).unwrap_or(0)
        };
        Ok(after("overlimits") + after("dropped"))
    }

    pub fn unthrottle(&self, port: Port) -> anyhow::Result<()> {
        let (bridge, veth) = (self.bridge(), port.veth());
        command::line(&format!("tc -n {bridge} qdisc del dev {veth} root")).map(drop)
    }

    /// Inserts a [`Wire`] between a port and the bridge. Drop rules still apply to the port, but
    /// its rate limit does not.
    pub fn attach_wire(&self, port: Port, profile: LinkProfile, seed: u64) -> anyhow::Result<Wire> {
        let (bridge, veth) = (self.bridge(), port.veth());
        let line = |words: &str| command::line(&format!("ip -n {bridge} link {words}")).map(drop);
        line(&format!("add b{veth} type bridge"))?;
        line(&format!("set b{veth} up"))?;
        let name = format!("t{veth}");
        let near = inside(&bridge, move || wire::device(&name))?;
        line(&format!("set t{veth} master b{veth} up"))?;
        // Drop rules match on the interface name, so the wire's bridge end has to take over that
        // name.
        line(&format!("set {veth} down"))?;
        line(&format!("set {veth} name c{veth}"))?;
        let name = veth.clone();
        let far = inside(&bridge, move || wire::device(&name))?;
        line(&format!("set {veth} master br0 up"))?;
        line(&format!("set c{veth} master b{veth} up"))?;
        Ok(Wire::start([near, far], profile, seed))
    }

    pub fn detach_wire(&self, port: Port, wire: Wire) -> anyhow::Result<Counts> {
        let (bridge, veth) = (self.bridge(), port.veth());
        let line = |words: &str| command::line(&format!("ip -n {bridge} link {words}")).map(drop);
        line(&format!("set c{veth} down"))?;
        let counts = wire.end();
        line(&format!("set c{veth} name {veth}"))?;
        line(&format!("set {veth} master br0 up"))?;
        line(&format!("del b{veth}"))?;
        counts
    }

    /// Changes a port's IP address. The old address becomes unreachable.
    pub fn readdress(&self, port: Port, address: Ipv4Addr) -> anyhow::Result<()> {
        let name = self.namespace(port);
        command::line(&format!("ip -n {name} addr flush dev eth0"))?;
        command::line(&format!("ip -n {name} addr add {address}/24 dev eth0")).map(drop)
    }

    pub fn flush_arp_cache(&self, port: Port) -> anyhow::Result<()> {
        command::line(&format!("ip -n {} neigh flush all", self.namespace(port))).map(drop)
    }

    /// Returns the local port of the node's connection to `remote_port` that has sent the most bytes.
    pub fn busiest_connection(&self, port: Port, remote_port: u16) -> anyhow::Result<Option<u16>> {
        let name = self.namespace(port);
        let filter = format!("state established dport = :{remote_port}");
        let sockets = command::line(&format!("ip netns exec {name} ss -HOtni {filter}"))?;
        let parse = |line: &str| -> Option<(u64, u16)> {
            let (_, local_port) = line.split_whitespace().nth(2)?.rsplit_once(':')?;
            let sent = line.split_whitespace().find_map(|word| word.strip_prefix("bytes_sent:"))?;
            Some((sent.parse().ok()?, local_port.parse().ok()?))
        };
        Ok(sockets.lines().filter_map(parse).max().map(|(_, local_port)| local_port))
    }

    /// Resets a node's connections to `peer` and returns how many were reset.
    pub fn reset(&self, port: Port, peer: Ipv4Addr) -> anyhow::Result<usize> {
        let (name, peer) = (self.namespace(port), peer.to_string());
        let output = command::run("ip", ["netns", "exec", &name, "ss", "-HKtn", "dst", &peer])?;
        Ok(output.lines().count())
    }
}

fn sum_counters(text: &str) -> anyhow::Result<u64> {
    let counters = text.split("counter packets ").skip(1);
    let number =
        |rest: &str| rest.split_whitespace().next().and_then(|word| word.parse::<u64>().ok());
    let numbers = counters.map(|rest| number(rest).context("invalid nft counter"));
    numbers.sum()
}

/// Moves the calling thread and its children into a namespace.
pub fn enter(namespace: &str) -> anyhow::Result<()> {
    let path = Path::new("/run/netns").join(namespace);
    let file = File::open(&path).with_context(|| format!("failed to open {}", path.display()))?;
    rustix::thread::move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network))
        .with_context(|| format!("failed to enter the network namespace {namespace}"))
}

/// Runs a function on a new thread in a network namespace.
pub fn inside<T: Send + 'static>(
    namespace: &str,
    work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    let namespace = namespace.to_owned();
    let thread = thread::spawn(move || enter(&namespace).and_then(|()| work()));
    let Ok(result) = thread.join() else { bail!("namespace thread panicked") };
    result
}

#[cfg(test)]
mod tests {
    use super::sum_counters;

    #[test]
    fn sums_packet_counters() {
        let text = "chain f1 {\n limit rate over 40/second burst 10 packets counter packets 7 bytes 90 drop\n\
                    iifname \"v1\" counter packets 5 bytes 1 drop\n}";
        assert_eq!(sum_counters(text).ok(), Some(12));
        assert_eq!(sum_counters("chain f1 { }").ok(), Some(0));
        assert!(sum_counters("counter packets none").is_err());
    }
}
