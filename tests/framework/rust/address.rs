//! Allocates unique loopback addresses and ports for tests.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// Returns a loopback address that no other test uses, except on macOS, which only has 127.0.0.1.
pub fn own_ip() -> Ipv4Addr {
    static NEXT: AtomicU32 = AtomicU32::new(1);
    if cfg!(target_os = "macos") {
        return Ipv4Addr::LOCALHOST;
    }
    // Each PID gets 256 addresses in the range 127.64.0.0 to 127.191.255.255. Ranges overlap if a
    // process needs more or two PIDs are equal modulo 32768, but collisions are still unlikely
    // because the kernel assigns random ports.
    let first = (std::process::id() & 0x7fff) << 8;
    let offset = (first + NEXT.fetch_add(1, Ordering::Relaxed)) & 0x7f_ffff;
    Ipv4Addr::from(u32::from(Ipv4Addr::new(127, 64, 0, 0)) + offset)
}

pub fn free_port(ip: Ipv4Addr) -> SocketAddr {
    TcpListener::bind((ip, 0)).unwrap().local_addr().unwrap()
}

pub fn refused(address: SocketAddr) -> bool {
    TcpStream::connect_timeout(&address, Duration::from_secs(1)).is_err()
}

#[derive(Debug, Clone)]
pub struct Ports {
    pub http: SocketAddr,
    pub metrics: SocketAddr,
    pub grpc: SocketAddr,
    pub raft: SocketAddr,
}

impl Ports {
    pub fn free(ip: Ipv4Addr) -> Self {
        // Keep all four listeners open so that the ports are distinct.
        let listeners: Vec<_> = (0..4).map(|_| TcpListener::bind((ip, 0)).unwrap()).collect();
        let address = |n: usize| listeners[n].local_addr().unwrap();
        Self { http: address(0), metrics: address(1), grpc: address(2), raft: address(3) }
    }

    pub fn args(&self) -> Vec<String> {
        [("http", self.http), ("metrics", self.metrics), ("grpc", self.grpc), ("raft", self.raft)]
            .iter()
            .map(|(name, address)| format!("--{name}-addr={address}"))
            .collect()
    }
}
