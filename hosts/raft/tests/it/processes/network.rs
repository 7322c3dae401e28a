//! A proxy in front of each member. It reads the caller's ID from the handshake, so a fault covers both directions.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep_until};

/// The link between a member and all others.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) enum Link {
    #[default]
    Up,
    /// Connections are reset.
    Down,
    /// Bytes vanish. A connection that lost some never recovers.
    BlackHole,
    /// The bandwidth is limited to this many bytes a second, for all connections together.
    Slow(u32),
}

#[derive(Default)]
pub(super) struct Network {
    ports: Mutex<BTreeMap<u64, Port>>,
    /// Each half-open connection holds a clone.
    half_open: Arc<()>,
}

#[derive(Default)]
struct Port {
    link: Link,
    busy_until: Option<Instant>,
    received: u64,
}

impl Network {
    /// Returns the address of a new proxy for a member.
    pub(super) async fn proxy(self: &Arc<Self>, member: u64, target: String) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let network = self.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(network.clone().relay(stream, member, target.clone()));
            }
        });
        address
    }

    pub(super) fn set(&self, member: u64, link: Link) {
        self.port(member, |port| port.link = link);
    }

    /// The bytes that were delivered to a member since the last call.
    pub(super) fn take_received(&self, member: u64) -> u64 {
        self.port(member, |port| std::mem::take(&mut port.received))
    }

    pub(super) fn has_half_open_connections(&self) -> bool {
        Arc::strong_count(&self.half_open) > 1
    }

    fn port<T>(&self, member: u64, work: impl FnOnce(&mut Port) -> T) -> T {
        work(self.ports.lock().unwrap().entry(member).or_default())
    }

    async fn relay(self: Arc<Self>, caller: TcpStream, to: u64, target: String) -> io::Result<()> {
        let mut hello = [0; 64];
        caller.peek(&mut hello).await?;
        // After the length and the magic: protocol, group, sender.
        let (_, _, from): (u16, &str, u64) =
            postcard::from_bytes(&hello[16..]).map_err(io::Error::other)?;
        let callee = TcpStream::connect(target).await?;
        caller.set_nodelay(true)?;
        callee.set_nodelay(true)?;
        let caller = caller.into_split();
        let callee = callee.into_split();
        tokio::select! {
            biased;
            ended = self.pump(callee.0, caller.1, to, from) => ended,
            ended = self.pump(caller.0, callee.1, from, to) => ended,
        }
    }

    async fn pump(
        &self,
        mut input: OwnedReadHalf,
        mut output: OwnedWriteHalf,
        from: u64,
        to: u64,
    ) -> io::Result<()> {
        let mut buffer = vec![0; 32 << 10];
        loop {
            let len = input.read(&mut buffer).await?;
            for member in [from, to] {
                match self.port(member, |port| port.link) {
                    _ if len == 0 => return Ok(()),
                    Link::Up => {}
                    Link::Down => return Ok(()),
                    Link::BlackHole => {
                        let _half_open = self.half_open.clone();
                        return tokio::io::copy(&mut input, &mut tokio::io::sink()).await.map(drop);
                    }
                    Link::Slow(rate) => {
                        let cost = Duration::from_secs(len as u64) / rate;
                        // An idle link's schedule starts a little in the past, to make up for timers that fire late.
                        let idle = Instant::now() - Duration::from_millis(5);
                        let reserve = |port: &mut Port| {
                            *port
                                .busy_until
                                .insert(port.busy_until.unwrap_or(idle).max(idle) + cost)
                        };
                        sleep_until(self.port(member, reserve)).await;
                    }
                }
            }
            self.port(to, |port| port.received += len as u64);
            output.write_all(&buffer[..len]).await?;
        }
    }
}
