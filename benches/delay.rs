//! A TCP relay that simulates a link's distance or bandwidth.
//!
//! It uses threads, because Tokio's timers only have millisecond resolution.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use tokio::net::TcpListener;
use tokio::task::JoinSet;

const READS_IN_TRANSIT: usize = 4096;

#[derive(Debug)]
pub struct Delay {
    pub address: SocketAddr,
    _task: JoinSet<()>,
}

/// The properties of each direction of a connection.
#[derive(Clone, Copy, Default)]
struct Link {
    delay: Duration,
    time_per_byte: Duration,
}

impl Delay {
    /// Relays connections to `node`, adding half of `round_trip` in each direction.
    pub async fn start(node: SocketAddr, round_trip: Duration) -> anyhow::Result<Self> {
        Self::relay(node, Link { delay: round_trip / 2, ..Link::default() }).await
    }

    /// Relays each connection to `node` at 1 Gbit/s.
    pub async fn gigabit(node: SocketAddr) -> anyhow::Result<Self> {
        Self::relay(node, Link { time_per_byte: Duration::from_nanos(8), ..Link::default() }).await
    }

    async fn relay(node: SocketAddr, link: Link) -> anyhow::Result<Self> {
        let listener = TcpListener::bind((node.ip(), 0)).await?;
        let (address, mut task) = (listener.local_addr()?, JoinSet::new());
        task.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                // If the node is down, closing the connection reports that to the client.
                drop(connect(client, node, link));
            }
        });
        Ok(Self { address, _task: task })
    }
}

fn connect(client: tokio::net::TcpStream, node: SocketAddr, link: Link) -> io::Result<()> {
    let (client, node) = (client.into_std()?, TcpStream::connect(node)?);
    client.set_nonblocking(false)?;
    forward(client.try_clone()?, node.try_clone()?, link)?;
    forward(node, client, link)
}

fn forward(mut from: TcpStream, mut to: TcpStream, link: Link) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, in_transit) = mpsc::sync_channel(READS_IN_TRANSIT);
    thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        let mut busy_until = Instant::now();
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            busy_until = busy_until.max(Instant::now()) + link.time_per_byte * length as u32;
            if sender.send((busy_until + link.delay, buffer[..length].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        let result = in_transit.into_iter().try_for_each(|(due, bytes): (Instant, Vec<u8>)| {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&bytes)
        });
        result.and(to.shutdown(Shutdown::Both))
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn limits_bandwidth() {
        let node = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let link = Delay::gigabit(node.local_addr().unwrap()).await.unwrap();
        let mut client = tokio::net::TcpStream::connect(link.address).await.unwrap();
        let (mut server, _) = node.accept().await.unwrap();
        let mut bytes = vec![0; 12_500_000];
        let started_at = Instant::now();
        server.write_all(&bytes).await.unwrap();
        client.read_exact(&mut bytes).await.unwrap();
        assert!(started_at.elapsed() >= Duration::from_millis(100));
    }

    #[tokio::test]
    async fn delays_both_directions() {
        let node = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let round_trip = Duration::from_millis(40);
        let delay = Delay::start(node.local_addr().unwrap(), round_trip).await.unwrap();
        let mut client = tokio::net::TcpStream::connect(delay.address).await.unwrap();
        let (mut server, started_at) = (node.accept().await.unwrap().0, Instant::now());
        client.write_u8(1).await.unwrap();
        let request = server.read_u8().await.unwrap();
        server.write_u8(request + 1).await.unwrap();
        assert_eq!(client.read_u8().await.unwrap(), 2);
        assert!(started_at.elapsed() >= round_trip);
    }
}
