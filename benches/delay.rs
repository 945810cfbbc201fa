//! A TCP relay that simulates the distance between nodes.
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

impl Delay {
    /// Relays connections to `node`, adding half of `round_trip` in each direction.
    pub async fn start(node: SocketAddr, round_trip: Duration) -> anyhow::Result<Self> {
        let listener = TcpListener::bind((node.ip(), 0)).await?;
        let (address, mut task) = (listener.local_addr()?, JoinSet::new());
        task.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                // If the node is down, closing the connection reports that to the client.
                drop(connect(client, node, round_trip / 2));
            }
        });
        Ok(Self { address, _task: task })
    }
}

fn connect(client: tokio::net::TcpStream, node: SocketAddr, delay: Duration) -> io::Result<()> {
    let (client, node) = (client.into_std()?, TcpStream::connect(node)?);
    client.set_nonblocking(false)?;
    forward(client.try_clone()?, node.try_clone()?, delay)?;
    forward(node, client, delay)
}

fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, in_transit) = mpsc::sync_channel(READS_IN_TRANSIT);
    thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer)
            && sender.send((Instant::now() + delay, buffer[..length].to_vec())).is_ok()
        {}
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
